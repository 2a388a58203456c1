use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use nix::unistd::linkat;
use tempfile::{Builder, TempPath};

use super::parent_of;

/// Begins the name of a draft that has one.
const HIDDEN_PREFIX: &str = ".cairn-";

/// A file that appears under its name whole, or not at all. Until then it has no name, so that a killed process leaves
/// nothing behind. On file systems that cannot do that it has a hidden one.
#[derive(Debug)]
pub struct DraftFile {
    file: File,
    hidden: Option<TempPath>,
    path: PathBuf,
}

impl DraftFile {
    /// Begins the file that is to be `path`, for nobody else to read.
    pub fn create(path: &Path) -> io::Result<Self> {
        // Any other cause than missing support fails the second way too, and is reported from there.
        Self::unnamed(path).or_else(|_| Self::hidden(path))
    }

    fn unnamed(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_TMPFILE.bits();
        let file = OpenOptions::new().read(true).write(true).mode(0o600).custom_flags(flags).open(parent_of(path))?;
        // Without /proc it could never get a name.
        descriptor_path(&file).metadata()?;
        Ok(Self { file, hidden: None, path: path.to_owned() })
    }

    fn hidden(path: &Path) -> io::Result<Self> {
        let (file, hidden) = Builder::new().prefix(HIDDEN_PREFIX).tempfile_in(parent_of(path))?.into_parts();
        Ok(Self { file, hidden: Some(hidden), path: path.to_owned() })
    }

    /// The open file.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Gives it its name, in place of a file that has it. Syncs nothing.
    pub fn publish(self) -> io::Result<()> {
        // A link replaces no file, a rename does.
        let source = descriptor_path(&self.file);
        let link = |name: &Path| Ok(linkat(AT_FDCWD, &source, AT_FDCWD, name, AtFlags::AT_SYMLINK_FOLLOW)?);
        let hidden = match self.hidden {
            Some(hidden) => hidden,
            None => Builder::new().prefix(HIDDEN_PREFIX).make_in(parent_of(&self.path), link)?.into_temp_path(),
        };
        // Network file systems report failed writes here.
        nix::unistd::close(self.file)?;
        Ok(hidden.persist(&self.path)?)
    }
}

impl Write for DraftFile {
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

    use super::DraftFile;

    #[test]
    fn a_draft_has_no_name_that_a_killed_process_would_leave() {
        let folder = tempfile::tempdir().unwrap();
        let mut draft = DraftFile::create(&folder.path().join("f")).unwrap();
        draft.write_all(b"half").unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn drafts_of_both_kinds_replace_a_file_only_when_published() {
        for begin in [DraftFile::unnamed, DraftFile::hidden] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("f");
            fs::write(&path, "old").unwrap();
            begin(&path).unwrap().write_all(b"dropped").unwrap();
            let mut draft = begin(&path).unwrap();
            draft.write_all(b"new").unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"old");
            draft.publish().unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        }
    }
}
