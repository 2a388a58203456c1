//! `cairn put`: uploads a file or a tree.

mod destination;
mod source;
mod tree;

use std::path::{Path, PathBuf};

use cairn_client::{Client, WritePath};
use cairn_codec::Layout;
use cairn_proto::records::{AttributeMerge, InvalidKey, Key, KeyEntry};
use cairn_report::{ExitStatus, Failure};
use cairn_undo::key_streams::is_marker;
use clap::Args;
use serde::Serialize;

use crate::connection::CopyArguments;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{Progress, console};
use destination::{Destination, NEEDS_A_NAME};
use source::PutSource;
use tree::TreeUpload;

/// Arguments of `cairn put`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn put photo.jpg\n  cairn put - notes < notes.txt\n  cairn put -r ./site www")]
pub(crate) struct PutArguments {
    /// File to upload; `-` for standard input
    file: PathBuf,

    /// Name of the stored file, or a directory to store it in; a replaced file keeps its mode and owner
    /// [default: the file's name]
    key: Option<String>,

    /// Upload the contents of the directory FILE under KEY/, with modes, times, links and user.* attributes
    #[arg(short, long)]
    recursive: bool,

    /// Number of data and code chunks [default: the cluster's layout]
    #[arg(long, value_name = "N+M")]
    layout: Option<Layout>,

    /// Send each chunk to its node (direct), send the data once through one node (relay), or choose by the speed of
    /// the link (auto)
    #[arg(long, value_name = "auto|direct|relay", default_value = "auto")]
    write_path: WritePath,

    /// Print the key, blob id and size as JSON; with -r, the totals
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// The output of `put --json`.
#[derive(Debug, Serialize)]
struct PutReport {
    key: String,
    uuid: String,
    size: u64,
}

impl PutArguments {
    pub(crate) fn subject(&self) -> String {
        format!("put {}", console::name_in_message(&self.file.to_string_lossy()))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let role = if self.recursive { Role::Target } else { Role::Destination };
        let target = resolve_or_here(self.copying.cluster_mut(), self.key.as_deref(), role).await?;
        let inherits = self.copying.cluster_mut().is_invited();
        if self.recursive {
            let upload = TreeUpload::new(&self.file, &target, self.key.is_some(), self.layout)?;
            let run = async |client: &Client| {
                client.set_write_path(self.write_path);
                upload.run(client, inherits).await
            };
            let (report, status) = self.copying.cluster().with_client("put", run).await?;
            if self.json {
                console::json(&report)?;
            }
            return Ok(status);
        }
        let default_name = self.key.is_none().then(|| file_name(&self.file)).transpose()?;
        let mut source = PutSource::open(&self.file).await?;
        if self.key.as_deref() == Some("") {
            return Err(InvalidKey::Empty.into());
        }
        // The name of a pipe or a device says nothing about its contents.
        let name = default_name.or_else(|| self.file.file_name()?.to_str().filter(|_| source.can_restart()));
        if name.is_none() {
            check_nameless(&target)?;
        }
        let store = async |client: &Client| {
            client.set_write_path(self.write_path);
            let key = if let Some(name) = name { target.key_for(client, name).await? } else { target.key()? };
            let mut progress = Progress::new(key.as_str(), source.size_bytes());
            let creates_directory = is_marker(&key) && !target.is_explicit();
            let (layout, merge) = (self.layout, AttributeMerge::KEEP_ACCESS);
            let directory = destination::private_directory(client, &key).await?;
            if inherits {
                source.give_to(Some(destination::inherited_owner(client, key.as_str()).await?));
            }
            let to = Destination { client, key: &key, layout, creates_directory, merge, directory: directory.as_ref() };
            let entry = to.store(&mut source, &mut progress).await?;
            Ok::<_, Failure>((key, entry))
        };
        let (key, entry) = Box::pin(self.copying.cluster().with_client("put", store)).await?;
        if self.json {
            console::json(&PutReport::new(&key, &entry))?;
        }
        Ok(ExitStatus::Done)
    }
}

impl PutReport {
    fn new(key: &Key, entry: &KeyEntry) -> Self {
        Self { key: key.to_string(), uuid: entry.blob.to_string(), size: entry.size_bytes }
    }
}

/// Fails unless an input without a name can be stored as `target`.
fn check_nameless(target: &Name) -> Result<(), Failure> {
    target.key()?;
    target.file().map(drop).map_err(|_| Failure::usage(NEEDS_A_NAME))
}

/// Returns the name under which `file` is stored if the command has no destination.
fn file_name(file: &Path) -> Result<&str, Failure> {
    match file.file_name() {
        _ if file == Path::new("-") => Err(Failure::NoKeyForStandardInput),
        None if file.is_dir() => Err(Failure::usage(source::IS_A_DIRECTORY)),
        name => name.and_then(|name| name.to_str()).ok_or_else(|| Failure::NoFileName(file.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use cairn_client::ClientError;

    use super::destination::can_retry_upload;
    use super::{PutReport, file_name};
    use cairn_proto::ids::{BlobId, SessionId};
    use cairn_proto::records::{Attributes, Key, KeyEntry};
    use cairn_report::Failure;
    use std::path::Path;

    #[test]
    fn key_defaults_to_the_file_name() {
        assert_eq!(file_name(Path::new("/a/photo.jpg")).unwrap(), "photo.jpg");
        assert!(matches!(file_name(Path::new("-")), Err(Failure::NoKeyForStandardInput)));
        assert!(matches!(file_name(Path::new("/a/..")), Err(Failure::NoFileName(_))));
    }

    #[test]
    fn put_restarts_only_after_lost_nodes_or_session() {
        assert!(can_retry_upload(&ClientError::SessionLost { session: SessionId(3) }));
        assert!(!can_retry_upload(&ClientError::NoSpace { why: "full".to_owned() }));
        assert!(!can_retry_upload(&ClientError::OutcomeUnknown { what: "commit", why: "late".to_owned() }));
    }

    #[test]
    fn json_fields_are_stable() {
        let entry = KeyEntry {
            blob: BlobId::from_bytes([1; 16]),
            serial: 4,
            size_bytes: 5,
            attributes: Attributes::default(),
            file: 4,
            grown_since: 4,
        };
        let stored = PutReport::new(&Key::try_from("k").unwrap(), &entry);
        assert_eq!(
            serde_json::to_string(&stored).unwrap(),
            r#"{"key":"k","uuid":"01010101-0101-0101-0101-010101010101","size":5}"#
        );
    }
}
