//! Tests of the write session guarantees in `fs/docs/reference/semantics.md`.

use std::ffi::OsStr;
use std::time::{Duration, UNIX_EPOCH};

use nix::errno::Errno;

use super::kernel::{APPEND, CALLER, EXCLUSIVE, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;
use crate::filesystem::{AttributeChange, FsError, Inode, OpenMode};

fn mode(mode: u32) -> AttributeChange {
    AttributeChange { mode: Some(mode), ..AttributeChange::default() }
}

#[tokio::test]
async fn s01_uncommitted_file_is_visible_only_on_its_mount() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"abc").await.unwrap();
    assert_eq!(kernel.stat("f").await.unwrap().size_bytes, 3);
    assert_eq!(kernel.list().await.unwrap(), ["f"]);
    let other = kernel.other_mount();
    assert_eq!(other.stat("f").await, Err(FsError::NotFound));
    assert_eq!(other.list().await.unwrap(), [""; 0]);
    kernel.close(handle).await.unwrap();
    assert_eq!(other.cat("f").await.unwrap(), b"abc");
}

#[tokio::test]
async fn s06_other_mounts_see_old_data_until_truncation_commits() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let handle = kernel.open("f", TRUNCATE).await.unwrap();
    assert_eq!(kernel.stat("f").await.unwrap().size_bytes, 0);
    kernel.write(handle, 0, b"ne").await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"old");
    kernel.write(handle, 2, b"w").await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"new");
}

#[tokio::test]
async fn s07_a_second_open_joins_the_session() {
    let kernel = Kernel::new();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"ab").await.unwrap();
    let reader = kernel.open("f", READ).await.unwrap();
    let second = kernel.open("f", APPEND).await.unwrap();
    kernel.write(second, 0, b"cd").await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"abcd");
    kernel.close(writer).await.unwrap();
    kernel.write(second, 0, b"ef").await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"abcdef");
    kernel.close(second).await.unwrap();
    assert_eq!(kernel.read(reader).await.unwrap(), b"abcdef");
    kernel.close(reader).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"abcdef");
}

#[tokio::test]
async fn s08_open_before_release_sees_closed_data() {
    let kernel = Kernel::new();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"ab").await.unwrap();
    kernel.flush(writer).await.unwrap();
    assert_eq!(kernel.cat("f").await.unwrap(), b"ab");
    let second = kernel.open("f", APPEND).await.unwrap();
    kernel.files.release(writer).await.unwrap();
    kernel.write(second, 0, b"c").await.unwrap();
    kernel.close(second).await.unwrap();
    assert_eq!(kernel.cat("f").await.unwrap(), b"abc");
}

#[tokio::test]
async fn s10_reads_past_the_end_give_fewer_bytes_or_none() {
    let kernel = Kernel::new();
    let bytes = pattern(ROW + 10, 1);
    kernel.store.put("committed", &bytes);
    let committed = kernel.open("committed", READ).await.unwrap();
    let being_written = kernel.open("written", WRITE).await.unwrap();
    kernel.write(being_written, 0, &bytes).await.unwrap();
    for handle in [committed, being_written] {
        let read = async |offset, length| kernel.files.read(handle, offset, length).await.unwrap();
        assert_eq!(read(ROW as u64, ROW).await, bytes[ROW..]);
        assert_eq!(read(bytes.len() as u64 - 1, 2).await, bytes[bytes.len() - 1..]);
        for offset in [bytes.len() as u64, bytes.len() as u64 + 1, 1 << 40] {
            assert_eq!(read(offset, ROW).await, b""[..], "{offset}");
        }
        kernel.close(handle).await.unwrap();
    }
}

#[tokio::test]
async fn s12_append_writes_at_current_end_of_file() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"ab");
    let appender = kernel.open("f", APPEND).await.unwrap();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(appender, 0, b"cd").await.unwrap();
    kernel.write(writer, 6, b"x").await.unwrap();
    kernel.write(appender, 1, b"end").await.unwrap();
    kernel.close(writer).await.unwrap();
    kernel.close(appender).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"abcd\0\0xend");
}

#[tokio::test]
async fn s11_bytes_never_written_are_zeros() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 3 * ROW as u64 + 5, b"end").await.unwrap();
    kernel.write(handle, ROW as u64 - 1, b"xy").await.unwrap();
    kernel.close(handle).await.unwrap();
    let mut expected = vec![0; 3 * ROW + 8];
    expected[ROW - 1..=ROW].copy_from_slice(b"xy");
    expected[3 * ROW + 5..].copy_from_slice(b"end");
    assert_eq!(kernel.committed_data("f").unwrap(), expected);
}

