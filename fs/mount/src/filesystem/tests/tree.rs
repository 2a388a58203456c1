//! Tests of a mount with directories.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::time::{Duration, UNIX_EPOCH};

use cairn_client::{ClientError, DirectoryChange, WatchEvent};
use cairn_proto::records::{Key, KeyChange, KeyEvent};
use nix::errno::Errno;
use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

use super::kernel::{EXCLUSIVE, Kernel, WRITE};
use super::tree_kernel::TreeKernel;
use crate::filesystem::testing::Call;
use crate::filesystem::{AttributeChange, FsError, Inode};

const DONE: Result<DirectoryChange, FsError> = Ok(DirectoryChange::Done);
const NOT_EMPTY: Result<DirectoryChange, FsError> = Ok(DirectoryChange::NotEmpty);

#[tokio::test]
async fn s82_directory_exists_through_a_marker_or_a_key_below_it() {
    let kernel = TreeKernel::new();
    kernel.store.put("a/b/c", b"deep");
    let made = kernel.mkdir("a/d").await.unwrap().attributes;
    assert_eq!((made.mode, made.uid, made.gid), (0o750, 7, 8));
    assert_eq!(kernel.store.keys(), ["a/b/c", "a/d/"]);
    assert_eq!(kernel.list("a").await.unwrap(), ["b/", "d/"]);
    assert_eq!(kernel.cat("a/b/c").await.unwrap(), b"deep");
    assert_eq!(kernel.rmdir("a/b").await, NOT_EMPTY);
    assert_eq!(kernel.rmdir("a/d").await, DONE);
    assert_eq!(kernel.stat("a/d").await, Err(FsError::NotFound));
}

#[tokio::test]
async fn s82_file_that_is_not_committed_yet_keeps_its_directory() {
    let kernel = TreeKernel::new();
    kernel.mkdir("a").await.unwrap();
    kernel.mkdir("b").await.unwrap();
    kernel.open("a/new", WRITE).await.unwrap();
    assert_eq!(kernel.rmdir("a").await, NOT_EMPTY);
    assert_eq!(kernel.rename("b", "a").await, NOT_EMPTY);
}

#[tokio::test]
async fn s32_flat_mount_names_the_option_for_directories() {
    let error = Kernel::new().files.make_directory(Inode::ROOT, OsStr::new("a"), 0o755, (0, 0)).await.unwrap_err();
    assert_eq!(error.errno(), Errno::EPERM);
    assert!(error.to_string().contains("-o directories") && !error.is_ordinary(), "{error}");
}

#[tokio::test]
async fn s83_directory_outlives_its_last_file() {
    let kernel = TreeKernel::new();
    kernel.store.put("a/b/deleted", b"1");
    kernel.store.put("c/renamed", b"2");
    let before = kernel.stat("a/b").await.unwrap();
    kernel.unlink("a/b/deleted").await.unwrap();
    assert_eq!(kernel.rename("c/renamed", "top").await, DONE);
    let after = kernel.stat("a/b").await.unwrap();
    assert_eq!((after.inode, after.attributes.uid), (before.inode, before.attributes.uid));
    assert_eq!(kernel.rmdir("a/b").await, DONE);
    assert_eq!(TreeKernel::on(kernel.store.clone()).list("").await.unwrap(), ["a/", "c/", "top"]);
}

#[tokio::test]
async fn s83_deletion_works_if_the_marker_cannot_be_written() {
    let kernel = TreeKernel::new();
    kernel.store.put("a/file", b"1");
    kernel.store.fail_next(Call::Commit, ClientError::NoSpace { why: "full".to_owned() });
    kernel.unlink("a/file").await.unwrap();
    assert!(kernel.store.keys().is_empty() && kernel.list("a").await.unwrap().is_empty());
    assert_eq!(kernel.rmdir("a").await, DONE);
    assert_eq!(kernel.stat("a").await, Err(FsError::NotFound));
}

