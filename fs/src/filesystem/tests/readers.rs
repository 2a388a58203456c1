//! What the kernel is told of a file that is written while a program has it open to read: its length and its bytes belong
//! together, or pages end in zeros that nobody wrote.

use std::ffi::OsStr;

use futures_util::poll;

use super::kernel::{APPEND, CALLER, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::client::ClientError;
use crate::filesystem::fake_store::Call;
use crate::filesystem::{AttributeChange, FsError, OpenMode};

#[tokio::test]
async fn a_reader_gets_what_was_added_while_its_writer_is_just_ending() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    kernel.files.look_up(OsStr::new("f"), CALLER).await.unwrap();
    let reader = kernel.open("f", READ).await.unwrap();
    let writer = kernel.open("f", APPEND).await.unwrap();
    kernel.write(writer, 0, b", new").await.unwrap();
    kernel.store.halt_after(0);
    let files = kernel.files.clone();
    let drained = tokio::spawn(async move { files.drain().await });
    while kernel.store.halted_call().is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(kernel.store.halted_call(), Some(Call::WriteRow));
    let mut read = Box::pin(kernel.read(reader));
    assert!(poll!(read.as_mut()).is_pending());
    kernel.store.go_on();
    assert_eq!(read.await.unwrap(), b"old, new");
    assert_eq!(drained.await.unwrap().committed, 1);
}

#[tokio::test]
async fn a_file_has_the_length_that_is_stored_once_writing_it_has_failed() {
    for mode in [APPEND, TRUNCATE] {
        let kernel = Kernel::new();
        kernel.store.put("f", b"old");
        let inode = kernel.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode;
        let reader = kernel.open("f", READ).await.unwrap();
        let writer = kernel.open("f", mode).await.unwrap();
        kernel.write(writer, 0, b", new").await.unwrap();
        kernel.store.fail_next(Call::Seal, ClientError::NoSpace { why: "node-1 is full".to_owned() });
        kernel.flush(writer).await.unwrap_err();
        assert_eq!(kernel.files.attributes(inode, CALLER).await.unwrap().size_bytes, 3, "{mode:?}");
        assert_eq!(kernel.read(reader).await.unwrap(), b"old", "{mode:?}");
    }
}

#[tokio::test]
async fn an_opening_that_a_writer_overtakes_is_made_again() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.store.halt_after(0);
    let mut opening = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(opening.as_mut()).is_pending());
    kernel.store.go_on();
    let writer = kernel.files.open(inode, WRITE).await.unwrap().handle;
    kernel.write(writer, 0, b"new").await.unwrap();
    assert_eq!(opening.await, Err(FsError::LookAgain));
    let reader = kernel.open("f", READ).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"new");
}

#[tokio::test]
async fn an_opening_that_writers_overtake_twice_succeeds_at_the_kernels_only_retry() {
    let kernel = Kernel::new();
    let other = OpenMode { caller: CALLER + 1, ..WRITE };
    kernel.store.put("f", b"old");
    let inode = kernel.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.store.halt_after(0);
    let mut first = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(first.as_mut()).is_pending());
    kernel.store.go_on();
    let writer = kernel.files.open(inode, other).await.unwrap().handle;
    kernel.write(writer, 0, &pattern(ROW, 1)).await.unwrap();
    assert_eq!(first.await, Err(FsError::LookAgain));
    kernel.close(writer).await.unwrap();

    kernel.store.halt_after(0);
    let mut retry = Box::pin(kernel.files.open(inode, READ));
    assert!(poll!(retry.as_mut()).is_pending());
    kernel.store.go_on();
    let mut writing = Box::pin(kernel.files.open(inode, other));
    assert!(poll!(writing.as_mut()).is_pending());
    let reader = retry.await.unwrap().handle;
    kernel.write(writing.await.unwrap().handle, 0, &pattern(ROW, 2)).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), pattern(ROW, 2));
}

#[tokio::test]
async fn readers_follow_a_file_that_is_emptied_through_an_open_descriptor() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old bytes");
    let inode = kernel.files.look_up(OsStr::new("f"), CALLER).await.unwrap().inode;
    let reader = kernel.open("f", READ).await.unwrap();
    let writer = kernel.open("f", APPEND).await.unwrap();
    let emptied = AttributeChange { size_bytes: Some(0), ..AttributeChange::default() };
    kernel.files.change(inode, emptied).await.unwrap();
    kernel.write(writer, 0, b"new").await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"new");
}
