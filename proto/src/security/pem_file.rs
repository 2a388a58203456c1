use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use tempfile::NamedTempFile;

use super::redaction::looks_like_credentials;
use cairn_disk::{parent_of, sync_dir};

/// Maximum number of bytes read from a credentials file, far more than a valid one has.
const LIMIT_BYTES: u64 = 1 << 20;
const OTHER_USERS_MODE: u32 = 0o007;
const OWNER_ONLY_MODE: u32 = 0o600;

/// Error returned when a file with a private key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// The file cannot be read.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// Path of the file.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is accessible to all users.
    #[error("{path} contains a private key but is accessible to every user of this machine; run: chmod o= {path}")]
    Exposed {
        /// Path of the file.
        path: String,
    },
}

/// Reads a secret file. Fails if anyone other than its owner and group can access it.
pub(super) fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    let (text, mode) = read_with_mode(path)?;
    if mode & OTHER_USERS_MODE == 0 {
        Ok(text)
    } else {
        Err(SecretFileError::Exposed { path: path.display().to_string() })
    }
}

/// Reads a file without checking its permissions.
pub(super) fn read_text(path: &Path) -> Result<String, SecretFileError> {
    Ok(read_with_mode(path)?.0)
}

fn read_with_mode(path: &Path) -> Result<(String, u32), SecretFileError> {
    let read = || {
        let (file, mut bytes) = (File::open(path)?, Vec::new());
        let mode = file.metadata()?.permissions().mode();
        file.take(LIMIT_BYTES).read_to_end(&mut bytes)?;
        // Stored credentials may be UTF-16 without a mark, or only in part. PEM is ASCII, so this decodes them all.
        bytes.retain(|byte| *byte != 0);
        Ok((String::from_utf8_lossy(&bytes).into_owned(), mode))
    };
    read().map_err(|source| unreadable(path, source))
}

/// Builds the error for an unreadable file, hiding the path if it looks like the credentials themselves.
fn unreadable(path: &Path, source: io::Error) -> SecretFileError {
    let path = path.display().to_string();
    if !looks_like_credentials(&path) {
        return SecretFileError::Unreadable { path, source };
    }
    let why = format!(
        "{source}; the file name looks like the contents of a key and is not shown. Save the contents in a file and \
         name that file; clients also accept the contents in CAIRN_ACCESS_KEY"
    );
    SecretFileError::Unreadable { path: "the credentials".to_owned(), source: io::Error::new(source.kind(), why) }
}

/// Replaces the contents of a file atomically and durably. Keeps its owner and mode, and follows symbolic links.
pub(super) fn replace_secret(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let before = path.metadata()?;
    let mut temporary = NamedTempFile::new_in(parent_of(&path))?;
    fchown(temporary.as_file(), Some(before.uid()), Some(before.gid()))?;
    temporary.as_file().set_permissions(before.permissions())?;
    temporary.write_all(text.as_bytes())?;
    temporary.as_file().sync_all()?;
    temporary.persist(&path)?;
    sync_dir(parent_of(&path))
}

/// Durably creates a file that only its owner can read. Fails if the file exists.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(OWNER_ONLY_MODE).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    sync_dir(parent_of(path))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::{SecretFileError, read_secret, write_secret};

    #[test]
    fn world_readable_secret_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        write_secret(&path, "secret").unwrap();
        assert_eq!(read_secret(&path).unwrap(), "secret");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let error = read_secret(&path).unwrap_err();
        assert!(matches!(&error, SecretFileError::Exposed { .. }) && !error.to_string().contains("secret\""));
        assert!(write_secret(&path, "another").is_err(), "an existing file must not be overwritten");
        assert!(matches!(read_secret(&dir.path().join("none")), Err(SecretFileError::Unreadable { .. })));
    }
}