#[tokio::test]
async fn s84_paths_over_the_key_limit_are_too_long() {
    let kernel = TreeKernel::new();
    let mut path = String::new();
    for _ in 0..4 {
        path += &"d".repeat(250);
        kernel.mkdir(&path).await.unwrap();
        path += "/";
    }
    let (longest, too_long) = (format!("{path}{}", "f".repeat(20)), format!("{path}{}", "f".repeat(21)));
    assert_eq!(kernel.mkdir(&longest).await.unwrap_err().errno(), Errno::ENAMETOOLONG);
    assert_eq!(kernel.put(&too_long, b"1").await.unwrap_err().errno(), Errno::ENAMETOOLONG);
    kernel.open(&longest, WRITE).await.unwrap();
    assert_eq!(kernel.rename(&path[..250], &"e".repeat(251)).await.unwrap_err().errno(), Errno::ENAMETOOLONG);
}

#[tokio::test]
async fn s84_keys_without_a_path_have_their_documented_names() {
    let kernel = TreeKernel::new();
    for key in ["a", "a/", "a//b", "..", "/c", "d%file"] {
        kernel.store.put(key, key.as_bytes());
    }
    let tree = kernel.walk().await.unwrap();
    let files: Vec<_> = tree.iter().filter_map(|(path, data)| Some((path.as_str(), data.as_deref()?))).collect();
    let expected: [(&str, &[u8]); 6] = [
        ("%key/c", b"/c"),
        ("..%key", b".."),
        ("a%file", b"a"),
        ("a/%file", b"a/"),
        ("a/%key/b", b"a//b"),
        ("d%file%key", b"d%file"),
    ];
    assert_eq!(files, expected);
    for path in ["a/%file", "a/%key/b"] {
        kernel.unlink(path).await.unwrap();
    }
    assert_eq!([kernel.rmdir("a/%key").await, kernel.rmdir("a").await], [DONE, DONE]);
    assert_eq!(kernel.unlink("a%file").await, Ok(()), "a listed name stays valid");
    kernel.mkdir("a").await.unwrap();
    assert_eq!(kernel.put("new%file", b"1").await.unwrap_err().errno(), Errno::EINVAL);
    assert_eq!(kernel.put("a/%key", b"1").await.unwrap_err().errno(), Errno::EINVAL);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn s84_every_key_can_be_read_and_deleted(
        keys in proptest::collection::btree_set("(a|b|-|/|/|\\.|%key|%file|k{254}){1,4}", 1..12),
    ) {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let kernel = TreeKernel::new();
            for key in &keys {
                kernel.store.put(key, key.as_bytes());
            }
            let tree = kernel.walk().await.unwrap();
            let read: Vec<String> = tree.values().flatten().map(|data| String::from_utf8_lossy(data).into()).collect();
            prop_assert_eq!((read.len(), &read.iter().cloned().collect::<BTreeSet<_>>()), (keys.len(), &keys));
            for (path, _) in tree.iter().filter(|(_, data)| data.is_some()) {
                prop_assert_eq!(kernel.unlink(path).await, Ok(()), "{}", path);
            }
            for (path, _) in tree.iter().rev().filter(|(_, data)| data.is_none()) {
                prop_assert_eq!(kernel.rmdir(path).await, DONE, "{}", path);
            }
            prop_assert_eq!(kernel.store.keys(), Vec::<String>::new());
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn s85_open_files_move_with_their_directory() {
    let kernel = TreeKernel::new();
    let directory = kernel.mkdir("a").await.unwrap().inode;
    let (plain, exclusive) =
        (kernel.open("a/plain", WRITE).await.unwrap(), kernel.open("a/excl", EXCLUSIVE).await.unwrap());
    kernel.append(plain, b"before ").await.unwrap();
    assert_eq!(kernel.rename("a", "b").await, DONE);
    assert_eq!(kernel.store.keys(), ["b/", "b/excl"], "only a reserved name is committed early");
    for handle in [plain, exclusive] {
        kernel.append(handle, b"after").await.unwrap();
        kernel.close(handle).await.unwrap();
    }
    assert_eq!(kernel.store.keys(), ["b/", "b/excl", "b/plain"]);
    assert_eq!(kernel.cat("b/plain").await.unwrap(), b"before after");
    assert_eq!(kernel.stat("b").await.unwrap().inode, directory);
}

#[tokio::test]
async fn s85_create_that_races_with_the_rename_of_an_ancestor_uses_the_new_path() {
    for calls in 0..3 {
        let kernel = TreeKernel::new();
        kernel.mkdir("a").await.unwrap();
        let parent = kernel.mkdir("a/b").await.unwrap().inode;
        let create = || kernel.files.create_in((parent, OsStr::new("new")), 0o644, (0, 0), WRITE);
        let rename = || kernel.files.rename_in((Inode::ROOT, OsStr::new("a")), (Inode::ROOT, OsStr::new("c")), false);
        kernel.store.pause_after(calls / 2);
        let resume = async {
            tokio::task::yield_now().await;
            kernel.store.resume();
        };
        let (created, renamed) = if calls == 1 {
            let (renamed, created, ()) = tokio::join!(rename(), create(), resume);
            (created, renamed)
        } else {
            let (created, renamed, ()) = tokio::join!(create(), rename(), resume);
            (created, renamed)
        };
        assert_eq!(renamed, DONE);
        kernel.close(created.unwrap().opened.handle).await.unwrap();
        assert_eq!(kernel.store.keys(), ["c/", "c/b/", "c/b/new"], "case {calls}");
    }
}

#[tokio::test]
async fn s85_listing_continues_after_its_directory_is_renamed() {
    let kernel = TreeKernel::new();
    (0..8).for_each(|number| kernel.store.put(&format!("z/{number}"), b"1"));
    let handle = kernel.files.open_directory_at(kernel.stat("z").await.unwrap().inode).handle;
    let (mut names, mut position) = (String::new(), 2);
    while let Some(entry) = kernel.files.read_entries(handle, position, true).await.unwrap().first() {
        if position == 3 {
            assert_eq!(kernel.rename("z", "a").await, DONE);
        }
        let inode = kernel.files.count_listed_entry(entry).unwrap().inode;
        assert!(kernel.files.attributes(inode, 0).await.unwrap().has_name);
        names += &entry.name;
        position = entry.next_position;
    }
    assert_eq!(names, "01234567");
}

#[tokio::test]
async fn s86_new_entry_sets_the_modification_time_unless_a_program_sets_it_later() {
    let kernel = TreeKernel::new();
    let inode = kernel.mkdir("a").await.unwrap().inode;
    let old = AttributeChange { mtime: Some(UNIX_EPOCH + Duration::from_secs(5)), ..AttributeChange::default() };
    let stored =
        async || kernel.files.sync_names().await.map(|()| kernel.store.attributes("a/").unwrap().mtime_seconds);
    kernel.put("a/first", b"1").await.unwrap();
    kernel.files.change(inode, old).await.unwrap();
    assert_eq!(stored().await, Ok(5));
    kernel.unlink("a/first").await.unwrap();
    let shown = kernel.stat("a").await.unwrap().attributes.mtime_seconds;
    assert!(shown > 5);
    assert_eq!(stored().await, Ok(shown));
}

#[tokio::test]
async fn s56_subdirectory_inherits_the_group_and_the_set_group_id_bit() {
    let kernel = TreeKernel::new();
    kernel.store.put("a/file", b"1");
    let inode = kernel.stat("a").await.unwrap().inode;
    kernel.files.change(inode, AttributeChange { mode: Some(0o2775), ..AttributeChange::default() }).await.unwrap();
    kernel.files.change(inode, AttributeChange { gid: Some(42), ..AttributeChange::default() }).await.unwrap();
    let made = kernel.mkdir("a/b").await.unwrap().attributes;
    assert_eq!((made.mode, made.gid), (0o2750, 42));
}

#[tokio::test]
async fn s87_create_in_a_directory_that_another_mount_removed_fails_with_enoent() {
    let kernel = TreeKernel::new();
    kernel.watch().await;
    let inode = kernel.mkdir("a").await.unwrap().inode;
    let requests = kernel.store.calls(Call::Entry);
    assert_eq!(kernel.stat("a").await.unwrap().inode, inode);
    assert_eq!(kernel.store.calls(Call::Entry), requests, "a watched directory needs no request");
    kernel.store.remove("a/");
    let changes = vec![KeyChange { index: 2, key: Key::try_from("a/").unwrap(), event: KeyEvent::Removed }];
    kernel.store.send_event(&Ok(WatchEvent::Changes { changes, applied_index: 2 }));
    while kernel.files.attributes(inode, 0).await.unwrap().has_name {
        tokio::task::yield_now().await;
    }
    let created = kernel.files.create_in((inode, OsStr::new("new")), 0o644, (0, 0), WRITE).await;
    assert_eq!(created.unwrap_err().errno(), Errno::ENOENT);
}
