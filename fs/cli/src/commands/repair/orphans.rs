//! `cairn orphans`: files whose chunks are on the nodes although the metadata has lost them.

mod adopt;
mod delete;
mod listing;

use cairn_client::Client;
use cairn_health::newer_masters_text;
use cairn_proto::wire::StatusScope;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::connection::ClusterArguments;
use crate::output::console;
use adopt::AdoptArguments;
use listing::OrphanListing;

pub(crate) use delete::{DeletionArguments, LOST_CHANGES, OrphanReview};

/// Arguments of `cairn orphans`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn orphans list\n  cairn orphans adopt --all")]
pub(crate) struct OrphansArguments {
    #[command(subcommand)]
    command: OrphansCommand,
}

#[derive(Debug, Subcommand)]
enum OrphansCommand {
    /// List files that exist on the nodes but are missing from the metadata
    List(ListArguments),
    /// Recover orphaned files under their original keys
    ///
    /// If two files have the same key, the newer file gets the key and the older is kept as KEY.recovered-ID.
    /// Missing parent directories and buckets are created with mode 700.
    Adopt(AdoptArguments),
    /// Permanently delete orphaned data and accept the restored metadata
    #[command(after_help = "Examples:\n  cairn orphans delete\n  cairn orphans delete --yes")]
    Delete(DeletionArguments),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn orphans list")]
struct ListArguments {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl OrphansArguments {
    pub(crate) fn subject(&self) -> &'static str {
        match self.command {
            OrphansCommand::List(_) => "orphans list",
            OrphansCommand::Adopt(_) => "orphans adopt",
            OrphansCommand::Delete(_) => "orphans delete",
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let subject = self.subject();
        match self.command {
            OrphansCommand::List(list) => {
                list.cluster.with_client(subject, async |client| list.run(client).await).await
            }
            OrphansCommand::Adopt(adopt) => adopt.run().await,
            OrphansCommand::Delete(delete) => {
                delete.cluster.with_client(subject, async |client| delete.run(client).await).await
            }
        }
    }
}

impl ListArguments {
    async fn run(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let listing = OrphanListing::read(client).await?;
        if self.json {
            listing.orphans.iter().try_for_each(console::json)?;
        } else if listing.orphans.is_empty() {
            console::line("No orphaned files were found on the reachable nodes.")?;
        } else {
            console::line(listing.table())?;
        }
        listing.warn_about_unreachable_nodes("orphans list");
        warn_about_newer_masters(client, "orphans list").await?;
        Ok(ExitStatus::Done)
    }
}

/// Names the masters that may still have what the orphans lack, such as small files and renames.
async fn warn_about_newer_masters(client: &Client, subject: &str) -> Result<(), Failure> {
    if let Some(text) = newer_masters_text(&Box::pin(client.status_for(StatusScope::Health)).await?) {
        console::message(format_args!("cairn: {subject}: {text}"));
    }
    Ok(())
}