#[tokio::test]
async fn s13_oversized_hole_fails_with_efbig() {
    let (kernel, offset) = (Kernel::new(), 9 << 40);
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"ab").await.unwrap();
    let error = kernel.write(handle, offset, b"c").await.unwrap_err();
    assert_eq!(error.errno(), Errno::EFBIG);
    assert_eq!(kernel.write(handle, u64::MAX - 1, b"c").await.unwrap_err().errno(), Errno::EFBIG);
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.truncate("f", offset).await.unwrap_err().errno(), Errno::EFBIG);
    assert_eq!(kernel.committed_data("f").unwrap(), b"ab");
    assert_eq!(kernel.cat("f").await.unwrap(), b"ab");
}

/// Windows copies files to a network share this way.
#[tokio::test]
async fn s64_presizing_a_file_sends_no_extra_rows() {
    let kernel = Kernel::new();
    let bytes = pattern(9 * ROW + 100, 1);
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.truncate("f", bytes.len() as u64).await.unwrap();
    assert_eq!(kernel.read(handle).await.unwrap(), vec![0; bytes.len()]);
    for (index, piece) in bytes.chunks(ROW).enumerate() {
        kernel.write(handle, (index * ROW) as u64, piece).await.unwrap();
        assert_eq!(kernel.stat("f").await.unwrap().size_bytes, bytes.len() as u64);
    }
    assert_eq!(kernel.read(handle).await.unwrap(), bytes);
    let read = kernel.store.calls(Call::ReadRow);
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), bytes);
    assert_eq!(kernel.store.calls(Call::WriteRow), 10, "each row is sent once");
    assert_eq!(kernel.store.calls(Call::ReadRow), read, "the commit must not read rows back");
}

#[tokio::test]
async fn s64_file_extended_by_truncate_is_zero_filled_at_commit() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let handle = kernel.open("f", WRITE).await.unwrap();
    // This exceeds the hole size limit.
    kernel.truncate("f", 9 << 40).await.unwrap();
    assert_eq!(kernel.files.read(handle, 2 << 30, 4).await.unwrap(), [0; 4][..]);
    kernel.write(handle, ROW as u64 + 7, b"new").await.unwrap();
    kernel.truncate("f", 3 * ROW as u64).await.unwrap();
    kernel.flush(handle).await.unwrap();
    let mut expected = vec![0; 3 * ROW];
    expected[..3].copy_from_slice(b"old");
    expected[ROW + 7..ROW + 10].copy_from_slice(b"new");
    assert_eq!(kernel.committed_data("f").unwrap(), expected);
    kernel.truncate("f", 9 << 40).await.unwrap();
    assert_eq!(kernel.close(handle).await.unwrap_err().errno(), Errno::EFBIG);
    assert_eq!(kernel.committed_data("f").unwrap(), expected, "the last commit stays");
}

#[tokio::test]
async fn s15_truncate_without_writer_commits_immediately() {
    let kernel = Kernel::new();
    let bytes = pattern(2 * ROW + 10, 1);
    kernel.store.put("f", &bytes);
    kernel.truncate("f", ROW as u64 + 3).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), bytes[..ROW + 3]);
    kernel.truncate("f", ROW as u64 + 5).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), [&bytes[..ROW + 3], &[0, 0]].concat());
    kernel.truncate("f", 0).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"");
}

#[tokio::test]
async fn s16_flush_without_changes_does_not_commit() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"ab").await.unwrap();
    kernel.flush(handle).await.unwrap();
    kernel.flush(handle).await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.calls(Call::Commit), 1);
}

#[tokio::test]
async fn s17_flush_does_not_commit_untouched_empty_file() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.flush(handle).await.unwrap();
    kernel.flush(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f"), None);
    kernel.change("f", mode(0o600)).await.unwrap();
    kernel.flush(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"");
    kernel.files.release(handle).await.unwrap();
}

#[tokio::test]
async fn s18_second_commit_reuses_full_rows() {
    let kernel = Kernel::new();
    let bytes = pattern(3 * ROW + 100, 2);
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, &bytes[..2 * ROW + 50]).await.unwrap();
    kernel.flush(handle).await.unwrap();
    let first = kernel.store.extents("f");
    let sent = kernel.store.calls(Call::WriteRow);
    kernel.write(handle, 2 * ROW as u64 + 50, &bytes[2 * ROW + 50..]).await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), bytes);
    let second = kernel.store.extents("f");
    assert_eq!((first.len(), second.len()), (1, 2));
    assert_eq!((second[0].segment, second[0].rows), (first[0].segment, 2));
    assert_eq!(kernel.store.calls(Call::WriteRow) - sent, 2, "only the tail is sent again");
    assert_eq!(kernel.store.calls(Call::Read) + kernel.store.calls(Call::ReadRow), 0, "the tail was kept");
}

