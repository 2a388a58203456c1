use cairn_proto::records::Key;
use clap::Args;

use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, console};
use crate::client::Client;

/// Arguments of `cairn mv`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn mv draft.txt final.txt")]
pub(crate) struct MvArguments {
    /// Key to rename
    old: String,

    /// New key; replaced atomically if it exists
    new: String,

    /// Fail if the new key exists
    #[arg(short = 'n')]
    no_replace: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl MvArguments {
    pub(crate) fn subject(&self) -> String {
        format!("mv {} {}", console::name_in_message(&self.old), console::name_in_message(&self.new))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let (old, new) = (Key::try_from(self.old)?, Key::try_from(self.new)?);
        let rename = async |client: &Client| client.rename(&old, &new, self.no_replace).await;
        self.cluster.with_client("mv", rename).await?;
        Ok(ExitStatus::Done)
    }
}
