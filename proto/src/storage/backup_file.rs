use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use prost::Message;

use super::{DraftFile, parent_of, sync_dir};
use crate::{MESSAGE_LIMIT_BYTES, wire};

/// How every backup of the masters begins; the last byte is its format.
const MAGIC: &[u8; 8] = b"cairnmb\x01";

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    /// The system refuses.
    #[error(transparent)]
    File(#[from] io::Error),
    /// It is another file, or one of a newer program.
    #[error("it is no backup of masters that this program knows")]
    Foreign,
    /// A message of it cannot be read.
    #[error("it is damaged: {why}")]
    Damaged {
        /// What is wrong.
        why: String,
    },
}

/// A backup of the masters as it is written: a header, then the pieces of a snapshot, each message behind its length in four
/// bytes. The file has its name once it is whole.
#[derive(Debug)]
pub struct BackupWriter {
    file: BufWriter<DraftFile>,
    path: PathBuf,
}

impl BackupWriter {
    /// Begins a backup, for nobody else to read.
    pub fn create(path: &Path, header: &wire::BackupHeader) -> io::Result<Self> {
        let file = DraftFile::create(path)?;
        let mut writer = Self { file: BufWriter::new(file), path: path.to_owned() };
        writer.file.write_all(MAGIC)?;
        writer.message(header)?;
        Ok(writer)
    }

    /// Adds a piece; answers how many bytes that were.
    pub fn write(&mut self, piece: &wire::SnapshotPiece) -> io::Result<usize> {
        self.message(piece)
    }

    fn message(&mut self, message: &impl Message) -> io::Result<usize> {
        let bytes = message.encode_to_vec();
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&bytes)?;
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

    /// Gives the backup its name; contents and name are on stable storage when this returns.
    pub fn finish(self) -> io::Result<()> {
        let file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.as_file().sync_all()?;
        file.publish()?;
        sync_dir(parent_of(&self.path))
    }
}

/// A backup as it is read.
#[derive(Debug)]
pub struct BackupReader {
    file: BufReader<File>,
    header: wire::BackupHeader,
}

impl BackupReader {
    /// Reads the beginning.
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
        if magic != *MAGIC {
            return Err(BackupFileError::Foreign);
        }
        let header = message(&mut file)?.ok_or_else(|| damaged("it is cut short"))?;
        Ok(Self { file, header })
    }

    /// When and by what it was made.
    #[must_use]
    pub fn header(&self) -> &wire::BackupHeader {
        &self.header
    }

    /// The next piece; `None` at the end.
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
        return Err(damaged(&format!("a piece of {length} bytes")));
    }
    let mut bytes = vec![0; length];
    match file.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(damaged("it is cut short")),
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
    fn a_backup_is_read_as_it_was_written_and_appears_whole() {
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
    fn other_and_damaged_files_are_refused() {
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
