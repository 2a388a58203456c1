use std::io::SeekFrom;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cairn_disk::{HoleCursor, Piece};
use cairn_proto::records::Attributes;
use cairn_report::Failure;
use nix::unistd::{getegid, geteuid};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, Stdin, stdin};

use crate::commands::files::local_attributes::without_umask;

/// Maximum number of bytes per file read.
const READ_LIMIT_BYTES: usize = 1 << 20;

/// The cause and next step for a directory without `-r`.
pub(super) const IS_A_DIRECTORY: &str = "it is a directory; add -r to upload it with its contents";

/// A user and a group.
pub(super) type Owner = (u32, u32);

/// The input of `cairn put`: a file or standard input.
pub(crate) struct PutSource {
    input: Input,
    size_bytes: Option<u64>,
    attributes: Attributes,
}

enum Input {
    Stdin(Stdin),
    File { file: File, path: PathBuf, seekable: bool, cursor: HoleCursor },
}

impl PutSource {
    /// Opens a file, or standard input for `-`.
    pub(crate) async fn open(path: &Path) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Ok(Self { input: Input::Stdin(stdin()), size_bytes: None, attributes: default_attributes() });
        }
        let mut file = File::open(path).await.map_err(Failure::file("open", path))?;
        file.set_max_buf_size(READ_LIMIT_BYTES);
        let metadata = file.metadata().await.map_err(Failure::file("stat", path))?;
        if metadata.is_dir() {
            return Err(Failure::file("read", path)(std::io::Error::other(IS_A_DIRECTORY)));
        }
        let seekable = metadata.is_file();
        Ok(Self {
            input: Input::File { file, path: path.to_owned(), seekable, cursor: HoleCursor::new(&metadata) },
            size_bytes: seekable.then_some(metadata.len()),
            attributes: if seekable { file_attributes(&metadata) } else { default_attributes() },
        })
    }

    /// Returns the size in bytes, or `None` for a pipe, a device or standard input.
    pub(crate) fn size_bytes(&self) -> Option<u64> {
        self.size_bytes
    }

    /// Returns the mode, owner and modification time to store with the blob.
    pub(crate) fn attributes(&self) -> Attributes {
        self.attributes
    }

    /// Replaces the local owner and group with `owner`, if there is one.
    pub(super) fn give_to(&mut self, owner: Option<Owner>) {
        self.attributes = owned_by(owner, self.attributes);
    }

    /// Reads the next piece of the input. Data goes into `buffer`.
    pub(crate) async fn read(&mut self, buffer: &mut [u8]) -> Result<Piece, Failure> {
        match &mut self.input {
            Input::Stdin(input) => match input.read(buffer).await.map_err(Failure::Input)? {
                0 => Ok(Piece::End),
                length => Ok(Piece::Data(length)),
            },
            Input::File { file, path, cursor, .. } => {
                cursor.read_async(file, buffer).await.map_err(|source| Failure::file("read", path.as_path())(source))
            }
        }
    }

    /// Returns true if the source is seekable, so that an upload can be restarted.
    pub(crate) fn can_restart(&self) -> bool {
        matches!(self.input, Input::File { seekable: true, .. })
    }

    /// Rewinds the source to its beginning.
    pub(crate) async fn restart(&mut self) -> Result<(), Failure> {
        match &mut self.input {
            Input::Stdin(_) => Ok(()),
            Input::File { file, path, cursor, .. } => {
                file.seek(SeekFrom::Start(0)).await.map_err(Failure::file("rewind", path.as_path()))?;
                *cursor = HoleCursor::new(&file.metadata().await.map_err(Failure::file("stat", path.as_path()))?);
                Ok(())
            }
        }
    }
}

pub(super) fn owned_by(owner: Option<Owner>, attributes: Attributes) -> Attributes {
    owner.map_or(attributes, |(uid, gid)| Attributes { uid, gid, ..attributes })
}

/// Returns the mode, owner and modification time of a local file.
pub(super) fn file_attributes(metadata: &std::fs::Metadata) -> Attributes {
    Attributes {
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        mtime_seconds: metadata.mtime(),
        mtime_nanoseconds: u32::try_from(metadata.mtime_nsec()).expect("nanoseconds are less than one second"),
    }
}

fn default_attributes() -> Attributes {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Attributes {
        mode: without_umask(0o666),
        uid: geteuid().as_raw(),
        gid: getegid().as_raw(),
        mtime_seconds: i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
        mtime_nanoseconds: now.subsec_nanos(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Piece, PutSource};
    use cairn_report::Failure;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    #[tokio::test]
    async fn file_source_can_be_rewound() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"hello").unwrap();
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o640)).unwrap();
        let mut source = PutSource::open(file.path()).await.unwrap();
        assert_eq!((source.size_bytes(), source.attributes().mode), (Some(5), 0o640));
        let mut buffer = [0; 16];
        assert_eq!(source.read(&mut buffer).await.unwrap(), Piece::Data(5));
        assert_eq!(source.read(&mut buffer).await.unwrap(), Piece::End);
        assert!(source.can_restart());
        source.restart().await.unwrap();
        assert_eq!(source.read(&mut buffer).await.unwrap(), Piece::Data(5));
        assert_eq!(&buffer[..5], b"hello");
    }

    #[tokio::test]
    async fn device_has_no_length_and_cannot_restart() {
        let source = PutSource::open(Path::new("/dev/null")).await.unwrap();
        assert_eq!((source.size_bytes(), source.can_restart()), (None, false));
    }

    #[tokio::test]
    async fn directories_and_missing_files_are_refused() {
        for path in ["/", "/no/such/file"] {
            let failure = PutSource::open(Path::new(path)).await.map(drop).unwrap_err();
            assert!(matches!(failure, Failure::File { .. }) && failure.to_string().contains(path), "{failure}");
        }
    }
}
