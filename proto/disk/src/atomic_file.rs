use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use nix::unistd::linkat;
use tempfile::{Builder, TempPath};

use super::parent_of;

/// Name prefix of temporary files.
const HIDDEN_PREFIX: &str = ".cairn-";

/// A file that appears at its path atomically when it is published. Until then it is unnamed (`O_TMPFILE`), so a killed
/// process leaves nothing behind. File systems without `O_TMPFILE` get a hidden temporary file instead.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    hidden: Option<TempPath>,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates a temporary file, readable only by its owner, that will be published at `path`.
    pub fn create(path: &Path) -> io::Result<Self> {
        // Any error other than missing `O_TMPFILE` support also occurs in the fallback, which reports it.
        Self::unnamed(path).or_else(|_| Self::hidden(path))
    }

    fn unnamed(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_TMPFILE.bits();
        let file = OpenOptions::new().read(true).write(true).mode(0o600).custom_flags(flags).open(parent_of(path))?;
        // Linking the file later requires /proc.
        descriptor_path(&file).metadata()?;
        Ok(Self { file, hidden: None, path: path.to_owned() })
    }

    fn hidden(path: &Path) -> io::Result<Self> {
        let (file, hidden) = Builder::new().prefix(HIDDEN_PREFIX).tempfile_in(parent_of(path))?.into_parts();
        Ok(Self { file, hidden: Some(hidden), path: path.to_owned() })
    }

    /// Returns the underlying file.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Moves the file to its path, replacing any existing file. Does not sync.
    pub fn publish(self) -> io::Result<()> {
        // `linkat` cannot replace a file, so link to a temporary name and then rename.
        let source = descriptor_path(&self.file);
        let link = |name: &Path| Ok(linkat(AT_FDCWD, &source, AT_FDCWD, name, AtFlags::AT_SYMLINK_FOLLOW)?);
        let hidden = match self.hidden {
            Some(hidden) => hidden,
            None => Builder::new().prefix(HIDDEN_PREFIX).make_in(parent_of(&self.path), link)?.into_temp_path(),
        };
        // Network file systems report failed writes on close.
        nix::unistd::close(self.file)?;
        Ok(hidden.persist(&self.path)?)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;

    use super::AtomicFile;

    #[test]
    fn unpublished_file_has_no_directory_entry() {
        let dir = tempfile::tempdir().unwrap();
        let mut temp = AtomicFile::create(&dir.path().join("f")).unwrap();
        temp.write_all(b"half").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn target_is_replaced_only_on_publish() {
        for begin in [AtomicFile::unnamed, AtomicFile::hidden] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("f");
            fs::write(&path, "old").unwrap();
            begin(&path).unwrap().write_all(b"dropped").unwrap();
            let mut temp = begin(&path).unwrap();
            temp.write_all(b"new").unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"old");
            temp.publish().unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }
}
