use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::{replace_file, sync_dir};

/// The file in which `RocksDB` records the name of its current manifest.
const CURRENT_FILE: &str = "CURRENT";
const MANIFEST_PREFIX: &str = "MANIFEST-";
/// The file that stores the [`ManifestMark`]. `RocksDB` ignores this name.
const MARK_FILE: &str = "manifest.synced";

/// The number and size of a `RocksDB` manifest at one point in time.
///
/// `RocksDB` only appends to a manifest, and switches to a higher-numbered one only when that is complete and synced. A
/// later mark therefore has a higher number, or the same number and at least the same size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ManifestMark {
    number: u64,
    size_bytes: u64,
}

/// Error returned when a database is unsafe to open. The database was not modified.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The manifest is truncated. `RocksDB` would open it and delete the files that only the lost part references.
    #[error(
        "{} is truncated: it has {found_bytes} bytes, but {synced_bytes} had been synced; nothing was changed \
         or removed",
        path.display()
    )]
    Cut {
        /// Path of the manifest.
        path: PathBuf,
        /// Current size of the manifest.
        found_bytes: u64,
        /// Size of the manifest that is known to have been synced.
        synced_bytes: u64,
    },
    /// The database refers to a manifest that it had already replaced.
    #[error(
        "{} ({found_bytes} bytes) is outdated: the database had already replaced it with {synced} \
         ({synced_bytes} bytes); nothing was changed or removed",
        path.display()
    )]
    Older {
        /// Path of the manifest that the database refers to.
        path: PathBuf,
        /// Size of that manifest.
        found_bytes: u64,
        /// Name of the newer manifest.
        synced: String,
        /// Size of the newer manifest that is known to have been synced.
        synced_bytes: u64,
    },
    /// The mark file cannot be parsed.
    #[error("{} is damaged, so the database's manifest cannot be verified; nothing was changed", path.display())]
    Damaged {
        /// Path of the mark file.
        path: PathBuf,
    },
    /// A file cannot be read or written.
    #[error("cannot access {}: {source}", path.display())]
    File {
        /// Path of the file or of the database directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Checks that the manifest of the database in `dir` is at least as recent as its mark. A database without a mark
/// passes. Call this before opening the database, because `RocksDB` deletes files that a truncated manifest omits.
pub fn check_manifest(dir: &Path) -> Result<(), ManifestError> {
    // Read the mark first: if the database is in use, its manifest can only grow afterwards.
    let Some(synced) = ManifestMark::load(dir)? else { return Ok(()) };
    match ManifestMark::current(dir).map_err(file_error(dir))? {
        Some(found) => synced.check_not_older(found, dir),
        // RocksDB itself refuses to open a database without a manifest.
        None => Ok(()),
    }
}

/// Durably removes the mark of a deleted database. Call this before creating a new database in `dir`.
pub fn remove_manifest_mark(dir: &Path) -> Result<(), ManifestError> {
    match fs::remove_file(dir.join(MARK_FILE)) {
        Ok(()) => sync_dir(dir),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
    .map_err(file_error(dir))
}

impl ManifestMark {
    /// Returns the current manifest's number and size, or `None` if there is no manifest.
    pub(super) fn current(dir: &Path) -> io::Result<Option<Self>> {
        let Some(number) = current_number(dir)? else { return Ok(None) };
        let metadata = none_if_not_found(fs::metadata(dir.join(manifest_name(number))))?;
        Ok(metadata.map(|metadata| Self { number, size_bytes: metadata.len() }))
    }

    /// Syncs the current manifest and returns its durable size. Returns `None` if there is no manifest or it is just
    /// being replaced.
    pub(super) fn sync_current(dir: &Path) -> io::Result<Option<Self>> {
        let Some(number) = current_number(dir)? else { return Ok(None) };
        let Some(file) = none_if_not_found(File::open(dir.join(manifest_name(number))))? else { return Ok(None) };
        // Read the size before syncing, because RocksDB may append unsynced data at any time.
        let size_bytes = file.metadata()?.len();
        file.sync_all()?;
        // RocksDB may not have synced the directory entry of CURRENT yet.
        sync_dir(dir)?;
        Ok(Some(Self { number, size_bytes }))
    }

    /// Returns the path of the manifest.
    pub(super) fn path(self, dir: &Path) -> PathBuf {
        dir.join(manifest_name(self.number))
    }

    /// Returns how many bytes of this manifest the mark `synced` shows to be durable.
    pub(super) fn synced_bytes_since(self, synced: Self) -> u64 {
        if self.number == synced.number { synced.size_bytes } else { 0 }
    }

    /// Reads the mark file in `dir`, if it exists.
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, ManifestError> {
        let text = none_if_not_found(fs::read(dir.join(MARK_FILE))).map_err(file_error(dir))?;
        let damaged = || ManifestError::Damaged { path: dir.join(MARK_FILE) };
        text.map(|text| Self::decode(&text).ok_or_else(damaged)).transpose()
    }

    /// Durably writes the mark file in `dir`.
    pub(super) fn store(self, dir: &Path) -> io::Result<()> {
        replace_file(&dir.join(MARK_FILE), self.encode().as_bytes())
    }

    /// Fails if the manifest `found` is older or shorter than this mark.
    fn check_not_older(self, found: Self, dir: &Path) -> Result<(), ManifestError> {
        let path = dir.join(manifest_name(found.number));
        let (found_bytes, synced_bytes) = (found.size_bytes, self.size_bytes);
        if found.number < self.number {
            return Err(ManifestError::Older { path, found_bytes, synced: manifest_name(self.number), synced_bytes });
        }
        if found.number == self.number && found_bytes < synced_bytes {
            return Err(ManifestError::Cut { path, found_bytes, synced_bytes });
        }
        Ok(())
    }

    /// Encodes the mark as one line of text. The final newline reveals a truncated file.
    fn encode(self) -> String {
        format!("{} {}\n", manifest_name(self.number), self.size_bytes)
    }

    fn decode(text: &[u8]) -> Option<Self> {
        let line = str::from_utf8(text).ok()?.strip_suffix('\n')?;
        let (name, size) = line.split_once(' ')?;
        Some(Self { number: number_of(name)?, size_bytes: size.parse().ok()? })
    }
}

fn current_number(dir: &Path) -> io::Result<Option<u64>> {
    let current = none_if_not_found(fs::read(dir.join(CURRENT_FILE)))?;
    Ok(current.and_then(|text| number_of(str::from_utf8(&text).ok()?.strip_suffix('\n')?)))
}

fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix(MANIFEST_PREFIX)?.parse().ok()
}

fn manifest_name(number: u64) -> String {
    format!("{MANIFEST_PREFIX}{number:06}")
}

fn none_if_not_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn file_error(dir: &Path) -> impl FnOnce(io::Error) -> ManifestError {
    let path = dir.to_owned();
    move |source| ManifestError::File { path, source }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{
        CURRENT_FILE, MARK_FILE, ManifestError, ManifestMark, check_manifest, manifest_name, remove_manifest_mark,
    };

    /// Creates a fake database with only a manifest and a CURRENT file.
    fn database(dir: &Path, number: u64, size_bytes: usize) {
        fs::write(dir.join(manifest_name(number)), vec![7; size_bytes]).unwrap();
        fs::write(dir.join(CURRENT_FILE), format!("{}\n", manifest_name(number))).unwrap();
    }

    fn mark(dir: &Path) {
        ManifestMark::sync_current(dir).unwrap().expect("there is a manifest").store(dir).unwrap();
    }

    #[test]
    fn mark_round_trips_and_truncation_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let written = ManifestMark { number: 1_234_567, size_bytes: 890 };
        written.store(dir.path()).unwrap();
        assert_eq!(ManifestMark::load(dir.path()).unwrap(), Some(written));
        let whole = fs::read(dir.path().join(MARK_FILE)).unwrap();
        for length in 0..whole.len() {
            fs::write(dir.path().join(MARK_FILE), &whole[..length]).unwrap();
            assert!(matches!(check_manifest(dir.path()), Err(ManifestError::Damaged { .. })), "{length}");
        }
    }

    #[test]
    fn check_rejects_only_shorter_manifest() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path(), 7, 100);
        check_manifest(dir.path()).unwrap();
        mark(dir.path());
        for size_bytes in [100, 101, 5_000] {
            database(dir.path(), 7, size_bytes);
            check_manifest(dir.path()).unwrap();
        }
        for size_bytes in [0, 50, 99] {
            database(dir.path(), 7, size_bytes);
            let error = check_manifest(dir.path()).unwrap_err().to_string();
            assert!(error.contains("MANIFEST-000007") && error.contains("100"), "{error}");
            assert!(error.contains(&format!("{size_bytes} bytes")), "{error}");
        }
    }

    #[test]
    fn check_accepts_newer_manifest_and_rejects_older() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path(), 7, 100);
        mark(dir.path());
        database(dir.path(), 8, 3);
        check_manifest(dir.path()).unwrap();
        database(dir.path(), 6, 1_000);
        let error = check_manifest(dir.path()).unwrap_err().to_string();
        assert!(error.contains("MANIFEST-000006") && error.contains("MANIFEST-000007"), "{error}");
    }

    #[test]
    fn manifest_check_leaves_missing_manifest_or_bad_current_to_rocksdb() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path(), 7, 100);
        mark(dir.path());
        fs::remove_file(dir.path().join(manifest_name(7))).unwrap();
        check_manifest(dir.path()).unwrap();
        fs::write(dir.path().join(CURRENT_FILE), "MANI").unwrap();
        check_manifest(dir.path()).unwrap();
    }

    #[test]
    fn removed_mark_does_not_affect_new_database() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path(), 7, 100);
        mark(dir.path());
        remove_manifest_mark(dir.path()).unwrap();
        remove_manifest_mark(dir.path()).unwrap();
        database(dir.path(), 1, 10);
        check_manifest(dir.path()).unwrap();
    }
}
