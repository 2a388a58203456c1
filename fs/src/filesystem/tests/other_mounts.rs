//! Two mounts of one store.

use std::ffi::OsStr;
use std::time::UNIX_EPOCH;

use nix::errno::Errno;

use super::kernel::{APPEND, CALLER, EXCLUSIVE, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::{AttributeChange, FsError, Inode};

#[tokio::test]
async fn s02_of_two_exclusive_creators_one_wins() {
    let here = Kernel::new();
    let there = here.other_mount();
    let (first, second) = (here.open("f", EXCLUSIVE).await.unwrap(), there.open("f", EXCLUSIVE).await.unwrap());
    assert_eq!(here.open("f", EXCLUSIVE).await, Err(FsError::Exists));
    here.write(first, 0, b"here").await.unwrap();
    there.write(second, 0, b"there").await.unwrap();
    here.close(first).await.unwrap();
    assert_eq!(there.close(second).await.unwrap_err().errno(), Errno::EEXIST);
    assert_eq!(here.elsewhere("f").unwrap(), b"here");
    assert_eq!(there.cat("f").await.unwrap(), b"here");
    assert_eq!(there.open("f", EXCLUSIVE).await, Err(FsError::Exists));
}

#[tokio::test]
async fn s03_of_two_who_replace_the_last_wins() {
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
async fn s04_writing_to_a_file_replaced_meanwhile_is_stale() {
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
async fn s18_a_second_commit_never_replaces_a_stranger() {
    let here = Kernel::new();
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"one").await.unwrap();
    here.flush(handle).await.unwrap();
    here.store.put("f", b"theirs");
    here.write(handle, 3, b"two").await.unwrap();
    assert_eq!(here.flush(handle).await.unwrap_err().errno(), Errno::ESTALE);
    here.files.release(handle).await.unwrap();
    assert_eq!(here.elsewhere("f").unwrap(), b"theirs");
}

#[tokio::test]
async fn s04_a_file_deleted_meanwhile_is_not_created_again_by_an_append() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let handle = here.open("f", APPEND).await.unwrap();
    here.write(handle, 0, b"more").await.unwrap();
    here.store.remove("f");
    assert_eq!(here.flush(handle).await.unwrap_err().errno(), Errno::ESTALE);
    here.files.release(handle).await.unwrap();
    assert_eq!(here.elsewhere("f"), None);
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
async fn a_name_that_leads_elsewhere_by_now_is_looked_up_again() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let known = here.files.look_up(OsStr::new("f"), CALLER).await.unwrap();
    here.store.remove("f");
    here.store.put("f", b"newer");
    assert_eq!(here.files.open(known.inode, READ).await, Err(FsError::LookAgain));
    assert_eq!(here.cat("f").await.unwrap(), b"newer");
    // Once the caller has come back, the name leads to the committed file again.
    assert!(here.stat("f").await.unwrap().is_committed);
}

#[tokio::test]
async fn s39_a_file_keeps_its_inode_until_another_takes_its_name() {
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

/// A mount on which somebody has looked `f` up, as the kernel does for as long as the file is open.
async fn known(mount: &Kernel) -> Inode {
    mount.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode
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
        assert_eq!(here.read(tails[0].2).await.unwrap(), written, "at once where it is written");
        here.close(appender).await.unwrap();
        for (mount, inode, tail) in &tails {
            let file = mount.files.attributes(*inode, CALLER).await.unwrap();
            assert_eq!(file.size_bytes, written.len() as u64);
            assert_eq!(mount.files.read(*tail, end, ROW).await.unwrap(), written[bytes.len()..]);
        }
    }
}

#[tokio::test]
async fn s09_bytes_that_somebody_reads_are_shown_beside_new_ones() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"old bytes");
    let (inode, reader) = (known(&there).await, there.open("f", READ).await.unwrap());
    here.put("f", b"new").await.unwrap();
    let beside = there.files.look_up(OsStr::new("f"), CALLER).await.unwrap();
    assert_ne!(beside.inode, inode);
    assert_eq!((beside.shown_inode, beside.size_bytes), (inode, 3));
    assert_eq!(there.files.attributes(inode, 7).await.unwrap().size_bytes, 9);
    there.put("f", b"newest").await.unwrap();
    assert_eq!(there.read(reader).await.unwrap(), b"old bytes");
    assert_eq!(there.cat("f").await.unwrap(), b"newest");
    for _ in 0..4 {
        assert_eq!(there.files.attributes(inode, CALLER).await.unwrap().size_bytes, 9);
    }
    assert_eq!(there.read(reader).await.unwrap(), b"old bytes", "fstat changes nothing");
}

#[tokio::test]
async fn a_changed_attribute_leaves_those_that_another_mount_changed() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"old");
    let inode = here.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode;
    there.change("f", AttributeChange { mode: Some(0o600), ..AttributeChange::default() }).await.unwrap();
    here.files.change(inode, AttributeChange { mtime: Some(UNIX_EPOCH), ..AttributeChange::default() }).await.unwrap();
    let attributes = here.store.attributes("f").unwrap();
    assert_eq!((attributes.mode, attributes.mtime_seconds), (0o600, 0));
}
