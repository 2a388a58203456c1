//! Tests with two mounts of one store.

use std::ffi::OsStr;
use std::time::UNIX_EPOCH;

use nix::errno::Errno;

use super::kernel::{APPEND, CALLER, EXCLUSIVE, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::{AttributeChange, FsError, Inode};

/// The fake store holds no reservations, as if they were lost.
#[tokio::test]
async fn s02_only_one_exclusive_create_commits() {
    let here = Kernel::new();
    let there = here.other_mount();
    let (first, second) = (here.open("f", EXCLUSIVE).await.unwrap(), there.open("f", EXCLUSIVE).await.unwrap());
    assert_eq!(here.open("f", EXCLUSIVE).await, Err(FsError::Exists));
    here.write(first, 0, b"here").await.unwrap();
    there.write(second, 0, b"there").await.unwrap();
    here.close(first).await.unwrap();
    assert_eq!(there.close(second).await.unwrap_err().errno(), Errno::EEXIST);
    assert_eq!(here.committed_data("f").unwrap(), b"here");
    assert_eq!(there.cat("f").await.unwrap(), b"here");
    assert_eq!(there.open("f", EXCLUSIVE).await, Err(FsError::Exists));
}

#[tokio::test]
async fn s03_last_truncating_writer_wins() {
    let here = Kernel::new();
    let there = here.other_mount();
    let (first, second) = (here.open("f", TRUNCATE).await.unwrap(), there.open("f", TRUNCATE).await.unwrap());
    here.write(first, 0, b"here").await.unwrap();
    there.write(second, 0, b"there").await.unwrap();
    here.close(first).await.unwrap();
    there.close(second).await.unwrap();
    assert_eq!(here.cat("f").await.unwrap(), b"there");
}

#[tokio::test]
async fn s04_commit_fails_with_estale_if_file_was_replaced() {
    let here = Kernel::new();
    here.store.put("f", &pattern(ROW + 1, 1));
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"more").await.unwrap();
    here.store.put("f", b"theirs");
    assert_eq!(here.flush(handle).await.unwrap_err().errno(), Errno::ESTALE);
    assert_eq!(here.write(handle, 0, b"x").await.unwrap_err().errno(), Errno::ESTALE);
    here.files.release(handle).await.unwrap();
    assert_eq!(here.cat("f").await.unwrap(), b"theirs");
}

#[tokio::test]
async fn s18_second_commit_does_not_replace_other_mounts_file() {
    let here = Kernel::new();
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"one").await.unwrap();
    here.flush(handle).await.unwrap();
    here.store.put("f", b"theirs");
    here.write(handle, 3, b"two").await.unwrap();
    assert_eq!(here.flush(handle).await.unwrap_err().errno(), Errno::ESTALE);
    here.files.release(handle).await.unwrap();
    assert_eq!(here.committed_data("f").unwrap(), b"theirs");
}

#[tokio::test]
async fn s04_overwrite_does_not_recreate_deleted_file() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"more").await.unwrap();
    here.store.remove("f");
    assert_eq!(here.flush(handle).await.unwrap_err().errno(), Errno::ESTALE);
    here.files.release(handle).await.unwrap();
    assert_eq!(here.committed_data("f"), None);
}

#[tokio::test]
async fn s67_appends_to_a_deleted_file_continue_under_its_key() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let handle = here.open("f", APPEND).await.unwrap();
    here.write(handle, 0, b"more").await.unwrap();
    here.store.remove("f");
    here.close(handle).await.unwrap();
    assert_eq!(here.committed_data("f").unwrap(), b"more");
}

#[tokio::test]
async fn s88_commit_follows_a_rename_by_another_mount() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"new").await.unwrap();
    here.other_mount().rename("f", "g").await.unwrap();
    here.close(handle).await.unwrap();
    assert_eq!((here.store.keys(), here.committed_data("g").unwrap()), (vec!["g".to_owned()], b"new".to_vec()));
}

#[tokio::test]
async fn s09_an_open_file_keeps_its_bytes() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"old");
    let reader = there.open("f", READ).await.unwrap();
    here.put("f", b"newer").await.unwrap();
    assert_eq!(there.read(reader).await.unwrap(), b"old");
    here.unlink("f").await.unwrap();
    assert_eq!(there.read(reader).await.unwrap(), b"old");
    assert_eq!(there.cat("f").await, Err(FsError::NotFound));
    there.close(reader).await.unwrap();
}

