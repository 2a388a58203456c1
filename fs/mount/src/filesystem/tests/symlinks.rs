//! Symbolic links that another mount changes before the watch reports it.

use std::ffi::OsStr;

use super::kernel::Kernel;
use crate::filesystem::{FsError, Inode};

/// A thread whose system call the mount cannot see.
const UNTRACEABLE: u32 = 0;

async fn switch(mount: &Kernel, target: &str, owner: u32) {
    mount.files.make_symlink((Inode::ROOT, OsStr::new("next")), target.as_bytes(), (owner, 0)).await.unwrap();
    mount.rename("next", "current").await.unwrap();
}

#[tokio::test]
async fn s74_walk_follows_only_a_successor_with_the_same_owner() {
    let here = Kernel::new();
    let there = here.other_mount();
    switch(&there, "first", 7).await;
    let link = here.files.lookup(OsStr::new("current"), UNTRACEABLE).await.unwrap().inode;
    let follow = || here.files.read_symlink(link, UNTRACEABLE);
    assert_eq!(follow().await.unwrap(), "first");
    switch(&there, "second", 7).await;
    assert_eq!(follow().await.unwrap(), "second");
    switch(&there, "of another user", 8).await;
    assert_eq!(follow().await, Err(FsError::LookAgain));
    assert_eq!(follow().await.unwrap(), "first", "the kernel had no name to look up");
    there.unlink("current").await.unwrap();
    assert_eq!(follow().await, Err(FsError::LookAgain));
}
