use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::manifest_mark::{ManifestError, ManifestMark, file_error};

/// Durably truncates a torn, unsynced record that a power failure left at the end of the manifest.
///
/// After a power failure a file can have its new size but read as zeros at the end. `RocksDB` treats such a record as
/// corruption, although it ignores a truncated one. This function removes trailing zeros beyond the synced size, but
/// only if `is_readable`, which must read the whole manifest, then succeeds. Call it after
/// [`check_manifest`](super::check_manifest).
pub fn truncate_torn_record(dir: &Path, is_readable: impl Fn() -> bool) -> Result<(), ManifestError> {
    if is_readable() {
        return Ok(());
    }
    let synced = ManifestMark::load(dir)?;
    let Some(found) = ManifestMark::current(dir).map_err(file_error(dir))? else { return Ok(()) };
    let least_bytes = synced.map_or(0, |synced| found.synced_bytes_since(synced));
    let cut = || -> io::Result<()> {
        let path = found.path(dir);
        let bytes = fs::read(&path)?;
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1).max(least_bytes);
        if end >= bytes.len() as u64 {
            return Ok(());
        }
        let manifest = File::options().write(true).open(&path)?;
        manifest.set_len(end)?;
        if !is_readable() {
            // The manifest has other damage. Restore its length so that it can be repaired by hand.
            manifest.set_len(bytes.len() as u64)?;
        }
        manifest.sync_all()
    };
    cut().map_err(file_error(dir))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::truncate_torn_record;

    const MANIFEST: &str = "MANIFEST-000007";

    fn manifest(dir: &Path, bytes: &[u8]) {
        fs::write(dir.join(MANIFEST), bytes).unwrap();
        fs::write(dir.join("CURRENT"), format!("{MANIFEST}\n")).unwrap();
    }

    /// Runs the truncation as if only the contents `readable` were valid, and returns the resulting manifest.
    fn after_truncation(dir: &Path, readable: &[u8]) -> Vec<u8> {
        let read = || fs::read(dir.join(MANIFEST)).unwrap();
        truncate_torn_record(dir, || read() == readable).unwrap();
        read()
    }

    #[test]
    fn trailing_zeros_are_removed_if_rest_is_readable() {
        let dir = tempfile::tempdir().unwrap();
        manifest(dir.path(), b"whole to\0\0\0\0");
        assert_eq!(after_truncation(dir.path(), b"whole to"), b"whole to");
        manifest(dir.path(), b"whole\0\0");
        assert_eq!(after_truncation(dir.path(), b"whole\0\0"), b"whole\0\0");
    }

    #[test]
    fn manifest_with_other_damage_is_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        manifest(dir.path(), b"damaged\0\0");
        assert_eq!(after_truncation(dir.path(), b"whole"), b"damaged\0\0");
    }

    #[test]
    fn synced_zeros_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        manifest(dir.path(), b"whole\0\0torn\0\0\0");
        for (number, synced_bytes, kept) in [(7, 13, 13), (7, 3, 11), (6, 13, 11)] {
            manifest(dir.path(), b"whole\0\0torn\0\0\0");
            fs::write(dir.path().join("manifest.synced"), format!("MANIFEST-{number:06} {synced_bytes}\n")).unwrap();
            assert_eq!(
                after_truncation(dir.path(), &b"whole\0\0torn\0\0\0"[..kept]).len(),
                kept,
                "{number} {synced_bytes}"
            );
        }
    }
}
