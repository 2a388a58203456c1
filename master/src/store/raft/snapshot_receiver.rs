use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use cairn_disk::sync_dir;
use cairn_proto::wire;
use cairn_proto::wire::snapshot_piece::Piece;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::snapshot::{PIECE_BYTES, SnapshotFiles};
use crate::store::ReadError;
use crate::store::disk::durable_files::{create_dir, free_bytes};
use crate::store::state::verification::VerifiedState;

/// Maximum length of a file name.
const NAME_LIMIT_BYTES: usize = 255;

/// The assembler of an incoming snapshot. Its directory is deleted on drop unless the snapshot is complete.
pub(crate) struct SnapshotReceiver {
    dir: Option<PathBuf>,
    files: Vec<wire::SnapshotFile>,
    /// The file that is currently being written.
    current: Option<PartialFile>,
    next: usize,
    ended: bool,
}

struct PartialFile {
    file: File,
    size_bytes: u64,
    crc: u32,
}

/// Error receiving a snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    /// The stream is malformed or was corrupted in transit.
    #[error("invalid snapshot: {0}")]
    Invalid(String),
    /// The files arrived intact, but do not form a readable state.
    #[error("invalid snapshot: {0}")]
    Contents(#[from] ReadError),
    /// The snapshot does not fit on the disk.
    #[error(
        "the state needs {needed_bytes} bytes, but only {free_bytes} are free on this master's data disk: add \
         space"
    )]
    NoRoom {
        /// Total size of the snapshot's files.
        needed_bytes: u64,
        /// Free space on the disk.
        free_bytes: u64,
    },
    /// The snapshot could not be written to disk.
    #[error("cannot write the snapshot: {0}")]
    Disk(#[from] io::Error),
}

impl SnapshotReceiver {
    /// Starts receiving the files listed in the snapshot header.
    pub(crate) fn begin(incoming: &std::path::Path, files: Vec<wire::SnapshotFile>) -> Result<Self, ReceiveError> {
        check_names(&files)?;
        let needed_bytes = files.iter().fold(0, |sum: u64, file| sum.saturating_add(file.size_bytes));
        let free_bytes = free_bytes(incoming)?;
        if needed_bytes > free_bytes {
            return Err(ReceiveError::NoRoom { needed_bytes, free_bytes });
        }
        let dir = incoming.join(Uuid::now_v7().to_string());
        create_dir(&dir)?;
        let mut receiver = Self { dir: Some(dir), files, current: None, next: 0, ended: false };
        receiver.finish_files()?;
        Ok(receiver)
    }

    /// Processes the next piece of the stream.
    pub(crate) fn take(&mut self, piece: wire::SnapshotPiece) -> Result<(), ReceiveError> {
        match piece.piece {
            Some(Piece::Data(data)) if !self.ended => self.write(&data),
            Some(Piece::End(_)) if !self.ended && self.current.is_none() && self.next == self.files.len() => {
                self.ended = true;
                Ok(())
            }
            Some(Piece::End(_)) => {
                Err(ReceiveError::Invalid("the stream ended before the last file was complete".to_owned()))
            }
            Some(Piece::Data(_) | Piece::Header(_)) | None => {
                Err(ReceiveError::Invalid("unexpected message in the stream".to_owned()))
            }
        }
    }

    /// Syncs the complete snapshot, verifies all its records, and returns it.
    pub(crate) fn finish_verified(
        self,
        cancel: &CancellationToken,
    ) -> Result<(SnapshotFiles, VerifiedState), ReceiveError> {
        let snapshot = self.finish()?;
        let verified = snapshot.verify(cancel)?;
        Ok((snapshot, verified))
    }

    fn finish(mut self) -> Result<SnapshotFiles, ReceiveError> {
        if !self.ended {
            return Err(ReceiveError::Invalid("the stream is truncated".to_owned()));
        }
        let dir =
            self.dir.take().ok_or_else(|| ReceiveError::Invalid("the snapshot was already finished".to_owned()))?;
        let snapshot = SnapshotFiles::received(dir, std::mem::take(&mut self.files));
        sync_dir(snapshot.dir())?;
        Ok(snapshot)
    }

    fn write(&mut self, data: &[u8]) -> Result<(), ReceiveError> {
        if data.is_empty() || data.len() > PIECE_BYTES {
            return Err(ReceiveError::Invalid(format!("invalid piece length {}", data.len())));
        }
        let (Some(current), Some(announced)) = (&mut self.current, self.files.get(self.next)) else {
            return Err(ReceiveError::Invalid("the stream has more data than its header lists".to_owned()));
        };
        current.size_bytes += data.len() as u64;
        if current.size_bytes > announced.size_bytes {
            return Err(ReceiveError::Invalid(format!("{} is longer than the header states", announced.name)));
        }
        current.crc = crc32c::crc32c_append(current.crc, data);
        current.file.write_all(data)?;
        if current.size_bytes == announced.size_bytes { self.finish_files() } else { Ok(()) }
    }

