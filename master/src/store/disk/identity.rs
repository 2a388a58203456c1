use std::fs;
use std::io;
use std::path::Path;

use cairn_disk::replace_file;
use cairn_proto::ids::{ClusterId, MasterId};
use serde::{Deserialize, Serialize};

/// The newest supported directory format, in which the log is incomplete without its journal.
const FORMAT: u32 = 2;
const FILE: &str = "identity.toml";

/// The contents of `identity.toml`: which master and cluster own the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Raft id of the master.
    pub(crate) master: u64,
    /// Permanent UUID of this data directory.
    pub(crate) id: MasterId,
    /// The cluster id, once known.
    pub(crate) cluster: Option<ClusterId>,
}

/// Error reading or writing `identity.toml`.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file cannot be read or written.
    #[error("cannot read or write {FILE}: {0}")]
    File(#[from] io::Error),
    /// The file cannot be parsed.
    #[error("{FILE} is damaged: {why}")]
    Damaged {
        /// The parse error.
        why: String,
    },
    /// A newer version of Cairn wrote the directory.
    #[error("the directory has format {found}, but this version supports formats up to {FORMAT}: use a newer version")]
    NewerFormat {
        /// The directory's format.
        found: u32,
    },
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    master: u64,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
}

#[derive(Deserialize)]
struct StoredFormat {
    format: u32,
}

impl Identity {
    /// Generates an identity with a new UUID, without writing it.
    pub(crate) fn generate(master: u64) -> Self {
        Self { master, id: MasterId::generate(), cluster: None }
    }

    /// Reads the identity of a directory, if it has one.
    pub(crate) fn read(root: &Path) -> Result<Option<Self>, IdentityError> {
        let text = match fs::read_to_string(root.join(FILE)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let StoredFormat { format } = parse(&text)?;
        if format > FORMAT {
            return Err(IdentityError::NewerFormat { found: format });
        }
        let stored: IdentityFile = parse(&text)?;
        let cluster = stored.cluster.as_deref().map(str::parse).transpose().map_err(damaged)?;
        Ok(Some(Self { master: stored.master, id: stored.id.parse().map_err(damaged)?, cluster }))
    }

    /// Deletes the identity, if there is one. Not durable.
    pub(crate) fn delete(root: &Path) -> io::Result<()> {
        super::durable_files::remove_if_present(&root.join(FILE))
    }

    /// Durably raises the directory format to `FORMAT`, so that versions without journal support refuse to open it.
    pub(crate) fn raise_format(&self, root: &Path) -> Result<(), IdentityError> {
        let StoredFormat { format } = parse(&fs::read_to_string(root.join(FILE))?)?;
        if format < FORMAT { self.write(root) } else { Ok(()) }
    }

    /// Writes the identity durably.
    pub(crate) fn write(&self, root: &Path) -> Result<(), IdentityError> {
        let stored = IdentityFile {
            format: FORMAT,
            master: self.master,
            id: self.id.to_string(),
            cluster: self.cluster.map(|cluster| cluster.to_string()),
        };
        let text = toml::to_string(&stored).map_err(damaged)?;
        Ok(replace_file(&root.join(FILE), text.as_bytes())?)
    }
}

fn parse<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, IdentityError> {
    toml::from_str(text).map_err(damaged)
}

fn damaged(error: impl std::fmt::Display) -> IdentityError {
    IdentityError::Damaged { why: error.to_string() }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::ClusterId;

    use super::{FILE, Identity, IdentityError};

    #[test]
    fn identity_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Identity::read(dir.path()).unwrap().is_none());
        let mut identity = Identity::generate(3);
        identity.write(dir.path()).unwrap();
        assert_eq!(Identity::read(dir.path()).unwrap(), Some(identity));
        identity.cluster = Some(ClusterId::generate());
        identity.write(dir.path()).unwrap();
        assert_eq!(Identity::read(dir.path()).unwrap(), Some(identity));
    }

    #[test]
    fn format_can_be_raised_and_lowered() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let identity = Identity::generate(3);
        identity.write(dir.path()).unwrap();
        let current = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, current.replace("format = 2", "format = 1")).unwrap();
        for _ in 0..2 {
            assert_eq!(Identity::read(dir.path()).unwrap(), Some(identity));
            identity.raise_format(dir.path()).unwrap();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), current);
        }
    }

    #[test]
    fn damage_and_newer_formats_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "format = 3\nsomething = 'new'\n").unwrap();
        assert!(matches!(Identity::read(dir.path()), Err(IdentityError::NewerFormat { found: 3 })));
        for text in ["", "format = 1", "format = 2\nmaster = 1\nid = 'x'", "\u{0}"] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            assert!(matches!(Identity::read(dir.path()), Err(IdentityError::Damaged { .. })), "{text:?}");
        }
    }
}
