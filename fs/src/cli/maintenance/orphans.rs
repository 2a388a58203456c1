//! `cairn orphans`: files whose chunks are on the nodes although the metadata has lost them.

mod adopt;
mod delete;
mod listing;

use clap::{Args, Subcommand};

use adopt::AdoptArguments;
pub(crate) use delete::{DeletionArguments, OrphanReview};
use listing::OrphanListing;

use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, console};
use crate::client::Client;

/// The arguments of `cairn orphans`.
#[derive(Debug, Args)]
pub(crate) struct OrphansArguments {
    #[command(subcommand)]
    command: OrphansCommand,
}

#[derive(Debug, Subcommand)]
enum OrphansCommand {
    /// List the files that nodes have and the metadata lacks
    List(ListArguments),
    /// Recover orphaned files under the keys that they were written to
    ///
    /// If two files claim one key, the newer gets the key and the older is kept as KEY.recovered-ID.
    Adopt(AdoptArguments),
    /// Permanently delete orphaned data and accept the restored metadata
    Delete(DeletionArguments),
}

#[derive(Debug, Args)]
struct ListArguments {
    /// Print one JSON object a line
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
            OrphansCommand::Adopt(adopt) => {
                adopt.cluster.with_client(subject, async |client| adopt.run(client).await).await
            }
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
            console::line("The responding nodes have no orphaned files.")?;
        } else {
            console::line(listing.table())?;
        }
        listing.warn_of_silent_nodes("orphans list");
        Ok(ExitStatus::Done)
    }
}
