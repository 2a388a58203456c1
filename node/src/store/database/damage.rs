//! Classification of RocksDB's errors. The bindings expose the failed operation and its file only in the message.

use rocksdb::{Error, ErrorKind};

/// Returns true if stored data is corrupt, unreadable or missing, and false for other errors, such as a failed write.
pub(crate) fn is_damage(error: &Error) -> bool {
    error.kind() == ErrorKind::Corruption || (error.kind() == ErrorKind::IOError && is_failed_read(error.as_ref()))
}

fn is_failed_read(message: &str) -> bool {
    let reads = ["While pread", "While prefetching", "While reading file sequentially"];
    reads.iter().any(|read| message.contains(read))
        || (message.contains("While open a file for random read") && message.contains("No such file"))
}

/// Returns the number of the table that an error message or a path names.
pub(crate) fn table_number(text: &str) -> Option<u64> {
    text.rmatch_indices(".sst").find_map(|(end, _)| text[..end].rsplit('/').next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::{is_failed_read, table_number};

    #[test]
    fn failed_read_is_distinguished_from_failed_write() {
        let read = "IO error: While pread offset 7 len 9: /1.sst/db/./000012.sst: Input/output error";
        assert_eq!((is_failed_read(read), table_number(read)), (true, Some(12)));
        let write = "IO error: While fdatasync: /db/000013.log: Input/output error";
        assert_eq!((is_failed_read(write), table_number(write)), (false, None));
        assert!(!is_failed_read("IO error: While open a file for random read: /db/1.sst: Too many open files"));
    }
}
