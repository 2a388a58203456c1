use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Mode of a daemon's data directories: accessible only to the owner.
pub const DATA_DIR_MODE: u32 = 0o700;
/// Suffix of the temporary file that [`replace_file`] writes.
const TEMP_SUFFIX: &str = ".new";

/// Returns the directory that contains `path`, or `.` for a bare file name.
#[must_use]
pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Syncs a directory, making its entries durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Replaces a file atomically and durably. A crash leaves the old or the new contents, and possibly a temporary file
/// with the suffix `.new`.
pub fn replace_file(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temp = temp_path(path);
    let mut file = File::create(&temp)?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&temp, path)?;
    sync_dir(parent_of(path))
}

fn temp_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(TEMP_SUFFIX);
    PathBuf::from(name)
}

/// Creates a daemon's data directory and any missing parents, with [`DATA_DIR_MODE`].
pub fn create_data_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DATA_DIR_MODE).create(dir)
}

/// Converts a "not found" error to `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::replace_file;

    #[test]
    fn replace_file_overwrites_leftover_temp_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("name.toml");
        replace_file(&path, b"first").unwrap();
        fs::write(dir.path().join("name.toml.new"), b"half of a longer dra").unwrap();
        replace_file(&path, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
