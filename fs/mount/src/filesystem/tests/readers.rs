//! Tests of files that are written while a program reads them. The length and the data that the kernel gets must belong
//! to the same version, or it pads pages with zeros that were never written.

use std::ffi::OsStr;
use std::future::ready;
use std::sync::Arc;

use cairn_client::ClientError;
use futures_util::future::BoxFuture;
use futures_util::poll;
use nix::errno::Errno;
use tokio::sync::Semaphore;

use super::kernel::{APPEND, CALLER, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::{Call, FakeNameCache};
use crate::filesystem::{
    AttributeChange, FsError, Inode, Invalidation, Lock, LockFamily, LockKind, LockOwner, LockRange, OpenMode, Pages,
};

#[tokio::test]
async fn reader_sees_appends_while_session_ends() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    let reader = kernel.open("f", READ).await.unwrap();
    let writer = kernel.open("f", APPEND).await.unwrap();
    kernel.write(writer, 0, b", new").await.unwrap();
    kernel.store.pause_after(0);
    let files = kernel.files.clone();
    let drained = tokio::spawn(async move { files.drain(false).await });
    while kernel.store.paused_call().is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(kernel.store.paused_call(), Some(Call::WriteRow));
    let mut read = Box::pin(kernel.read(reader));
    assert!(poll!(read.as_mut()).is_pending());
    kernel.store.resume();
    assert_eq!(read.await.unwrap(), b"old, new");
    assert_eq!(drained.await.unwrap().committed, 1);
}

#[tokio::test]
async fn failed_write_reverts_to_committed_size() {
    for mode in [APPEND, TRUNCATE] {
        let kernel = Kernel::new();
        kernel.store.put("f", b"old");
        let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
        let reader = kernel.open("f", READ).await.unwrap();
        let writer = kernel.open("f", mode).await.unwrap();
        kernel.write(writer, 0, b", new").await.unwrap();
        kernel.store.fail_next(Call::Seal, ClientError::Refused { what: "seal", why: "a fault".to_owned() });
        kernel.flush(writer).await.unwrap_err();
        assert_eq!(kernel.files.attributes(inode, CALLER).await.unwrap().size_bytes, 3, "{mode:?}");
        assert_eq!(kernel.read(reader).await.unwrap(), b"old", "{mode:?}");
    }
}

#[tokio::test]
async fn open_is_repeated_after_race_with_writer() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.store.pause_after(0);
    let mut opening = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(opening.as_mut()).is_pending());
    kernel.store.resume();
    let writer = kernel.files.open(inode, WRITE).await.unwrap().handle;
    kernel.write(writer, 0, b"new").await.unwrap();
    assert_eq!(opening.await, Err(FsError::LookAgain));
    let reader = kernel.open("f", READ).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"new");
}

#[tokio::test]
async fn repeated_open_succeeds_despite_second_race_with_writer() {
    let kernel = Kernel::new();
    let other = OpenMode { caller: CALLER + 1, ..WRITE };
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.store.pause_after(0);
    let mut first = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(first.as_mut()).is_pending());
    kernel.store.resume();
    let writer = kernel.files.open(inode, other).await.unwrap().handle;
    kernel.write(writer, 0, &pattern(ROW, 1)).await.unwrap();
    assert_eq!(first.await, Err(FsError::LookAgain));
    kernel.close(writer).await.unwrap();

    kernel.store.pause_after(0);
    let mut retry = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(retry.as_mut()).is_pending());
    kernel.store.resume();
    let mut writing = Box::pin(kernel.files.open(inode, other));
    assert!(poll!(writing.as_mut()).is_pending());
    let reader = retry.await.unwrap().handle;
    kernel.write(writing.await.unwrap().handle, 0, &pattern(ROW, 2)).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), pattern(ROW, 2));
}

#[tokio::test]
async fn s09_s68_reader_keeps_its_version_when_an_appender_truncates_the_file() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old bytes");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    let reader = kernel.open("f", READ).await.unwrap();
    let writer = kernel.open("f", APPEND).await.unwrap();
    let emptied = AttributeChange { size_bytes: Some(0), handle: Some(writer), ..AttributeChange::default() };
    assert_eq!(
        kernel.files.change(inode, emptied).await.unwrap().size_bytes,
        9,
        "the kernel keeps the reader's length"
    );
    kernel.write(writer, 0, b"new").await.unwrap();
    assert_eq!(kernel.cat("f").await.unwrap(), b"new");
    assert_eq!(kernel.files.read(reader, 0, 9).await.unwrap(), "old bytes");
    let past_the_end = kernel.read(reader).await.unwrap_err();
    assert_eq!(past_the_end.errno(), Errno::ESTALE, "the kernel would pad it up to the appender's length");
    kernel.close(writer).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"old bytes");
}

/// A fake kernel that needs a permit for each page invalidation.
struct SlowKernel(Semaphore);

impl FakeNameCache for SlowKernel {
    fn forget_name(&self, _name: &str) {}