#[tokio::test]
async fn s19_fsync_commits_empty_file_and_writes_continue() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.files.sync(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"");
    kernel.write(handle, 0, b"ab").await.unwrap();
    kernel.files.sync(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"ab");
    kernel.close(handle).await.unwrap();
}

#[tokio::test]
async fn s20_release_commits_without_flush() {
    let kernel = Kernel::new();
    let empty = kernel.open("empty", WRITE).await.unwrap();
    let full = kernel.open("full", WRITE).await.unwrap();
    kernel.write(full, 0, b"ab").await.unwrap();
    kernel.files.release(empty).await.unwrap();
    kernel.files.release(full).await.unwrap();
    assert_eq!(kernel.committed_data("empty").unwrap(), b"");
    assert_eq!(kernel.committed_data("full").unwrap(), b"ab");
}

#[tokio::test]
async fn s23_live_writer_records_no_signal() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"ab").await.unwrap();
    kernel.files.flush(handle, std::process::id()).await.unwrap();
    kernel.files.release(handle).await.unwrap();
    assert_eq!(kernel.store.killed_by("f"), Some(0));
}

#[tokio::test]
async fn s25_a_file_that_was_not_changed_is_not_committed() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"ab");
    let handle = kernel.open("f", WRITE).await.unwrap();
    assert_eq!(kernel.read(handle).await.unwrap(), b"ab");
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.calls(Call::Commit), 0);
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s26_an_unlinked_file_is_never_created_again() {
    let kernel = Kernel::new();
    kernel.store.put("old", b"old bytes");
    for name in ["new", "old"] {
        let writer = kernel.open(name, WRITE).await.unwrap();
        let reader = kernel.open(name, READ).await.unwrap();
        kernel.unlink(name).await.unwrap();
        assert_eq!(kernel.unlink(name).await, Err(FsError::NotFound));
        kernel.write(writer, 0, &pattern(2 * ROW, 4)).await.unwrap();
        kernel.files.sync(writer).await.unwrap();
        kernel.close(writer).await.unwrap();
        assert_eq!(kernel.read(reader).await.unwrap(), pattern(2 * ROW, 4));
        kernel.close(reader).await.unwrap();
        assert_eq!(kernel.stat(name).await, Err(FsError::NotFound));
    }
    assert_eq!(kernel.store.keys(), [""; 0]);
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s27_renaming_without_replacing_fails_on_any_existing_name() {
    let kernel = Kernel::new();
    kernel.store.put("there", b"1");
    kernel.store.put("from", b"2");
    let pending = kernel.open("pending", WRITE).await.unwrap();
    let rename = |from: &'static str, to: &'static str| {
        let files = kernel.files.clone();
        async move { files.rename(OsStr::new(from), OsStr::new(to), true).await }
    };
    assert_eq!(rename("from", "there").await, Err(FsError::Exists));
    assert_eq!(rename("from", "pending").await, Err(FsError::Exists));
    assert_eq!(rename("pending", "there").await, Err(FsError::Exists));
    rename("pending", "free").await.unwrap();
    kernel.close(pending).await.unwrap();
    assert_eq!(kernel.store.keys(), ["free", "from", "there"]);
}

#[tokio::test]
async fn s28_renaming_commits_a_file_that_is_being_written() {
    let kernel = Kernel::new();
    kernel.store.put("b", b"old b");
    let handle = kernel.open("a", WRITE).await.unwrap();
    kernel.write(handle, 0, b"one").await.unwrap();
    kernel.rename("a", "b").await.unwrap();
    assert_eq!(kernel.stat("a").await, Err(FsError::NotFound));
    assert_eq!(kernel.committed_data("b").unwrap(), b"one", "its first commit came before the rename");
    kernel.write(handle, 3, b" two").await.unwrap();
    kernel.rename("b", "c").await.unwrap();
    assert_eq!(kernel.committed_data("c").unwrap(), b"one two", "the rename must commit the new data first");
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.keys(), ["c"]);
}

#[tokio::test]
async fn s29_a_file_replaced_while_being_written_is_unlinked() {
    let kernel = Kernel::new();
    kernel.store.put("a", b"wins");
    let loser = kernel.open("b", WRITE).await.unwrap();
    kernel.write(loser, 0, b"loses").await.unwrap();
    kernel.rename("a", "b").await.unwrap();
    kernel.close(loser).await.unwrap();
    assert_eq!(kernel.committed_data("b").unwrap(), b"wins");
    assert_eq!(kernel.store.keys(), ["b"]);
}

