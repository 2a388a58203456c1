use cairn_client::{Client, DirectoryChange};
use cairn_proto::records::{InvalidKey, Key};
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use crate::connection::ClusterArguments;
use crate::keys::directory_note::suggest_recursive;
use crate::keys::read_file::ReadFile;
use crate::names::{Name, Role, resolve_pair};
use crate::output::console;

/// Arguments of `cairn mv`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn mv draft.txt final.txt\n  cairn mv -r photos/new photos/2026")]
pub(crate) struct MvArguments {
    /// File to rename
    old: String,

    /// New name, which is replaced atomically if it exists, or a directory to move the file into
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

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let role = if self.recursive { Role::Changed } else { Role::NewName };
        let (source, target) = resolve_pair(&mut self.cluster, [(&self.old, Role::Changed), (&self.new, role)]).await?;
        if self.recursive {
            return self.rename_directory(&source, &target).await;
        }
        let old = source.file()?;
        if self.new.is_empty() {
            return Err(InvalidKey::Empty.into());
        }
        let read = ReadFile::among(std::iter::once(old.as_str()), &self.cluster)?;
        let rename = async |client: &Client| {
            let new =
                if source.has_directory_form() { target.key()? } else { target.key_for(client, old.as_str()).await? };
            if let Some(read) = &read {
                return read.rename(client, &new, self.no_replace).await;
            }
            let renamed = client.rename(&old, &new, self.no_replace).await.map_err(Failure::from);
            suggest_recursive(&client.view(), old.as_str(), renamed).await
        };
        self.cluster.with_client("mv", rename).await?;
        Ok(ExitStatus::Done)
    }

    async fn rename_directory(&self, source: &Name, target: &Name) -> Result<ExitStatus, Failure> {
        let (old, new) = (Key::try_from(source.prefix())?, Key::try_from(target.prefix())?);
        if !source.may_be_directory() {
            return Err(Failure::usage("the source is a file; omit -r"));
        }
        let rename = async |client: &Client| client.rename_directory(&old, &new, self.no_replace).await;
        match self.cluster.with_client("mv", rename).await? {
            DirectoryChange::Done => Ok(ExitStatus::Done),
            DirectoryChange::NotEmpty => {
                Err(Failure::Exists(format!("the directory {:?} is not empty; choose another name", new.as_str())))
            }
            DirectoryChange::TooLarge => Err(Failure::DirectoryTooLarge),
        }
    }
}
