use cairn_proto::records::Key;
use clap::Args;

use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, console};
use crate::client::{ClientError, NameChange, NameChangeKind};

/// Arguments of `cairn rm`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn rm photo.jpg notes.txt")]
pub(crate) struct RmArguments {
    /// Keys to delete
    #[arg(required = true)]
    keys: Vec<String>,

    /// Ignore keys that do not exist
    #[arg(short)]
    force: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl RmArguments {
    /// Deletes the keys, continuing after failures. The last failure determines the exit code.
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let client = self.cluster.connect("rm").await?;
        let keys: Vec<_> = self.keys.iter().map(|text| Key::try_from(text.as_str())).collect();
        let deletions = keys.iter().flatten().map(|key| NameChange {
            kind: NameChangeKind::Delete(key.clone()),
            file: 0,
            serial: 0,
        });
        let mut deleted = client.change_names(&deletions.collect::<Vec<_>>()).await.into_iter();
        let mut status = ExitStatus::Done;
        for (text, key) in self.keys.iter().zip(keys) {
            let failure = match key.map(|_| deleted.next()) {
                Err(error) => Failure::from(error),
                Ok(Some(Err(error))) if !(self.force && matches!(error, ClientError::KeyNotFound { .. })) => {
                    error.into()
                }
                Ok(_) => continue,
            };
            console::message(failure.report(&format!("rm {}", console::name_in_message(text))));
            status = failure.exit_status();
        }
        client.close().await;
        Ok(status)
    }
}