#[tokio::test]
async fn open_of_replaced_file_triggers_new_lookup() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let known = here.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    here.store.remove("f");
    here.store.put("f", b"newer");
    assert_eq!(here.files.open(known.inode, READ).await, Err(FsError::LookAgain));
    assert_eq!(here.cat("f").await.unwrap(), b"newer");
    // After the repeated open, the name resolves to the committed file again.
    assert!(here.stat("f").await.unwrap().is_committed);
}

#[tokio::test]
async fn s39_inode_number_is_stable_until_file_is_replaced() {
    let here = Kernel::new();
    let there = here.other_mount();
    let handle = here.open("f", WRITE).await.unwrap();
    let new = here.stat("f").await.unwrap().inode;
    here.write(handle, 0, b"one").await.unwrap();
    here.close(handle).await.unwrap();
    here.put("f", b"two").await.unwrap();
    here.truncate("f", 1).await.unwrap();
    there.put("f", b"three").await.unwrap();
    let appender = there.open("f", APPEND).await.unwrap();
    there.write(appender, 0, b"four").await.unwrap();
    assert_eq!(there.stat("f").await.unwrap().inode, new, "while it is written");
    there.close(appender).await.unwrap();
    for mount in [&here, &there, &here.other_mount()] {
        let file = mount.stat("f").await.unwrap();
        assert_eq!((file.inode, file.shown_inode), (new, new));
    }
    here.put("g", b"other").await.unwrap();
    let other = here.stat("g").await.unwrap().inode;
    here.rename("g", "f").await.unwrap();
    assert_eq!(there.stat("f").await.unwrap().inode, other);
    here.unlink("f").await.unwrap();
    here.put("f", b"anew").await.unwrap();
    let anew = there.stat("f").await.unwrap().inode;
    assert!(anew != other && anew != new);
}

/// Looks up `f` and keeps the lookup count, as the kernel does while the file is open.
async fn known(mount: &Kernel) -> Inode {
    mount.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode
}

#[tokio::test]
async fn s09_reader_at_eof_sees_later_appends_on_both_mounts() {
    let here = Kernel::new();
    let there = here.other_mount();
    let bytes = pattern(ROW + 10, 1);
    here.store.put("f", &bytes);
    let mut tails = Vec::new();
    for mount in [&here, &there] {
        let inode = known(mount).await;
        tails.push((mount, inode, mount.open("f", READ).await.unwrap()));
    }
    for line in 1..4 {
        let appender = here.open("f", APPEND).await.unwrap();
        here.write(appender, 0, b"line").await.unwrap();
        let end = bytes.len() as u64;
        let written = [&bytes[..], &b"line".repeat(line)].concat();
        assert_eq!(
            here.read(tails[0].2).await.unwrap(),
            written,
            "appends are visible immediately on the writing mount"
        );
        here.close(appender).await.unwrap();
        for (mount, inode, tail) in &tails {
            let file = mount.files.attributes(*inode, CALLER).await.unwrap();
            assert_eq!(file.size_bytes, written.len() as u64);
            assert_eq!(mount.files.read(*tail, end, ROW).await.unwrap(), written[bytes.len()..]);
        }
    }
}

#[tokio::test]
async fn s09_new_version_gets_separate_inode_while_reader_is_pinned() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"old bytes");
    let (inode, reader) = (known(&there).await, there.open("f", READ).await.unwrap());
    here.put("f", b"new").await.unwrap();
    let beside = there.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    assert_ne!(beside.inode, inode);
    assert_eq!((beside.shown_inode, beside.size_bytes), (inode, 3));
    assert_eq!(there.files.attributes(inode, 0).await.unwrap().size_bytes, 9);
    there.put("f", b"newest").await.unwrap();
    assert_eq!(there.read(reader).await.unwrap(), b"old bytes");
    assert_eq!(there.cat("f").await.unwrap(), b"newest");
    for _ in 0..4 {
        assert_eq!(there.files.attributes(inode, CALLER).await.unwrap().size_bytes, 9);
    }
    assert_eq!(there.read(reader).await.unwrap(), b"old bytes", "fstat changes nothing");
}

#[tokio::test]
async fn setattr_preserves_changes_by_other_mount() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"old");
    let inode = here.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    there.change("f", AttributeChange { mode: Some(0o600), ..AttributeChange::default() }).await.unwrap();
    here.files.change(inode, AttributeChange { mtime: Some(UNIX_EPOCH), ..AttributeChange::default() }).await.unwrap();
    let attributes = here.store.attributes("f").unwrap();
    assert_eq!((attributes.mode, attributes.mtime_seconds), (0o600, 0));
}
