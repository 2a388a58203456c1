//! Fuzz target for the verification of master backups (`cairn master verify`).

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

use cairn_master::store::BackupReader;
use cairn_master::verify_backup;
use tokio_util::sync::CancellationToken;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let scratch = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = scratch.path().join("backup");
    std::fs::write(&path, input).expect("cannot write the backup file");
    if let Ok(backup) = BackupReader::open(&path) {
        // Both success and failure are acceptable; only a panic is a bug.
        drop(verify_backup(backup, scratch.path(), &CancellationToken::new()));
        let entries = std::fs::read_dir(scratch.path()).expect("cannot list the temporary directory");
        assert_eq!(entries.count(), 1, "verification left temporary files behind");
    }
});
