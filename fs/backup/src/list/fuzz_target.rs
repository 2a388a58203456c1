//! Fuzz target for the backup list parser.

use super::format::Record;
use super::reader::ListReader;

/// Parses `input` as a backup list and processes each record as `verify` and `restore` do. The input also serves as the
/// contents of every file.
pub fn fuzz_backup_list(input: &[u8]) {
    let list = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    std::fs::write(list.path(), input).expect("the temporary directory is writable");
    for record in ListReader::open(list.path()).expect("the list exists").flatten() {
        match record {
            Record::File(file) | Record::Noncurrent(file) | Record::Unfinished(file) => {
                assert!(file.layout().is_ok(), "the reader returns only valid lines");
                drop((file.user_attributes(), file.etag()));
                file.fingerprint().check().add(input);
            }
            Record::Value(value) => drop(value.bytes()),
            Record::Unsaved(_) | Record::Bucket(_) | Record::DeleteMarker(_) => {}
        }
    }
}
