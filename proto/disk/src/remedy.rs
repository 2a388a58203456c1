//! The next step after a file operation that has failed for a reason other than damage.

const FREE_SPACE: &str = "free space on its disk or enlarge it, but delete no file of this directory";
const GRANT_ACCESS: &str = "let the daemon's user read and write the directory and its files";

/// Parts of error messages, each with its remedy. `RocksDB` preserves only the text of a system error.
const REMEDIES: [(&str, &str); 9] = [
    ("No space left", FREE_SPACE),
    ("Disk quota exceeded", "raise the disk quota of the daemon's user"),
    ("Permission denied", GRANT_ACCESS),
    ("Operation not permitted", GRANT_ACCESS),
    ("Read-only file system", "check the kernel's log for the cause, and mount the disk for writing"),
    ("Too many open files", "raise the limit of open files"),
    ("Cannot allocate memory", "free memory, or lower the setting `memory`"),
    ("While lock file", "stop the other process that uses the directory"),
    ("Column families not opened", "run the later release that has written the directory"),
];

/// Returns the next step if the error `message` has a cause that leaves the stored data intact.
#[must_use]
pub fn remedy(message: &str) -> Option<&'static str> {
    REMEDIES.into_iter().find_map(|(cause, remedy)| message.contains(cause).then_some(remedy))
}

#[test]
fn system_errors_have_remedies_and_damage_has_none() {
    use nix::errno::Errno;
    let of = |errno: Errno| remedy(&std::io::Error::from(errno).to_string());
    for errno in [Errno::ENOSPC, Errno::EDQUOT, Errno::EACCES, Errno::EROFS, Errno::EMFILE, Errno::ENOMEM] {
        assert!(of(errno).is_some(), "{errno}");
    }
    assert_eq!([of(Errno::EIO), of(Errno::ENOENT), remedy("Corruption: block checksum mismatch")], [None; 3]);
}