#[tokio::test]
async fn s35_mode_owner_group_and_modification_time_are_kept() {
    let kernel = Kernel::new();
    kernel.put("f", b"ab").await.unwrap();
    let time = UNIX_EPOCH + Duration::new(981_173_106, 123_456_789);
    let change = AttributeChange {
        mode: Some(0o640),
        uid: Some(3),
        gid: Some(4),
        mtime: Some(time),
        ..AttributeChange::default()
    };
    kernel.change("f", change).await.unwrap();
    for mount in [&kernel, &kernel.other_mount()] {
        let kept = mount.stat("f").await.unwrap().attributes;
        assert_eq!((kept.mode & 0o7777, kept.uid, kept.gid), (0o640, 3, 4));
        assert_eq!((kept.mtime_seconds, kept.mtime_nanoseconds), (981_173_106, 123_456_789));
    }
}

#[tokio::test]
async fn s36_attributes_are_stored_with_commit_or_immediately() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", EXCLUSIVE).await.unwrap();
    kernel.write(handle, 0, b"ab").await.unwrap();
    let time = UNIX_EPOCH + Duration::new(1000, 5);
    let change = AttributeChange {
        mode: Some(0o751),
        uid: Some(3),
        gid: Some(4),
        mtime: Some(time),
        ..AttributeChange::default()
    };
    kernel.change("f", change).await.unwrap();
    assert_eq!(kernel.store.calls(Call::SetAttributes), 0);
    kernel.flush(handle).await.unwrap();
    let attributes = kernel.store.attributes("f").unwrap();
    assert_eq!((attributes.mode, attributes.uid, attributes.gid), (0o751, 3, 4));
    assert_eq!((attributes.mtime_seconds, attributes.mtime_nanoseconds), (1000, 5));
    kernel.change("f", mode(0o700)).await.unwrap();
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o700);
    kernel.files.release(handle).await.unwrap();
    kernel.change("f", mode(0o640)).await.unwrap();
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o640);
    assert_eq!(kernel.store.calls(Call::Commit), 1);
}

#[tokio::test]
async fn s37_a_write_sets_the_modification_time() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"ab");
    assert_eq!(kernel.store.attributes("f").unwrap().mtime_seconds, 0);
    let handle = kernel.open("f", APPEND).await.unwrap();
    kernel.write(handle, 0, b"c").await.unwrap();
    kernel.close(handle).await.unwrap();
    assert!(kernel.store.attributes("f").unwrap().mtime_seconds > 1_000_000_000);
}

#[tokio::test]
async fn s38_a_write_without_privilege_clears_set_user_id() {
    let kernel = Kernel::new();
    kernel.put("f", b"ab").await.unwrap();
    kernel.change("f", mode(0o6755)).await.unwrap();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"c").await.unwrap();
    assert_eq!(kernel.stat("f").await.unwrap().attributes.mode, 0o6755);
    kernel.files.write(handle, Some(0), bytes::Bytes::from_static(b"d").into(), true).await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o755);
    kernel.change("f", mode(0o6755)).await.unwrap();
    kernel.change("f", AttributeChange { gid: Some(5), ..AttributeChange::default() }).await.unwrap();
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o755);
}

#[tokio::test]
async fn s43_drain_commits_appends_and_saves_other_open_files() {
    let kernel = Kernel::new();
    kernel.store.put("kept", b"old");
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"ab").await.unwrap();
    let log = kernel.open("log", APPEND).await.unwrap();
    kernel.write(log, 0, b"line").await.unwrap();
    // The truncating open is never repeated, so its session must not be committed.
    let inode = kernel.files.lookup(OsStr::new("kept"), CALLER).await.unwrap().inode;
    kernel.files.open(inode, READ).await.unwrap();
    assert_eq!(kernel.files.open(inode, TRUNCATE).await, Err(FsError::LookAgain));
    let drained = kernel.files.drain(false).await;
    assert_eq!((drained.committed, drained.lost.len()), (1, 1));
    assert_eq!(kernel.committed_data("log").unwrap(), b"line");
    assert!(kernel.close(writer).await.is_err());
    assert_eq!((kernel.committed_data("f"), kernel.store.unfinished("f")), (None, vec!["ab".into()]));
    assert_eq!(kernel.committed_data("kept").unwrap(), b"old");
}

/// Reopens a file as through `/proc/self/fd`, where the kernel has no name to look up again.
async fn open_again(kernel: &Kernel, inode: Inode, mode: OpenMode) -> u64 {
    assert_eq!(kernel.files.open(inode, mode).await, Err(FsError::LookAgain));
    kernel.files.open(inode, mode).await.unwrap().handle
}

