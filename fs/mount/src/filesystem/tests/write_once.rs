//! Tests on a write-once store.

use nix::errno::Errno;

use super::kernel::{APPEND, Kernel, READ, TRUNCATE, WRITE};

fn write_once() -> Kernel {
    let here = Kernel::new();
    here.store.put("f", b"old");
    here.store.write_once();
    here
}

#[tokio::test]
async fn s48_existing_file_cannot_be_opened_for_writing() {
    let here = write_once();
    for mode in [WRITE, APPEND, TRUNCATE] {
        assert_eq!(here.open("f", mode).await.unwrap_err().errno(), Errno::EEXIST, "{mode:?}");
    }
    for size_bytes in [0, 1, 100] {
        assert_eq!(here.truncate("f", size_bytes).await.unwrap_err().errno(), Errno::EEXIST, "{size_bytes}");
    }
    assert_eq!(here.cat("f").await.unwrap(), b"old");
    assert_eq!(here.store.open_segments(), 0, "no transaction must stay open");
}

#[tokio::test]
async fn s48_new_file_commits_on_each_flush_but_cannot_be_reopened() {
    let here = write_once();
    let handle = here.open("g", WRITE).await.unwrap();
    here.write(handle, 0, b"one").await.unwrap();
    here.flush(handle).await.unwrap();
    assert_eq!(here.open("g", APPEND).await.unwrap_err().errno(), Errno::EEXIST, "the file is already committed");
    here.write(handle, 3, b"two").await.unwrap();
    here.close(handle).await.unwrap();
    assert_eq!(here.committed_data("g").unwrap(), b"onetwo");
    assert_eq!(here.open("g", WRITE).await.unwrap_err().errno(), Errno::EEXIST);
    assert_eq!(here.cat("g").await.unwrap(), b"onetwo");
}

#[tokio::test]
async fn s48_second_creator_gets_eexist() {
    let here = write_once();
    let there = here.other_mount();
    let (first, second) = (here.open("g", WRITE).await.unwrap(), there.open("g", WRITE).await.unwrap());
    here.write(first, 0, b"here").await.unwrap();
    there.write(second, 0, b"there").await.unwrap();
    here.close(first).await.unwrap();
    assert_eq!(there.close(second).await.unwrap_err().errno(), Errno::EEXIST);
    assert_eq!(there.cat("g").await.unwrap(), b"here");
}

#[tokio::test]
async fn s48_rename_cannot_replace_file() {
    let here = write_once();
    here.put("g", b"new").await.unwrap();
    assert_eq!(here.rename("g", "f").await.unwrap_err().errno(), Errno::EEXIST);
    let handle = here.open("h", WRITE).await.unwrap();
    here.write(handle, 0, b"being written").await.unwrap();
    assert_eq!(here.rename("h", "f").await.unwrap_err().errno(), Errno::EEXIST, "the source is being written");
    here.rename("h", "i").await.unwrap();
    here.close(handle).await.unwrap();
    here.rename("f", "f").await.unwrap();
    assert_eq!(
        (here.cat("f").await.unwrap(), here.cat("i").await.unwrap()),
        (b"old".to_vec(), b"being written".to_vec())
    );
}

#[tokio::test]
async fn s48_deleted_name_can_be_reused() {
    let here = write_once();
    let reader = here.open("f", READ).await.unwrap();
    here.unlink("f").await.unwrap();
    here.put("f", b"new").await.unwrap();
    assert_eq!(here.cat("f").await.unwrap(), b"new");
    assert_eq!(here.read(reader).await.unwrap(), b"old");
}