    fn forget(&self, _what: Invalidation) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn drop_pages(&self, _inode: Inode, _from: u64) -> BoxFuture<'_, ()> {
        Box::pin(async { self.0.acquire().await.unwrap().forget() })
    }
}

#[tokio::test]
async fn s09_concurrent_opens_wait_for_one_drop_of_the_old_pages() {
    let (kernel, slow) = (Kernel::new(), Arc::new(SlowKernel(Semaphore::new(0))));
    kernel.files.set_name_cache(slow.clone());
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.cat("f").await.unwrap();
    kernel.store.put("f", b"new");
    let mut opens = [(); 2].map(|()| Box::pin(kernel.files.open(inode, READ)));
    for open in &mut opens {
        assert!(poll!(open.as_mut()).is_pending());
    }
    slow.0.add_permits(1);
    for open in opens {
        assert_eq!(kernel.read(open.await.unwrap().handle).await.unwrap(), b"new");
    }
}

#[tokio::test]
async fn s09_open_of_a_version_that_is_shorter_is_repeated_after_a_lookup() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old bytes");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.store.put("f", b"new");
    assert_eq!(kernel.files.open(inode, READ).await, Err(FsError::LookAgain));
    let file = kernel.stat("f").await.unwrap();
    assert_eq!((file.inode, file.size_bytes), (inode, 3));
    let reader = kernel.files.open(inode, READ).await.unwrap().handle;
    kernel.put("f", b"newest").await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"new");
}

#[tokio::test]
async fn s09_open_between_close_and_release_is_pinned_to_the_closed_version() {
    let kernel = Kernel::new();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"closed").await.unwrap();
    kernel.flush(writer).await.unwrap();
    let reader = kernel.open("f", READ).await.unwrap();
    kernel.files.release(writer).await.unwrap();
    kernel.put("f", b"later").await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"closed");
}

#[tokio::test]
async fn s09_following_reader_ignores_remote_overwrite() {
    let kernel = Kernel::new();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"first").await.unwrap();
    let inode = kernel.stat("f").await.unwrap().inode;
    let reader = kernel.open("f", READ).await.unwrap();
    kernel.write(writer, 0, b"ours, whole").await.unwrap();
    kernel.close(writer).await.unwrap();
    kernel.store.put("f", b"theirs");
    assert_eq!(kernel.cat("f").await.unwrap(), b"theirs");
    assert_eq!(kernel.files.attributes(inode, CALLER).await.unwrap().size_bytes, 11);
    assert_eq!(kernel.read(reader).await.unwrap(), b"ours, whole");
}

/// Before Linux 6.6 no open prefers to bypass the page cache.
#[tokio::test]
async fn s09_writers_that_could_corrupt_cached_pages_bypass_them_on_every_kernel() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    for (mode, pages) in [(WRITE, Pages::Kept), (APPEND, Pages::Bypassed)] {
        let opened = kernel.files.open(inode, mode).await.unwrap();
        assert_eq!(opened.pages, pages);
        kernel.close(opened.handle).await.unwrap();
    }
    kernel.open("f", READ).await.unwrap();
    let through_descriptor = OpenMode { caller: CALLER + 1, ..WRITE };
    assert_eq!(kernel.files.open(inode, through_descriptor).await, Err(FsError::LookAgain));
    assert_eq!(kernel.files.open(inode, through_descriptor).await.unwrap().pages, Pages::Bypassed);
}

#[tokio::test]
async fn repeated_open_succeeds_although_the_name_is_renamed_over_twice() {
    let here = Kernel::new();
    let there = here.other_mount();
    here.store.put("f", b"first");
    let inode = here.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    there.put("new", b"second").await.unwrap();
    there.rename("new", "f").await.unwrap();
    assert_eq!(here.files.open(inode, READ).await, Err(FsError::LookAgain));
    here.store.put("new", b"third");
    here.rename("new", "f").await.unwrap();
    let inode = here.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    there.put("new", b"fourth").await.unwrap();
    there.rename("new", "f").await.unwrap();
    let reader = here.files.open(inode, READ).await.unwrap().handle;
    assert_eq!(here.read(reader).await.unwrap(), b"third");
}

#[tokio::test]
async fn s52_lock_of_a_reader_succeeds_when_a_writer_opens_the_file_meanwhile() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    let handle = kernel.open("f", READ).await.unwrap();
    let owner = LockOwner { family: LockFamily::Flock, id: 1 };
    let lock = Lock { owner, kind: LockKind::Shared, range: LockRange::WHOLE_FILE, pid: 1, handle };
    kernel.store.pause_after(0);
    let mut locking = Box::pin(kernel.files.acquire_lock(lock, false));
    assert!(poll!(locking.as_mut()).is_pending());
    kernel.store.resume();
    let writer = kernel.files.open(inode, WRITE).await.unwrap().handle;
    kernel.write(writer, 0, b"new").await.unwrap();
    locking.await.unwrap();
    assert_eq!(kernel.read(handle).await.unwrap(), b"new");
}
