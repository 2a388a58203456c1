//! The fuzz target of a backup's list.

use super::list_format::Record;
use super::list_reader::ListReader;

/// Reads `input` as a list and uses each record as `verify` and `restore` do, with the input as every file's copy.
pub fn fuzz_backup_list(input: &[u8]) {
    let list = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    std::fs::write(list.path(), input).expect("the temporary directory is writable");
    for record in ListReader::open(list.path()).expect("the list exists").flatten() {
        match record {
            Record::File(file) => {
                assert!(file.layout().is_ok(), "the reader returns only valid lines");
                drop(file.fingerprint().check_copy(list.path(), |_| ()));
            }
            Record::Value(value) => drop(value.bytes()),
            Record::Unsaved(_) => {}
        }
    }
}
