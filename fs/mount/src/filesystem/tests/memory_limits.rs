//! Tests that memory use is bounded and that writers never deadlock waiting for memory.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::kernel::{CALLER, CELL_BYTES, Kernel, ROW, WRITE, pattern};
use crate::filesystem::testing::{Call, FakeNameCache, FakeStore};
use crate::filesystem::{FileSystemOptions, Inode, Invalidation};

fn small(row_memory_bytes: usize) -> Kernel {
    let layout = Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap();
    Kernel::on(FakeStore::new(layout), FileSystemOptions { row_memory_bytes, ..FileSystemOptions::default() })
}

#[tokio::test]
async fn s14_writers_progress_when_open_files_exceed_memory() {
    let kernel = small(4 * ROW);
    let bytes = pattern(2 * ROW + 100, 1);
    let mut handles = Vec::new();
    for number in 0..40 {
        handles.push(kernel.open(&format!("f{number:02}"), WRITE).await.unwrap());
    }
    // Interleave small writes, so that every file has a partial row most of the time.
    for start in (0..bytes.len()).step_by(1000) {
        for handle in &handles {
            let piece = &bytes[start..(start + 1000).min(bytes.len())];
            let written = kernel.write(*handle, start as u64, piece);
            tokio::time::timeout(Duration::from_secs(30), written)
                .await
                .expect("a write must not wait long for memory")
                .unwrap();
        }
    }
    assert!(kernel.store.calls(Call::ReadRow) > 0, "partial rows must have been evicted and read back");
    for handle in handles {
        kernel.close(handle).await.unwrap();
    }
    for number in 0..40 {
        assert_eq!(kernel.committed_data(&format!("f{number:02}")).unwrap(), bytes);
    }
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s14_concurrent_writers_share_memory_for_one_row() {
    let kernel = small(ROW);
    let bytes = pattern(3 * ROW + 77, 2);
    let writers: Vec<_> = (0..16)
        .map(|number| {
            let (kernel, bytes) = (kernel.clone(), bytes.clone());
            tokio::spawn(async move {
                let handle = kernel.open(&format!("f{number}"), WRITE).await.unwrap();
                for start in (0..bytes.len()).step_by(700) {
                    let piece = &bytes[start..(start + 700).min(bytes.len())];
                    kernel.write(handle, start as u64, piece).await.unwrap();
                }
                kernel.close(handle).await.unwrap();
            })
        })
        .collect();
    for writer in writers {
        tokio::time::timeout(Duration::from_mins(1), writer).await.expect("writers must not deadlock").unwrap();
    }
    for number in 0..16 {
        assert_eq!(kernel.committed_data(&format!("f{number}")).unwrap(), bytes);
    }
}

#[tokio::test]
async fn s14_flush_needs_no_memory() {
    let kernel = small(ROW);
    let holder = kernel.open("holder", WRITE).await.unwrap();
    kernel.write(holder, 0, &pattern(ROW - 1, 1)).await.unwrap();
    kernel.flush(holder).await.unwrap();
    kernel.write(holder, 0, b"x").await.unwrap();
    kernel.close(holder).await.unwrap();
    assert_eq!(kernel.committed_data("holder").unwrap()[..1], *b"x");
}

#[derive(Default)]
struct ForgottenNames(Mutex<Vec<String>>);

impl FakeNameCache for ForgottenNames {
    fn forget_name(&self, name: &str) {
        self.0.lock().push(name.to_owned());
    }

    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        panic!("unexpected invalidation: {what:?}")
    }

    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()> {
        panic!("unexpected drop of the pages of inode {inode} from offset {from}")
    }
}

#[tokio::test]
async fn oldest_inodes_are_evicted_above_limit() {
    let layout = Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap();
    let options = FileSystemOptions { inode_limit: 2, ..FileSystemOptions::default() };
    let kernel = Kernel::on(FakeStore::new(layout), options);
    let forgotten = Arc::new(ForgottenNames::default());
    kernel.files.set_name_cache(forgotten.clone());
    for name in ["a", "b", "c"] {
        kernel.store.put(name, b"");
        kernel.files.lookup(OsStr::new(name), CALLER).await.unwrap();
    }
    assert_eq!(*forgotten.0.lock(), ["a"]);
}

#[tokio::test]
async fn inode_count_returns_to_the_limit_after_failed_evictions() {
    let layout = Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap();
    let options = FileSystemOptions { inode_limit: 4, ..FileSystemOptions::default() };
    let kernel = Kernel::on(FakeStore::new(layout), options);
    let forgotten = Arc::new(ForgottenNames::default());
    kernel.files.set_name_cache(forgotten.clone());
    let mut inodes = HashMap::new();
    for number in 0..40 {
        let name = number.to_string();
        kernel.store.put(&name, b"");
        inodes.insert(name.clone(), kernel.files.lookup(OsStr::new(&name), CALLER).await.unwrap().inode);
        let evicted = std::mem::take(&mut *forgotten.0.lock());
        // The kernel ignores the evictions of the first half.
        for name in evicted.iter().filter(|_| number >= 20) {
            kernel.files.forget(inodes[name], 1);
        }
    }
    assert_eq!(kernel.files.inode_count(), 4);
}

#[tokio::test]
async fn created_files_count_towards_inode_limit() {
    let layout = Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap();
    let options = FileSystemOptions { inode_limit: 2, ..FileSystemOptions::default() };
    let kernel = Kernel::on(FakeStore::new(layout), options);
    let forgotten = Arc::new(ForgottenNames::default());
    kernel.files.set_name_cache(forgotten.clone());
    for name in ["a", "b", "c"] {
        let created = kernel.files.create(OsStr::new(name), 0o644, (0, 0), WRITE).await.unwrap();
        kernel.close(created.opened.handle).await.unwrap();
    }
    assert_eq!(*forgotten.0.lock(), ["a"]);
}
