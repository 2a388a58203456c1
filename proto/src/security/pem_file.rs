use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::storage::{parent_of, sync_dir};

/// More than any file of credentials has.
const LIMIT_BYTES: u64 = 1 << 20;
const OTHERS: u32 = 0o007;
const OWNER_ALONE: u32 = 0o600;

/// A file with a secret that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// It cannot be read.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// The file.
        path: String,
        /// What the system says.
        source: io::Error,
    },
    /// Every user of this machine can read it.
    #[error("{path} has a secret, and every user of this machine can read it: chmod o= {path}")]
    Exposed {
        /// The file.
        path: String,
    },
}

/// The text of a file that only its owner, and perhaps a group, may read.
pub(super) fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    let name = || path.display().to_string();
    let unreadable = |source| SecretFileError::Unreadable { path: name(), source };
    let file = File::open(path).map_err(unreadable)?;
    if file.metadata().map_err(unreadable)?.permissions().mode() & OTHERS != 0 {
        return Err(SecretFileError::Exposed { path: name() });
    }
    let mut text = String::new();
    file.take(LIMIT_BYTES).read_to_string(&mut text).map_err(unreadable)?;
    Ok(text)
}

/// Writes a new file that only its owner may read. When this returns, it is on stable storage under its name.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(OWNER_ALONE).open(path)?;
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
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        write_secret(&path, "secret").unwrap();
        assert_eq!(read_secret(&path).unwrap(), "secret");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let error = read_secret(&path).unwrap_err();
        assert!(matches!(&error, SecretFileError::Exposed { .. }) && !error.to_string().contains("secret\""));
        assert!(write_secret(&path, "another").is_err(), "nothing is written over");
        assert!(matches!(read_secret(&folder.path().join("none")), Err(SecretFileError::Unreadable { .. })));
    }
}
