//! Appends that race with other mounts, truncations and renames.

use std::ffi::OsStr;

use futures_util::poll;
use nix::errno::Errno;
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::kernel::{APPEND, CALLER, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::{AttributeChange, FileSystemOptions, FsError, OpenMode};

#[tokio::test]
async fn s67_appends_follow_a_version_that_replaced_the_file() {
    let here = Kernel::new();
    here.store.put("f", &pattern(ROW + 1, 1));
    let handle = here.open("f", APPEND).await.unwrap();
    here.write(handle, 0, b", more").await.unwrap();
    here.store.put("f", b"theirs");
    here.change("f", AttributeChange { mode: Some(0o600), ..AttributeChange::default() }).await.unwrap();
    here.close(handle).await.unwrap();
    assert_eq!(here.cat("f").await.unwrap(), b"theirs, more");
    assert_eq!(here.store.attributes("f").unwrap().mode, 0o600);
    assert_eq!(here.store.open_segments(), 0);
}

#[tokio::test]
async fn s67_session_with_any_other_write_is_not_reapplied() {
    let here = Kernel::new();
    here.store.put("f", b"old");
    let (appender, writer) = (here.open("f", APPEND).await.unwrap(), here.open("f", WRITE).await.unwrap());
    here.write(writer, 3, b"at the end").await.unwrap();
    here.write(appender, 0, b"more").await.unwrap();
    here.store.put("f", b"theirs");
    assert_eq!(here.flush(appender).await.unwrap_err().errno(), Errno::ESTALE);
    assert_eq!(here.committed_data("f").unwrap(), b"theirs");
}

#[tokio::test]
async fn s03_truncating_open_always_replaces_key() {
    let here = Kernel::new();
    let new = here.open("new", OpenMode { appends: true, ..TRUNCATE }).await.unwrap();
    here.store.put("new", b"theirs");
    here.write(new, 0, b"ours").await.unwrap();
    here.close(new).await.unwrap();
    assert_eq!(here.committed_data("new").unwrap(), b"ours");

    let logger = here.open("log", APPEND).await.unwrap();
    here.write(logger, 0, b"line").await.unwrap();
    here.flush(logger).await.unwrap();
    here.store.put("log", b"theirs");
    here.put("log", b"ours").await.unwrap();
    assert_eq!(here.committed_data("log").unwrap(), b"ours");

    here.put("log", b"").await.unwrap();
    here.store.put("log", b"theirs");
    here.put("log", b"over an empty file").await.unwrap();
    assert_eq!(here.committed_data("log").unwrap(), b"over an empty file");
}

#[tokio::test]
async fn s28_rename_waits_for_an_open_that_is_binding_its_session() {
    let here = Kernel::new();
    here.store.put("log", b"old");
    let inode = here.files.lookup(OsStr::new("log"), CALLER).await.unwrap().inode;
    let mut opening = Box::pin(here.files.open(inode, APPEND));
    assert!(poll!(opening.as_mut()).is_pending());
    let mut renaming = Box::pin(here.rename("log", "rotated"));
    assert!(poll!(renaming.as_mut()).is_pending());
    let handle = opening.await.unwrap().handle;
    renaming.await.unwrap();
    here.write(handle, 3, b", new").await.unwrap();
    here.close(handle).await.unwrap();
    assert_eq!(here.cat("rotated").await.unwrap(), b"old, new");
}

#[tokio::test]
async fn s28_rename_does_not_commit_pending_truncating_open() {
    let here = Kernel::new();
    here.store.put("log", b"old");
    let inode = here.files.lookup(OsStr::new("log"), CALLER).await.unwrap().inode;
    here.open("log", READ).await.unwrap();
    assert_eq!(here.files.open(inode, TRUNCATE).await, Err(FsError::LookAgain));
    here.rename("log", "rotated").await.unwrap();
    assert_eq!(here.cat("rotated").await.unwrap(), b"old");
}

#[tokio::test]
async fn s67_only_a_read_of_uncommitted_appends_commits_them() {
    let here = Kernel::new();
    here.store.put("log", b"old");
    let (appender, reader) = (here.open("log", APPEND).await.unwrap(), here.open("log", READ).await.unwrap());
    here.write(appender, 0, b", ours").await.unwrap();
    assert_eq!(here.files.read(reader, 0, 3).await.unwrap(), "old");
    assert_eq!(here.stat("log").await.unwrap().size_bytes, 9);
    assert_eq!(here.committed_data("log").unwrap(), b"old");

    let there = here.other_mount();
    let other = there.open("log", APPEND).await.unwrap();
    there.write(other, 0, b", theirs").await.unwrap();
    there.close(other).await.unwrap();
    assert_eq!(here.files.read(reader, 3, 99).await.unwrap(), ", theirs, ours");
    assert_eq!(here.committed_data("log").unwrap(), b"old, theirs, ours");
}

proptest! {
    /// Each step consists of a mount, a number of bytes to append, and whether to commit afterwards.
    #[test]
    fn s67_file_has_the_appends_of_both_mounts_in_commit_order(
        steps in proptest::collection::vec((0..2_usize, 1..3 * ROW, any::<bool>()), 1..12),
        has_memory_for_one_row in any::<bool>(),
    ) {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let store = Kernel::new().store;
            let row_memory_bytes = if has_memory_for_one_row { ROW } else { 1 << 20 };
            let options = FileSystemOptions { row_memory_bytes, ..FileSystemOptions::default() };
            let mounts = [(); 2].map(|()| Kernel::on(store.clone(), options.clone()));
            let handles = [mounts[0].open("f", APPEND).await.unwrap(), mounts[1].open("f", APPEND).await.unwrap()];
            let (mut committed, mut pending) = (Vec::new(), [Vec::new(), Vec::new()]);
            for (seed, (mount, length, commits)) in (0..).zip(steps) {
                let data = pattern(length, seed);
                mounts[mount].write(handles[mount], 0, &data).await.unwrap();
                pending[mount].extend(data);
                if commits {
                    mounts[mount].flush(handles[mount]).await.unwrap();
                    committed.append(&mut pending[mount]);
                }
            }
            for mount in 0..2 {
                mounts[mount].close(handles[mount]).await.unwrap();
                committed.append(&mut pending[mount]);
            }
            prop_assert!(mounts[0].committed_data("f").unwrap() == committed);
            prop_assert_eq!(store.open_segments(), 0);
            Ok(())
        })?;
    }
}
