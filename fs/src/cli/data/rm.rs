use cairn_proto::records::Key;
use clap::Args;
use futures_util::{StreamExt, stream};

use super::purge::purge;
use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure};
use crate::client::{Client, ClientError, NameChange, NameChangeKind};

/// Number of keys purged concurrently.
const CONCURRENT_PURGES: usize = 16;

/// Arguments of `cairn rm`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn rm photo.jpg notes.txt\n  cairn rm --purge --yes passwords.txt")]
pub(crate) struct RmArguments {
    /// Keys to delete
    #[arg(required = true)]
    keys: Vec<String>,

    /// Ignore keys that do not exist
    #[arg(short)]
    force: bool,

    /// Also delete the keys' history permanently, except what snapshots hold; needs an administrator
    #[arg(long)]
    purge: bool,

    /// Confirm --purge; without this option, it only shows what it would delete
    #[arg(long, requires = "purge")]
    yes: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl RmArguments {
    /// Deletes the keys, continuing after failures. The last failure determines the exit code.
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let client = self.cluster.connect("rm").await?;
        let keys: Vec<_> = self.keys.iter().map(|text| Key::try_from(text.as_str())).collect();
        let mut results = self.remove(&client, keys.iter().flatten()).await.into_iter();
        let mut status = ExitStatus::Done;
        for (text, key) in self.keys.iter().zip(keys) {
            match key.map_err(Failure::from).and_then(|_| results.next().unwrap_or(Ok(()))) {
                Err(Failure::Client(ClientError::KeyNotFound { .. })) if self.force => {}
                Err(failure) => status = failure.print_for("rm", text),
                Ok(()) => {}
            }
        }
        client.close().await;
        Ok(status)
    }

    /// Returns the result for each key, in order.
    async fn remove(&self, client: &Client, keys: impl Iterator<Item = &Key>) -> Vec<Result<(), Failure>> {
        if self.purge {
            return stream::iter(keys)
                .map(|key| purge(client, key, self.yes))
                .buffered(CONCURRENT_PURGES)
                .collect()
                .await;
        }
        let deletion = |key: &Key| NameChange { kind: NameChangeKind::Delete(key.clone()), file: 0, serial: 0 };
        let results = client.change_names(&keys.map(deletion).collect::<Vec<_>>()).await;
        results.into_iter().map(|result| Ok(result?)).collect()
    }
}
