use std::path::{Path, PathBuf};

use cairn_client::{BlobWriter, Client, ClientError, Precondition};
use cairn_codec::Layout;
use cairn_proto::records::{Key, KeyEntry, UserAttributes};
use clap::Args;
use serde::Serialize;

use super::put_source::PutSource;
use super::put_tree::TreeUpload;
use crate::cluster::CopyArguments;
use crate::output::{ExitStatus, Failure, Progress, console};
use crate::sparse_file::Piece;

/// Size of the buffer for reading the source.
const READ_BYTES: usize = 1 << 20;
/// Size of that buffer for a small file, which may still grow or report a wrong size.
const MIN_READ_BYTES: usize = 16 << 10;

/// Arguments of `cairn put`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn put photo.jpg\n  cairn put - notes < notes.txt\n  cairn put -r ./site www")]
pub(crate) struct PutArguments {
    /// File to upload; `-` for standard input
    file: PathBuf,

    /// Destination key [default: the file's name]
    key: Option<String>,

    /// Upload the contents of the directory FILE under KEY/, with modes, times, links and user.* attributes; an empty KEY
    /// means the top level
    #[arg(short, long)]
    recursive: bool,

    /// Number of data and code chunks [default: the cluster's layout]
    #[arg(long, value_name = "N+M")]
    layout: Option<Layout>,

    /// Print the key, blob id and size as JSON; with -r, the totals
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// The client, key and layout of an upload.
pub(super) struct Destination<'a> {
    pub(super) client: &'a Client,
    pub(super) key: &'a Key,
    pub(super) layout: Option<Layout>,
    /// The file's extended attributes. With `None`, an overwritten file keeps its own.
    pub(super) user_attributes: Option<UserAttributes>,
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

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        if self.recursive {
            let upload = TreeUpload::new(&self.file, self.key.as_deref(), self.layout)?;
            let report = self.copying.cluster().with_client("put", async |client| upload.run(client).await).await?;
            if self.json {
                console::json(&report)?;
            }
            return Ok(report.finish("put"));
        }
        let key = key(&self.file, self.key.as_deref())?;
        let mut source = PutSource::open(&self.file).await?;
        let client = self.copying.cluster().connect("put").await?;
        let mut progress = Progress::new(key.as_str(), source.size_bytes());
        let to = Destination { client: &client, key: &key, layout: self.layout, user_attributes: None };
        let stored = to.store(&mut source, &mut progress).await;
        drop(progress);
        client.close().await;
        let entry = stored?;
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

/// Returns the destination key: `given` if set, otherwise the file's name.
fn key(file: &Path, given: Option<&str>) -> Result<Key, Failure> {
    let text = match given {
        Some(given) => given,
        None if file == Path::new("-") => return Err(Failure::NoKeyForStandardInput),
        None => {
            let name = file.file_name().and_then(|name| name.to_str());
            name.ok_or_else(|| Failure::NoFileName(file.to_owned()))?
        }
    };
    Ok(Key::try_from(text)?)
}

impl Destination<'_> {
    /// Uploads the source. If the target nodes or the session are lost, retries once, provided that the source is
    /// seekable.
    pub(super) async fn store(&self, source: &mut PutSource, progress: &mut Progress) -> Result<KeyEntry, Failure> {
        match self.store_once(source, progress).await {
            Err(Failure::Client(error)) if can_retry_upload(&error) && source.can_restart() => {
                let key = console::name_in_message(self.key.as_str());
                console::message(format_args!("cairn: put {key}: {error}; restarting the upload"));
                source.restart().await?;
                progress.restart();
                self.store_once(source, progress).await
            }
            result => result,
        }
    }

    async fn store_once(&self, source: &mut PutSource, progress: &mut Progress) -> Result<KeyEntry, Failure> {
        let mut writer = self.client.writer(self.key.clone(), Precondition::None, self.layout);
        if let Some(user_attributes) = &self.user_attributes {
            writer.set_user_attributes(user_attributes.clone());
        }
        match copy(source, &mut writer, progress).await {
            Ok(()) => Ok(writer.commit(source.attributes()).await?),
            Err(failure) => {
                writer.abort().await;
                Err(failure)
            }
        }
    }
}

/// Returns true if restarting the upload may succeed: the data sent so far is lost, but a retry selects new nodes.
fn can_retry_upload(error: &ClientError) -> bool {
    matches!(error, ClientError::TargetsLost { .. } | ClientError::SessionLost { .. })
}

async fn copy(source: &mut PutSource, writer: &mut BlobWriter, progress: &mut Progress) -> Result<(), Failure> {
    let size_bytes = source.size_bytes().and_then(|size| usize::try_from(size).ok()).unwrap_or(READ_BYTES);
    let mut buffer = vec![0; size_bytes.clamp(MIN_READ_BYTES, READ_BYTES)];
    loop {
        match source.read(&mut buffer).await? {
            Piece::Data(length) => {
                writer.write(&buffer[..length]).await?;
                progress.advance(length);
            }
            Piece::Hole(length) => {
                writer.write_zeros(length).await?;
                progress.skip(length);
            }
            Piece::End => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_client::ClientError;

    use super::{PutReport, can_retry_upload, key};
    use crate::output::{ExitStatus, Failure};
    use cairn_proto::ids::{BlobId, SessionId};
    use cairn_proto::records::{Attributes, Key, KeyEntry};
    use std::path::Path;

    #[test]
    fn key_defaults_to_the_file_name() {
        assert_eq!(key(Path::new("/a/photo.jpg"), None).unwrap().as_str(), "photo.jpg");
        assert_eq!(key(Path::new("/a/photo.jpg"), Some("2026/photo")).unwrap().as_str(), "2026/photo");
        assert!(matches!(key(Path::new("-"), None), Err(Failure::NoKeyForStandardInput)));
        assert!(matches!(key(Path::new("/a/.."), None), Err(Failure::NoFileName(_))));
        let failure = key(Path::new("x"), Some("")).unwrap_err();
        assert_eq!(failure.exit_status(), ExitStatus::Usage);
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
