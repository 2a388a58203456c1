//! Verifies a backup of the masters, as `cairn master verify` does.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

use cairn_master::backups::verify_backup;
use cairn_proto::storage::BackupReader;
use tokio_util::sync::CancellationToken;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let scratch = tempfile::tempdir().expect("the temporary directory is writable");
    let path = scratch.path().join("backup");
    std::fs::write(&path, input).expect("the temporary directory is writable");
    if let Ok(backup) = BackupReader::open(&path) {
        // Either result is right; only a panic is a finding.
        drop(verify_backup(backup, scratch.path(), &CancellationToken::new()));
        let entries = std::fs::read_dir(scratch.path()).expect("the temporary directory is readable");
        assert_eq!(entries.count(), 1, "verification leaves files behind");
    }
});
