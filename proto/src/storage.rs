//! The file format of master backups.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use cairn_disk::{AtomicFile, parent_of, sync_dir};
use prost::Message;

use crate::{MESSAGE_LIMIT_BYTES, wire};

/// Magic bytes at the start of a master backup. The last byte is the format version.
const MAGIC: &[u8; 8] = b"cairnmb\x01";
/// Limit for the unsynced part of a backup. A sync of gigabytes would stall the log of a master on the same disk.
const UNSYNCED_LIMIT_BYTES: usize = 16 << 20;

/// Error returned when a backup file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    /// An I/O error.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The file is not a master backup.
    #[error("it is not a master backup")]
    Foreign,
    /// The file has a format that this version cannot read.
    #[error("it has backup format {0}, which needs a newer version of cairn")]
    UnknownFormat(u8),
    /// The file is truncated or contains an invalid message.
    #[error("it is damaged: {why}")]
    Damaged {
        /// Description of the damage.
        why: String,
    },
}

/// A writer of master backup files: a header followed by snapshot pieces, each prefixed with its 4-byte length. The
/// file appears at its path only when it is complete.
#[derive(Debug)]
pub struct BackupWriter {
    file: BufWriter<AtomicFile>,
    path: PathBuf,
    unsynced_bytes: usize,
}

impl BackupWriter {
    /// Starts a backup that only its owner can read.
    pub fn create(path: &Path, header: &wire::BackupHeader) -> io::Result<Self> {
        let file = AtomicFile::create(path)?;
        let mut writer = Self { file: BufWriter::new(file), path: path.to_owned(), unsynced_bytes: 0 };
        writer.file.write_all(MAGIC)?;
        writer.message(header)?;
        Ok(writer)
    }

    /// Appends a piece and returns its encoded size.
    pub fn write(&mut self, piece: &wire::SnapshotPiece) -> io::Result<usize> {
        self.message(piece)
    }

    fn message(&mut self, message: &impl Message) -> io::Result<usize> {
        let bytes = message.encode_to_vec();
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&bytes)?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_LIMIT_BYTES {
            self.file.get_ref().as_file().sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(bytes.len())
    }

    /// Syncs all pieces and returns a reader of them, so that the caller can verify the file before [`Self::finish`].
    /// The reader shares the file position: write no further piece.
    pub fn read_back(&mut self) -> Result<BackupReader, BackupFileError> {
        self.file.flush()?;
        let mut file = self.file.get_ref().as_file().try_clone()?;
        file.sync_all()?;
        file.rewind()?;
        BackupReader::of(file)
    }

    /// Publishes the backup at its path. The contents and the directory entry are durable on return.
    pub fn finish(self) -> io::Result<()> {
        let file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.as_file().sync_all()?;
        file.publish()?;
        sync_dir(parent_of(&self.path))
    }
}

/// A reader of master backup files.
#[derive(Debug)]
pub struct BackupReader {
    file: BufReader<File>,
    header: wire::BackupHeader,
}

impl BackupReader {
    /// Opens a backup and reads its header.
    pub fn open(path: &Path) -> Result<Self, BackupFileError> {
        Self::of(File::open(path)?)
    }

    fn of(file: File) -> Result<Self, BackupFileError> {
        let mut file = BufReader::new(file);
        let mut magic = [0; MAGIC.len()];
        match file.read_exact(&mut magic) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(BackupFileError::Foreign),
            read => read?,
        }
        let [name @ .., format] = magic;
        if !MAGIC.starts_with(&name) {
            return Err(BackupFileError::Foreign);
        }
        if magic != *MAGIC {
            return Err(BackupFileError::UnknownFormat(format));
        }
        let header = message(&mut file)?.ok_or_else(|| damaged("the file is truncated"))?;
        Ok(Self { file, header })
    }

    /// Returns the header, which has the backup's creation time and Cairn version.
    #[must_use]
    pub fn header(&self) -> &wire::BackupHeader {
        &self.header
    }

    /// Reads the next piece, or returns `None` at the end of the file.
    pub fn next_piece(&mut self) -> Result<Option<wire::SnapshotPiece>, BackupFileError> {
        message(&mut self.file)
    }
}

fn message<M: Message + Default>(file: &mut impl Read) -> Result<Option<M>, BackupFileError> {
    let mut length = [0; 4];
    match file.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > MESSAGE_LIMIT_BYTES {
        return Err(damaged(&format!("a message length of {length} bytes exceeds the limit")));
    }
    let mut bytes = vec![0; length];
    match file.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(damaged("the file is truncated")),
        read => read?,
    }
    M::decode(bytes.as_slice()).map(Some).map_err(|error| damaged(&error.to_string()))
}

fn damaged(why: &str) -> BackupFileError {
    BackupFileError::Damaged { why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{BackupFileError, BackupReader, BackupWriter};
    use crate::wire;
    use crate::wire::snapshot_piece::Piece;

    fn piece(data: &'static [u8]) -> wire::SnapshotPiece {
        wire::SnapshotPiece { piece: Some(Piece::Data(data.into())) }
    }

    #[test]
    fn backup_round_trips_and_appears_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let header = wire::BackupHeader { made_at_ms: 5, program: "1".to_owned() };
        let mut writer = BackupWriter::create(&path, &header).unwrap();
        writer.write(&piece(b"one")).unwrap();
        assert!(!path.exists());
        drop(writer);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let mut writer = BackupWriter::create(&path, &header).unwrap();
        for data in [b"one", b"two"] {
            writer.write(&piece(data)).unwrap();
        }
        assert_eq!(writer.read_back().unwrap().next_piece().unwrap(), Some(piece(b"one")));
        assert!(!path.exists());
        writer.finish().unwrap();
        let mut reader = BackupReader::open(&path).unwrap();
        assert_eq!(*reader.header(), header);
        for data in [b"one", b"two"] {
            assert_eq!(reader.next_piece().unwrap(), Some(piece(data)));
        }
        assert_eq!(reader.next_piece().unwrap(), None);
    }

    #[test]
    fn foreign_and_truncated_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        for foreign in [b"".as_slice(), b"short", b"something else altogether"] {
            fs::write(&path, foreign).unwrap();
            assert!(matches!(BackupReader::open(&path), Err(BackupFileError::Foreign)));
        }
        let mut writer = BackupWriter::create(&path, &wire::BackupHeader::default()).unwrap();
        writer.write(&piece(b"whole")).unwrap();
        writer.finish().unwrap();
        let whole = fs::read(&path).unwrap();
        fs::write(&path, &whole[..whole.len() - 1]).unwrap();
        let cut = BackupReader::open(&path).unwrap().next_piece();
        assert!(matches!(cut, Err(BackupFileError::Damaged { .. })), "{cut:?}");
    }
}
