use std::path::PathBuf;

use cairn_proto::records::{Key, KeyEntry};
use clap::Args;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use super::folder::BackupFolder;
use super::saved_file::SavedFile;
use crate::cli::cluster::CopyArguments;
use crate::cli::output::{ExitStatus, Failure, Progress, console, size};
use crate::client::{BlobWriter, Client, ClientError, Precondition};

/// Files stored at a time.
const FILES_AT_ONCE: usize = 16;
/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;

/// `cairn backup restore`: stores the files of a backup in the cluster.
#[derive(Debug, Args)]
pub(super) struct RestoreArguments {
    /// Folder of the backups; the latest is taken. Or the list of one of them
    backup: PathBuf,

    /// Replace files that are there and differ; otherwise they are named and left
    #[arg(long)]
    overwrite: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// What `backup restore --json` prints.
#[derive(Debug, Default, Serialize)]
struct Restored {
    files: u64,
    bytes: u64,
    /// Were there already, exactly as in the backup.
    present: u64,
    /// Are there and differ, or could not be stored.
    left: u64,
}

enum RestoreOutcome {
    Stored,
    Present,
}

struct Restorer<'a> {
    client: &'a Client,
    folder: BackupFolder,
    overwrite: bool,
}

impl RestoreArguments {
    pub(super) fn subject(&self) -> String {
        format!("backup restore {}", self.backup.display())
    }

    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let (folder, list) = if self.backup.is_dir() {
            let folder = BackupFolder::new(&self.backup);
            let latest = folder.latest()?;
            (folder, latest)
        } else {
            (BackupFolder::new(self.backup.parent().unwrap_or(&self.backup)), self.backup.clone())
        };
        let files = BackupFolder::files(&list)?;
        let restore =
            async |client: &Client| Restorer { client, folder, overwrite: self.overwrite }.store_all(files).await;
        let (restored, status) = self.copying.cluster().with_client("backup restore", restore).await?;
        console::answer(self.json, &restored, || restored.text())?;
        Ok(status)
    }
}

impl Restorer<'_> {
    /// Goes on after a file that cannot be stored; the last failure decides the exit code.
    async fn store_all(
        &self,
        files: impl Iterator<Item = Result<SavedFile, Failure>>,
    ) -> Result<(Restored, ExitStatus), Failure> {
        let (mut restored, mut status) = (Restored::default(), ExitStatus::Done);
        let mut progress = Progress::new("restore", None);
        let storing = stream::iter(files).map(|file| async {
            let file = file?;
            let outcome = self.store(&file).await;
            Ok::<_, Failure>((file, outcome))
        });
        let mut storing = std::pin::pin!(storing.buffer_unordered(FILES_AT_ONCE));
        while let Some(stored) = storing.next().await {
            let (file, outcome) = stored?;
            match outcome {
                Ok(RestoreOutcome::Stored) => {
                    (restored.files, restored.bytes) = (restored.files + 1, restored.bytes + file.size);
                }
                Ok(RestoreOutcome::Present) => restored.present += 1,
                Err(failure) => {
                    console::message(failure.report(&format!("backup restore {:?}", file.key)));
                    restored.left += 1;
                    status = failure.exit_status();
                }
            }
            progress.advance(usize::try_from(file.size).unwrap_or(usize::MAX));
        }
        Ok((restored, status))
    }

    async fn store(&self, file: &SavedFile) -> Result<RestoreOutcome, Failure> {
        let key = Key::try_from(file.key.as_str())?;
        let found = self.client.look_up(&key).await?;
        let found = found.as_ref().map(|found| (found.entry(), found.is_readable()));
        let Some(precondition) = precondition(file, found, self.overwrite)? else { return Ok(RestoreOutcome::Present) };
        let mut writer = self.client.writer(key, precondition, None);
        match self.copy(file, &mut writer).await {
            Ok(()) => writer.commit(file.attributes()).await?,
            Err(failure) => {
                writer.abort().await;
                return Err(failure);
            }
        };
        Ok(RestoreOutcome::Stored)
    }

    async fn copy(&self, file: &SavedFile, writer: &mut BlobWriter) -> Result<(), Failure> {
        let path = self.folder.blob(&file.uuid);
        let mut copy = File::open(&path).await.map_err(Failure::file("open", path.as_path()))?;
        let (mut check, mut buffer) = (file.check(), vec![0; READ_BYTES]);
        loop {
            let read = copy.read(&mut buffer).await.map_err(Failure::file("read", path.as_path()))?;
            if read == 0 {
                break;
            }
            check.add(&buffer[..read]);
            writer.write(&buffer[..read]).await?;
        }
        let damaged = || Failure::Backup { path, why: "its bytes are not what they were".to_owned() };
        if check.matches() { Ok(()) } else { Err(damaged()) }
    }
}

/// What must hold of the key when a file is stored, so that nothing that was written meanwhile is replaced; `None` if the file
/// is there already. `found` is what the key leads to, and whether that can be read.
fn precondition(
    file: &SavedFile,
    found: Option<(&KeyEntry, bool)>,
    overwrite: bool,
) -> Result<Option<Precondition>, ClientError> {
    let Some((entry, is_readable)) = found else { return Ok(Some(Precondition::Absent)) };
    let is_same = (entry.size_bytes, entry.attributes) == (file.size, file.attributes());
    match (is_same, is_readable) {
        (true, true) => Ok(None),
        // The name of a file whose chunks are lost.
        (true, false) => Ok(Some(Precondition::Blob(entry.blob))),
        (false, _) if overwrite => Ok(Some(Precondition::Blob(entry.blob))),
        (false, _) => Err(ClientError::KeyExists { key: file.key.clone() }),
    }
}

impl Restored {
    fn text(&self) -> String {
        format!(
            "{} files with {} stored; {} were there already; left: {}",
            self.files,
            size(self.bytes),
            self.present,
            self.left
        )
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::KeyEntry;

    use super::precondition;
    use crate::cli::backup::saved_file::SavedFile;
    use crate::client::Precondition;

    #[test]
    fn a_restored_file_replaces_nothing_but_what_was_found() {
        let file = SavedFile::example("k", 5);
        let (blob, attributes) = (BlobId::generate(), file.attributes());
        let same = KeyEntry { blob, serial: 1, size_bytes: 5, attributes, file: 1, grown_since: 1 };
        let other = KeyEntry { size_bytes: 6, ..same };
        let of = |found, overwrite| precondition(&file, found, overwrite).ok();
        assert_eq!(of(None, false), Some(Some(Precondition::Absent)));
        assert_eq!(of(Some((&same, true)), true), Some(None));
        assert_eq!(of(Some((&same, false)), false), Some(Some(Precondition::Blob(blob))), "its bytes are lost");
        assert_eq!(of(Some((&other, true)), false), None);
        assert_eq!(of(Some((&other, true)), true), Some(Some(Precondition::Blob(blob))));
    }
}