/// Samba overwrites files this way.
#[tokio::test]
async fn s61_reader_descriptor_can_be_reopened_for_writing() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old bytes");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    let reader = kernel.files.open(inode, READ).await.unwrap().handle;
    let writer = open_again(&kernel, inode, WRITE).await;
    for size_bytes in [4, 0, 7] {
        let change = AttributeChange { size_bytes: Some(size_bytes), ..mode(0o600) };
        assert_eq!(kernel.files.change(inode, change).await.unwrap().size_bytes, size_bytes);
        assert_eq!(kernel.stat("f").await.unwrap().size_bytes, size_bytes);
    }
    kernel.write(writer, 0, b"new bytes").await.unwrap();
    assert_eq!(kernel.files.attributes(inode, CALLER).await.unwrap().size_bytes, 9);
    kernel.close(writer).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"new bytes");
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o600);
    kernel.close(reader).await.unwrap();
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s61_descriptor_of_old_version_modifies_current_version() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old bytes");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    let reader = kernel.files.open(inode, READ).await.unwrap().handle;
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"longer than the old bytes").await.unwrap();
    assert_eq!(kernel.files.change(inode, mode(0o600)).await.unwrap().size_bytes, 9);
    assert_eq!(kernel.read(reader).await.unwrap(), b"old bytes");
    let again = open_again(&kernel, inode, WRITE).await;
    let change = AttributeChange { size_bytes: Some(6), ..AttributeChange::default() };
    assert_eq!(kernel.files.change(inode, change).await.unwrap().size_bytes, 6);
    kernel.close(again).await.unwrap();
    kernel.close(writer).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"longer");
    assert_eq!(kernel.store.attributes("f").unwrap().mode, 0o600);
    kernel.close(reader).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn session_expires_if_open_is_not_repeated() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.files.open(inode, READ).await.unwrap();
    assert_eq!(kernel.files.open(inode, TRUNCATE).await, Err(FsError::LookAgain));
    assert_eq!(kernel.stat("f").await.unwrap().size_bytes, 3);
    assert!(!kernel.files.lookup(OsStr::new("f"), CALLER + 1).await.unwrap().is_committed);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(kernel.files.lookup(OsStr::new("f"), CALLER + 1).await.unwrap().is_committed);
    assert_eq!(kernel.store.open_segments(), 0);
    assert_eq!(kernel.stat("f").await.unwrap().size_bytes, 3);
    assert_eq!(kernel.cat("f").await.unwrap(), b"old");
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test(start_paused = true)]
async fn truncating_open_that_is_not_repeated_keeps_the_data() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let inode = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    kernel.files.open(inode, READ).await.unwrap();
    let killed = OpenMode { caller: CALLER + 1, ..TRUNCATE };
    assert_eq!(kernel.files.open(inode, killed).await, Err(FsError::LookAgain));
    assert_eq!(kernel.cat("f").await.unwrap(), b"old");
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"n").await.unwrap();
    kernel.close(writer).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"nld");
}

#[tokio::test(start_paused = true)]
async fn open_succeeds_if_it_is_repeated_late() {
    let truncating_append = OpenMode { appends: true, ..TRUNCATE };
    for (mode, expected) in [(TRUNCATE, "n"), (truncating_append, "n"), (WRITE, "nld")] {
        let kernel = Kernel::new();
        kernel.store.put("f", b"old");
        let old = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
        kernel.files.open(old, READ).await.unwrap();
        assert_eq!(kernel.files.open(old, mode).await, Err(FsError::LookAgain));
        tokio::time::sleep(Duration::from_mins(1)).await;
        let revalidated = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
        kernel.files.forget(revalidated, 1);
        tokio::time::sleep(Duration::from_mins(1)).await;
        let new = kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
        let writer = kernel.files.open(new, mode).await.unwrap().handle;
        kernel.write(writer, 0, b"n").await.unwrap();
        kernel.close(writer).await.unwrap();
        assert_eq!(kernel.committed_data("f").unwrap(), expected.as_bytes());
    }
}

#[tokio::test]
async fn s37_truncation_at_open_sets_the_modification_time() {
    let kernel = Kernel::new();
    kernel.store.put("old", b"data");
    assert_eq!(kernel.store.attributes("old").unwrap().mtime_seconds, 0);
    kernel.close(kernel.open("old", TRUNCATE).await.unwrap()).await.unwrap();
    assert!(kernel.store.attributes("old").unwrap().mtime_seconds > 0);
}
