//! The file of `--encryption-key`.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use cairn_proto::security::key_file::{FORMAT, MAX_FILE_BYTES, parse};

use crate::device::device_of;
use crate::failure::ServerFailure;

/// The keys of a host's disks.
#[derive(Clone)]
pub(crate) struct KeyFile {
    pub(crate) path: PathBuf,
    /// The device that stores the file.
    pub(super) device: PathBuf,
    pub(crate) contents: Vec<u8>,
    /// The first key encrypts new disks. The others only unlock disks.
    pub(super) keys: Vec<Vec<u8>>,
}

impl KeyFile {
    pub(crate) fn read(path: &Path) -> Result<Self, ServerFailure> {
        let (mut contents, name) = (Vec::new(), path.display());
        let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut contents));
        // This is not a usage error, so that systemd retries until the file appears.
        let device = read.and_then(|_| device_of(path)).map_err(|error| {
            // A path that names no file may be the key itself.
            let name = if path.exists() { name.to_string() } else { "that encryption_key names".to_owned() };
            ServerFailure::Disk(format!(
                "cannot read the encryption key {name}: {error}; give the path of a file with the key, and let the \
                 server's user read it"
            ))
        })?;
        if contents.is_empty() {
            // The program that provides the key may not have written it yet.
            return Err(ServerFailure::Disk(format!("the encryption key {name} is empty; provide the key")));
        }
        let keys = parse(&contents).ok_or_else(|| {
            ServerFailure::Settings(format!(
                "{name} is not an encryption key: it needs {FORMAT}; restore the file. Only if no disk is encrypted \
                 yet, create a key with: openssl rand -hex 64"
            ))
        })?;
        Ok(Self { path: path.to_owned(), device, contents, keys })
    }

    /// Returns the file as it will be once it is copied to `path` on `device`.
    pub(crate) fn stored_at(self, path: &Path, device: PathBuf) -> Self {
        Self { path: path.to_owned(), device, ..self }
    }

    /// Returns whether this file has every key of `other`.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.keys.iter().all(|key| self.keys.contains(key))
    }
}

/// Omits the keys.
impl fmt::Debug for KeyFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyFile").field("path", &self.path).finish_non_exhaustive()
    }
}
