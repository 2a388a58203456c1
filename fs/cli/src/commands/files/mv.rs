use cairn_client::{Client, ClientError, DirectoryChange};
use cairn_proto::records::Key;
use cairn_report::{ExitStatus, Failure};
use cairn_undo::LeftBehind;
use cairn_undo::key_streams::directory_prefix;
use clap::Args;

use crate::connection::ClusterArguments;
use crate::keys::directory_note::{suggest_recursive, warn_if_mount_path};
use crate::output::console;

/// Arguments of `cairn mv`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn mv draft.txt final.txt\n  cairn mv -r photos/new photos/2026")]
pub(crate) struct MvArguments {
    /// Key to rename
    old: String,

    /// New key; replaced atomically if it exists
    new: String,

    /// Rename the directory OLD/ to NEW/ with all its keys, atomically; NEW/ must be absent or empty
    #[arg(short, long)]
    recursive: bool,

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
        warn_if_mount_path(&self.new);
        if self.recursive {
            return self.rename_directory().await;
        }
        let (old, new) = (Key::try_from(self.old)?, Key::try_from(self.new)?);
        let rename = async |client: &Client| {
            let renamed = client.rename(&old, &new, self.no_replace).await.map_err(Failure::from);
            suggest_recursive(&client.view(), old.as_str(), renamed).await
        };
        self.cluster.with_client("mv", rename).await?;
        Ok(ExitStatus::Done)
    }

    async fn rename_directory(&self) -> Result<ExitStatus, Failure> {
        let (old, new) = (Key::try_from(directory_prefix(&self.old))?, Key::try_from(directory_prefix(&self.new))?);
        let rename = async |client: &Client| {
            let left = LeftBehind::read(client, &old).await;
            let change = client.rename_directory(&old, &new, self.no_replace).await;
            if matches!(change, Ok(DirectoryChange::Done)) && old != new {
                warn_of(left);
            }
            change
        };
        match self.cluster.with_client("mv", rename).await? {
            DirectoryChange::Done => Ok(ExitStatus::Done),
            DirectoryChange::NotEmpty => {
                Err(Failure::Exists(format!("the directory {:?} is not empty; choose another name", new.as_str())))
            }
            DirectoryChange::TooLarge => Err(Failure::DirectoryTooLarge),
        }
    }
}

fn warn_of(left: Result<LeftBehind, ClientError>) {
    let LeftBehind { settings, quotas } = match left {
        Ok(left) => left,
        Err(error) => return console::warning(format_args!("quotas and bucket settings do not move; {error}")),
    };
    if !settings.is_empty() {
        console::warning(format_args!(
            "the bucket has lost these settings: {}; set them again, or reverse the rename with cairn undo",
            settings.join(", ")
        ));
    }
    for prefix in quotas {
        let prefix = console::name_in_message(&prefix);
        console::warning(format_args!(
            "the quota on {prefix} stays with that name; set a new one with cairn quota set"
        ));
    }
}
