//! Tests of files with many extents or with holes. The fake store verifies the digest of every commit.

use cairn_proto::records::{EXTENTS_LIMIT, PAGED_EXTENTS_LIMIT};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::kernel::{APPEND, Kernel, READ, ROW, WRITE, pattern};
use crate::filesystem::SeekTarget;
use crate::filesystem::testing::Call;

const ROW_BYTES: u64 = ROW as u64;

#[tokio::test]
async fn s24_scattered_synced_writes_send_only_their_rows() {
    let kernel = Kernel::new();
    let mut bytes = pattern(300 * ROW, 3);
    kernel.store.put("f", &bytes);
    let handle = kernel.open("f", WRITE).await.unwrap();
    for row in (0..200).step_by(2) {
        kernel.write(handle, (row * ROW) as u64 + 1, b"changed").await.unwrap();
        kernel.files.sync(handle).await.unwrap();
        bytes[row * ROW + 1..row * ROW + 8].copy_from_slice(b"changed");
    }
    kernel.close(handle).await.unwrap();
    assert!(kernel.committed_data("f").unwrap() == bytes);
    assert_eq!((kernel.store.calls(Call::WriteRow), kernel.store.extents("f").len()), (100, 200));
}

#[tokio::test]
async fn s24_synced_appends_merge_only_the_small_extents_at_the_end() {
    for piece_bytes in [ROW, ROW + 7] {
        let kernel = Kernel::new();
        let mut bytes = pattern(300 * ROW, 3);
        kernel.store.put("f", &bytes);
        let original = kernel.store.extents("f")[0];
        let handle = kernel.open("f", WRITE).await.unwrap();
        for number in 0..200 {
            let piece = pattern(piece_bytes, number);
            kernel.write(handle, bytes.len() as u64, &piece).await.unwrap();
            kernel.files.sync(handle).await.unwrap();
            bytes.extend_from_slice(&piece);
            assert!(kernel.store.extents("f").len() <= EXTENTS_LIMIT);
        }
        kernel.close(handle).await.unwrap();
        assert!(kernel.committed_data("f").unwrap() == bytes);
        assert_eq!(kernel.store.extents("f")[0], original, "the large extent must not be copied");
        assert_eq!(kernel.store.open_segments(), 0);
    }
}

#[tokio::test]
async fn s24_random_synced_changes_commit_the_written_bytes() {
    let (kernel, mut random) = (Kernel::new(), StdRng::seed_from_u64(1));
    let mut bytes = pattern(200 * ROW + 5, 3);
    kernel.store.put("f", &bytes);
    let handle = kernel.open("f", WRITE).await.unwrap();
    for round in 0..60 {
        for _ in 0..random.random_range(1..40) {
            let (offset, piece) = (random.random_range(0..bytes.len() + 3 * ROW), pattern(100, round));
            let offset = if random.random_bool(0.1) { bytes.len() } else { offset };
            kernel.write(handle, offset as u64, &piece).await.unwrap();
            bytes.resize(bytes.len().max(offset + 100), 0);
            bytes[offset..offset + 100].copy_from_slice(&piece);
        }
        kernel.files.sync(handle).await.unwrap();
        assert!(kernel.committed_data("f").unwrap() == bytes, "round {round}");
    }
}

#[tokio::test]
async fn s24_file_with_too_many_holes_fills_the_smallest() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    let rows = (0..PAGED_EXTENTS_LIMIT / 2 + 20).map(|number| 2 * number + 1000 * usize::from(number > 0));
    for row in rows.clone() {
        kernel.write(handle, (row * ROW) as u64, b"x").await.unwrap();
    }
    kernel.close(handle).await.unwrap();
    let (bytes, extents) = (kernel.store.bytes("f").unwrap(), kernel.store.extents("f"));
    assert!(rows.into_iter().all(|row| bytes[row * ROW] == b'x'));
    assert!((PAGED_EXTENTS_LIMIT - 16..=PAGED_EXTENTS_LIMIT).contains(&extents.len()));
    assert!(extents[1].is_hole() && extents[1].rows > 1000);
}

#[tokio::test]
async fn s69_holes_are_not_stored_and_seek_finds_them() {
    let kernel = Kernel::new();
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 10 * ROW_BYTES + 1, b"data").await.unwrap();
    kernel.truncate("f", 20 * ROW_BYTES + 3).await.unwrap();
    kernel.flush(writer).await.unwrap();
    assert_eq!(kernel.stat("f").await.unwrap().hole_bytes, 19 * ROW_BYTES + 3);
    let reader = kernel.other_mount();
    for (kernel, handle) in [(&kernel, writer), (&reader, reader.open("f", READ).await.unwrap())] {
        for (offset, data, hole) in [
            (5, Some(10 * ROW_BYTES), Some(5)),
            (10 * ROW_BYTES + 9, Some(10 * ROW_BYTES + 9), Some(11 * ROW_BYTES)),
            (20 * ROW_BYTES + 2, None, Some(20 * ROW_BYTES + 2)),
            (20 * ROW_BYTES + 3, None, None),
        ] {
            assert_eq!(kernel.files.seek(handle, offset, SeekTarget::Data).await, Ok(data), "offset {offset}");
            assert_eq!(kernel.files.seek(handle, offset, SeekTarget::Hole).await, Ok(hole), "offset {offset}");
        }
    }
    assert_eq!(kernel.store.calls(Call::WriteRow), 1);
}

#[tokio::test]
async fn s69_gap_below_one_row_is_stored() {
    let kernel = Kernel::new();
    kernel.put("f", b"").await.unwrap();
    for size_bytes in [100, ROW_BYTES + 100] {
        kernel.truncate("f", size_bytes).await.unwrap();
        assert_eq!(kernel.stat("f").await.unwrap().hole_bytes, 0);
    }
}

#[tokio::test]
async fn s70_row_that_small_punches_have_emptied_becomes_a_hole() {
    let kernel = Kernel::new();
    kernel.store.put("f", &vec![1; 3 * ROW]);
    let handle = kernel.open("f", WRITE).await.unwrap();
    for quarter in 4..8 {
        let start = quarter * ROW_BYTES / 4;
        assert_eq!(kernel.files.punch(handle, start..start + ROW_BYTES / 4, true).await, Ok(true));
    }
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), [vec![1; ROW], vec![0; ROW], vec![1; ROW]].concat());
    assert!(kernel.store.extents("f")[1].is_hole());
}

#[tokio::test]
async fn s70_punch_is_refused_while_a_pinned_reader_shares_the_pages() {
    let kernel = Kernel::new();
    kernel.store.put("f", &vec![1; ROW]);
    let reader = kernel.open("f", READ).await.unwrap();
    let appender = kernel.open("f", APPEND).await.unwrap();
    assert_eq!(kernel.files.punch(appender, 0..10, true).await, Ok(false));
    assert_eq!(kernel.read(reader).await.unwrap(), vec![1; ROW]);
}