    /// Verifies and syncs the completed file, creates any empty files after it, and opens the next non-empty one.
    fn finish_files(&mut self) -> Result<(), ReceiveError> {
        loop {
            if let Some(complete) = self.current.take() {
                let announced = &self.files[self.next];
                if complete.crc != announced.crc32c {
                    return Err(ReceiveError::Invalid(format!("{} does not match its checksum", announced.name)));
                }
                complete.file.sync_all()?;
                self.next += 1;
            }
            let (Some(announced), Some(dir)) = (self.files.get(self.next), &self.dir) else { return Ok(()) };
            let file = File::create_new(dir.join(&announced.name))?;
            self.current = Some(PartialFile { file, size_bytes: 0, crc: 0 });
            if announced.size_bytes > 0 {
                return Ok(());
            }
        }
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        if let Some(dir) = self.dir.take()
            && let Err(error) = fs::remove_dir_all(&dir)
        {
            tracing::warn!(
                %error,
                dir = %dir.display(),
                "cannot delete an incomplete snapshot; it will be deleted at the next start"
            );
        }
    }
}

/// Checks the files' names. They are untrusted, so they must not contain a path.
fn check_names(files: &[wire::SnapshotFile]) -> Result<(), ReceiveError> {
    let plain = |name: &str| {
        !name.is_empty()
            && name.len() <= NAME_LIMIT_BYTES
            && !name.starts_with('.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    match files.iter().find(|file| !plain(&file.name)) {
        Some(file) => Err(ReceiveError::Invalid(format!("invalid file name {:?}", file.name))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use cairn_proto::wire;
    use cairn_proto::wire::snapshot_piece::Piece;

    use super::{PIECE_BYTES, ReceiveError, SnapshotReceiver};

    fn file(name: &str, contents: &[u8]) -> wire::SnapshotFile {
        let size_bytes = contents.len() as u64;
        wire::SnapshotFile { name: name.to_owned(), size_bytes, crc32c: crc32c::crc32c(contents) }
    }

    fn data(bytes: &'static [u8]) -> wire::SnapshotPiece {
        wire::SnapshotPiece { piece: Some(Piece::Data(Bytes::from_static(bytes))) }
    }

    fn end() -> wire::SnapshotPiece {
        wire::SnapshotPiece { piece: Some(Piece::End(wire::SnapshotEnd {})) }
    }

    fn is_empty(dir: &Path) -> bool {
        std::fs::read_dir(dir).unwrap().next().is_none()
    }

    fn receive(
        dir: &Path,
        files: Vec<wire::SnapshotFile>,
        pieces: Vec<wire::SnapshotPiece>,
    ) -> Result<(), ReceiveError> {
        let mut receiver = SnapshotReceiver::begin(dir, files)?;
        pieces.into_iter().try_for_each(|piece| receiver.take(piece))?;
        receiver.finish().map(drop)
    }

    #[test]
    fn pieces_are_assembled_into_files() {
        let incoming = tempfile::tempdir().unwrap();
        let files = vec![file("a", b""), file("b", b"12345"), file("c", b""), file("d", b"x"), file("e", b"")];
        let mut receiver = SnapshotReceiver::begin(incoming.path(), files).unwrap();
        for piece in [data(b"123"), data(b"45"), data(b"x"), end()] {
            receiver.take(piece).unwrap();
        }
        let snapshot = receiver.finish().unwrap();
        assert_eq!(std::fs::read(snapshot.dir().join("b")).unwrap(), b"12345");
        assert_eq!(std::fs::read_dir(snapshot.dir()).unwrap().count(), 5);
        drop(snapshot);
        assert!(is_empty(incoming.path()));
    }

    #[test]
    fn number_of_files_is_not_limited() {
        let incoming = tempfile::tempdir().unwrap();
        let files = (0..20_000).map(|number| file(&format!("{number}.sst"), b"x")).collect();
        SnapshotReceiver::begin(incoming.path(), files).unwrap();
    }

    #[test]
    fn snapshot_larger_than_free_space_is_refused_before_transfer() {
        let incoming = tempfile::tempdir().unwrap();
        let huge = wire::SnapshotFile { size_bytes: u64::MAX, ..file("a", b"") };
        let refused = SnapshotReceiver::begin(incoming.path(), vec![huge.clone(), huge]).map(drop).unwrap_err();
        assert!(matches!(refused, ReceiveError::NoRoom { needed_bytes: u64::MAX, .. }), "{refused}");
        assert!(is_empty(incoming.path()));
    }

    #[test]
    fn invalid_streams_are_refused_and_cleaned_up() {
        let incoming = tempfile::tempdir().unwrap();
        let good = || vec![file("a", b"12")];
        let header = wire::SnapshotPiece { piece: Some(Piece::Header(wire::SnapshotHeader::default())) };
        let long: &'static [u8] = vec![0; PIECE_BYTES + 1].leak();
        for (files, pieces) in [
            (good(), vec![data(b"1x"), end()]),
            (good(), vec![data(b"123"), end()]),
            (good(), vec![data(b"1"), end()]),
            (good(), vec![data(b"12")]),
            (good(), vec![data(b"12"), data(b"3"), end()]),
            (good(), vec![data(b"12"), end(), end()]),
            (good(), vec![data(b""), data(b"12"), end()]),
            (good(), vec![header]),
            (good(), vec![wire::SnapshotPiece { piece: None }]),
            (vec![file("../a", b"")], vec![end()]),
            (vec![file("", b"")], vec![end()]),
            (vec![file("a/b", b"")], vec![end()]),
            (vec![file("a", b""), file("a", b"")], vec![end()]),
            (vec![file("a", long)], vec![data(long), end()]),
        ] {
            receive(incoming.path(), files.clone(), pieces).expect_err(&format!("{files:?}"));
            assert!(is_empty(incoming.path()), "{files:?}");
        }
    }
}
