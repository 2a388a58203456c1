use cairn_client::{BlobWriter, Client, ClientError, Precondition};
use cairn_codec::Layout;
use cairn_disk::Piece;
use cairn_proto::records::{AttributeMerge, DEFAULT_OWNER, Key, KeyEntry, parent_markers};
use cairn_proto::security::Right;
use cairn_report::Failure;
use futures_util::future::try_join_all;

use super::source::{Owner, PutSource};
use crate::output::{Progress, console};

/// Size of the buffer for reading the source.
const READ_BYTES: usize = 1 << 20;
/// Size of that buffer for a small file, which may still grow or report a wrong size.
const MIN_READ_BYTES: usize = 16 << 10;

/// The cause and next step for an input without a name whose destination is a directory.
pub(super) const NEEDS_A_NAME: &str = "the destination is a directory, and the input has no name; write DIRECTORY/NAME";

/// The client, key and layout of an upload.
pub(super) struct Destination<'a> {
    pub(super) client: &'a Client,
    pub(super) key: &'a Key,
    pub(super) layout: Option<Layout>,
    /// Whether the key is a new marker, which gets no data.
    pub(super) creates_directory: bool,
    /// The attributes that a replaced file keeps.
    pub(super) merge: AttributeMerge,
    /// The result of [`private_directory`], which must still exist at the commit.
    pub(super) directory: Option<&'a (Key, u64)>,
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
        if self.creates_directory && source.read(&mut [0]).await? != Piece::End {
            return Err(Failure::usage(NEEDS_A_NAME));
        }
        let precondition = if self.creates_directory { Precondition::Absent } else { Precondition::None };
        let mut writer = self.client.writer(self.key.clone(), precondition, self.layout);
        writer.set_attribute_merge(self.merge.clone());
        if let Some((marker, _)) = self.directory {
            writer.require_key(marker.clone());
        }
        let sent = async {
            copy(source, &mut writer, progress).await?;
            match self.directory {
                Some((marker, file))
                    if self.client.view().entry(marker).await?.is_none_or(|it| it.entry.file != *file) =>
                {
                    Err(directory_is_gone(marker.as_str()))
                }
                _ => Ok(()),
            }
        };
        match sent.await {
            Ok(()) => writer.commit(source.attributes()).await.map_err(|error| match error {
                ClientError::KeyNotFound { key } if self.directory.is_some() => directory_is_gone(&key),
                error => error.into(),
            }),
            Err(failure) => {
                writer.abort().await;
                Err(failure)
            }
        }
    }
}

/// Returns the marker and the file number of the innermost private directory above `key` that the client may list. An
/// upload that outlasts it would create it again without its mode.
pub(super) async fn private_directory(client: &Client, key: &Key) -> Result<Option<(Key, u64)>, Failure> {
    let private =
        directories_above(client, key.as_str()).await?.into_iter().rfind(|(_, it)| it.attributes.is_private());
    Ok(private.map(|(marker, entry)| (marker, entry.file)))
}

/// Returns the owner and group of the innermost directory above `key`, or else those of a file without an owner. An
/// invited person's local ids mean nothing on the other machines.
pub(super) async fn inherited_owner(client: &Client, key: &str) -> Result<Owner, Failure> {
    let innermost = directories_above(client, key).await?.pop();
    Ok(innermost.map_or((DEFAULT_OWNER, DEFAULT_OWNER), |(_, it)| (it.attributes.uid, it.attributes.gid)))
}

/// Returns the markers above `key` that exist and that the client may list, the outermost first.
async fn directories_above(client: &Client, key: &str) -> Result<Vec<(Key, KeyEntry)>, Failure> {
    let examine = async |marker: &str| {
        let marker = Key::try_from(marker)?;
        match client.check_rights(&marker, &[Right::List]).await {
            Err(ClientError::AccessDenied { .. }) => return Ok(None),
            checked => checked?,
        }
        Ok::<_, Failure>(client.view().entry(&marker).await?.map(|found| (marker, found.entry)))
    };
    Ok(try_join_all(parent_markers(key).map(examine)).await?.into_iter().flatten().collect())
}

fn directory_is_gone(marker: &str) -> Failure {
    Failure::NotFound(format!(
        "the directory {marker:?} was renamed or deleted during the upload; nothing was stored; repeat the command \
         with its current name"
    ))
}

/// Returns true if restarting the upload may succeed: the data sent so far is lost, but a retry selects new nodes.
pub(super) fn can_retry_upload(error: &ClientError) -> bool {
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
