//! Tests of file locks.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::poll;
use nix::errno::Errno;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::kernel::{Kernel, READ, TRUNCATE, WRITE};
use crate::filesystem::testing::{FakeLockState, FakeLocks};
use crate::filesystem::{
    FileSystem, FileSystemOptions, FsError, Lock, LockError, LockFailure, LockFamily, LockKind, LockOwner, LockRange,
    Unlock, run_for_caller,
};

const CONFLICT: Result<(), LockFailure> = Err(LockFailure::Refused(LockError::Conflict));

fn two_mounts() -> ([Kernel; 2], watch::Sender<FakeLockState>) {
    let (first, state) = (Kernel::new(), watch::Sender::<FakeLockState>::default());
    let mounts = [0, 1].map(|mount| {
        let mut kernel = first.other_mount();
        let files = FileSystem::new(Arc::new(kernel.store.clone()), FileSystemOptions::default());
        kernel.files = Arc::new(files.with_lock_service(Arc::new(FakeLocks { state: state.clone(), mount })));
        kernel
    });
    (mounts, state)
}

/// Returns an open file description lock on the whole file.
pub(super) const fn request(handle: u64, kind: LockKind) -> Lock {
    let owner = LockOwner { family: LockFamily::Fcntl, id: handle };
    Lock { owner, kind, range: LockRange::WHOLE_FILE, pid: 1, handle }
}

async fn take(kernel: &Kernel, request: Lock, waits: bool) -> Result<(), LockFailure> {
    Ok(kernel.files.acquire_lock(request, waits).await?.wait().await?)
}

async fn try_lock(kernel: &Kernel, handle: u64) -> Result<(), LockFailure> {
    take(kernel, request(handle, LockKind::Exclusive), false).await
}

async fn unlock(kernel: &Kernel, handle: u64) -> Result<(), LockFailure> {
    kernel.files.release_lock(handle, Unlock::at_close(handle)).await
}

/// Increments the counter `n` 10 times, in randomly chosen ways.
async fn count(kernel: &Kernel, seed: u64) {
    let (mut random, kept) = (StdRng::seed_from_u64(seed), kernel.open("n", WRITE).await.unwrap());
    for _ in 0..10 {
        let handle = if random.random_bool(0.5) { kept } else { kernel.open("n", WRITE).await.unwrap() };
        take(kernel, request(handle, LockKind::Exclusive), true).await.unwrap();
        let value = kernel.read(handle).await.unwrap()[0];
        for _ in 0..random.random_range(0..4) {
            tokio::task::yield_now().await;
        }
        kernel.write(handle, 0, &[value + 1]).await.unwrap();
        if random.random_bool(0.3) {
            take(kernel, request(handle, LockKind::Shared), true).await.unwrap();
            assert_eq!(kernel.committed_data("n").unwrap(), [value + 1], "a downgrade must commit");
        }
        if handle == kept {
            unlock(kernel, handle).await.unwrap();
        } else {
            kernel.files.release(handle).await.unwrap();
        }
    }
    kernel.close(kept).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn s78_counter_is_exact_with_several_programs_on_each_mount() {
    for seed in 0..20 {
        let (mounts, state) = two_mounts();
        mounts[0].store.put("n", &[0]);
        join_all((0..6).zip(mounts.iter().cycle()).map(|(program, kernel)| count(kernel, seed * 6 + program))).await;
        assert_eq!(mounts[0].committed_data("n").unwrap(), [60], "seed {seed}");
        assert!(state.borrow().held.is_empty(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn s52_mount_holds_the_union_of_its_programs_locks() {
    let ([here, there], _) = two_mounts();
    here.store.put("f", b"data");
    let (first, second) = (here.open("f", READ).await.unwrap(), here.open("f", READ).await.unwrap());
    let other = there.open("f", WRITE).await.unwrap();
    for handle in [first, second] {
        take(&here, request(handle, LockKind::Shared), false).await.unwrap();
    }
    here.close(first).await.unwrap();
    assert_eq!(try_lock(&there, other).await, CONFLICT);
    let found = there.files.conflicting_lock(request(other, LockKind::Exclusive)).await.unwrap().unwrap();
    assert_eq!((found.kind, found.pid), (LockKind::Shared, 0));
    here.close(second).await.unwrap();
    assert_eq!(try_lock(&there, other).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn s79_creators_of_one_name_exclude_each_other_and_keep_the_data() {
    for mode in [WRITE, TRUNCATE] {
        let ([here, there], _) = two_mounts();
        let (first, second) = (here.open("f", mode).await.unwrap(), there.open("f", mode).await.unwrap());
        try_lock(&here, first).await.unwrap();
        here.write(first, 0, b"first").await.unwrap();
        here.flush(first).await.unwrap();
        assert_eq!(try_lock(&there, second).await, CONFLICT);
        here.write(first, 5, b" again").await.unwrap();
        here.close(first).await.unwrap();
        try_lock(&there, second).await.unwrap();
        assert_eq!(there.read(second).await.unwrap(), b"first again");
        there.close(second).await.unwrap();
        assert_eq!(here.committed_data("f").unwrap(), b"first again");
    }
}

#[tokio::test(start_paused = true)]
async fn s79_lock_never_commits_a_new_file_over_that_of_another_mount() {
    let ([here, there], state) = two_mounts();
    let handle = here.open("f", WRITE).await.unwrap();
    here.write(handle, 0, b"mine").await.unwrap();
    there.put("f", b"theirs").await.unwrap();
    assert!(matches!(try_lock(&here, handle).await, Err(LockFailure::Failed(error)) if error.errno() == Errno::EEXIST));
    assert_eq!(here.committed_data("f").unwrap(), b"theirs");
    assert!(state.borrow().held.is_empty());
}

#[tokio::test(start_paused = true)]
async fn s79_waiter_sees_that_the_holder_deleted_the_lock_file() {
    for mode in [WRITE, TRUNCATE] {
        let ([here, there], _) = two_mounts();
        here.defer_names().await;
        here.store.put("lock", b"pid");
        let (holder, waiter) = (here.open("lock", mode).await.unwrap(), there.open("lock", mode).await.unwrap());
        try_lock(&here, holder).await.unwrap();
        here.unlink("lock").await.unwrap();
        here.close(holder).await.unwrap();
        try_lock(&there, waiter).await.unwrap();
        assert_eq!(there.stat("lock").await.map(drop), Err(FsError::NotFound));
        there.close(waiter).await.unwrap();
        assert_eq!((here.store.keys(), there.files.lost_files()), (vec![], vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn s78_lock_file_shows_other_files_that_are_open_for_writing() {
    let ([here, there], _) = two_mounts();
    here.store.put("data", b"old");
    let (data, lock) = (here.open("data", WRITE).await.unwrap(), here.open("lock", WRITE).await.unwrap());
    there.put("data", b"newer").await.unwrap();
    try_lock(&here, lock).await.unwrap();
    assert_eq!(here.read(data).await.unwrap(), b"newer");
}

#[tokio::test(start_paused = true)]
async fn s78_shared_lock_cannot_be_upgraded_after_a_write_that_ignored_it() {
    let ([here, _], _) = two_mounts();
    here.store.put("db", b"old");
    let handle = here.open("db", WRITE).await.unwrap();
    let byte = |kind, at| Lock { range: LockRange { first: at, last: at }, ..request(handle, kind) };
    take(&here, byte(LockKind::Shared, 0), false).await.unwrap();
    here.store.put("db", b"new");
    take(&here, byte(LockKind::Exclusive, 1), false).await.unwrap();
    assert_eq!(here.read(handle).await.unwrap(), b"new");
    let upgraded = take(&here, byte(LockKind::Exclusive, 0), false).await;
    assert!(matches!(upgraded, Err(LockFailure::Failed(error)) if error.errno() == Errno::ESTALE));
    unlock(&here, handle).await.unwrap();
    for kind in [LockKind::Shared, LockKind::Exclusive] {
        take(&here, byte(kind, 0), false).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn s60_abandoned_request_leaves_no_lock_and_a_delayed_release_completes() {
    let ([here, there], state) = two_mounts();
    here.store.put("f", b"data");
    let (handle, other) = (here.open("f", WRITE).await.unwrap(), there.open("f", WRITE).await.unwrap());
    state.send_modify(|state| state.is_paused = true);
    let timed_out = CancellationToken::new();
    let mut locking = pin!(run_for_caller(timed_out.clone(), try_lock(&here, handle)));
    assert!(poll!(&mut locking).is_pending() && !state.borrow().held.is_empty());
    timed_out.cancel();
    state.send_modify(|state| state.is_paused = false);
    assert_eq!(locking.await, Err(FsError::Abandoned.into()));
    take(&there, request(other, LockKind::Exclusive), true).await.unwrap();

    state.send_modify(|state| state.is_paused = true);
    unlock(&there, other).await.unwrap();
    assert_eq!(try_lock(&here, handle).await, CONFLICT);
    state.send_modify(|state| state.is_paused = false);
    take(&here, request(handle, LockKind::Exclusive), true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn s80_changes_made_under_a_lost_lock_are_discarded_at_the_unlock() {
    let ([here, _], state) = two_mounts();
    let lock = here.open("lock", WRITE).await.unwrap();
    try_lock(&here, lock).await.unwrap();
    let data = here.open("data", WRITE).await.unwrap();
    here.write(data, 0, b"unprotected").await.unwrap();
    state.send_modify(|state| state.expired.extend([0]));
    for result in [try_lock(&here, lock).await, unlock(&here, lock).await] {
        assert!(matches!(result, Err(LockFailure::Failed(error)) if error.errno() == Errno::EIO));
    }
    assert_eq!(here.close(data).await.unwrap_err().errno(), Errno::EIO);
    assert_eq!(here.committed_data("data"), None);
}

#[tokio::test(start_paused = true)]
async fn s81_local_lock_and_unlock_commit_nothing() {
    let kernel = Kernel::new();
    let (first, second) = (kernel.open("f", WRITE).await.unwrap(), kernel.open("f", WRITE).await.unwrap());
    try_lock(&kernel, first).await.unwrap();
    kernel.write(first, 0, b"data").await.unwrap();
    assert_eq!(try_lock(&kernel, second).await, CONFLICT);
    unlock(&kernel, first).await.unwrap();
    assert_eq!(try_lock(&kernel, second).await, Ok(()));
    assert!(kernel.committed_data("f").is_none());
}

#[tokio::test(start_paused = true)]
async fn s81_local_lock_that_waits_for_the_store_blocks_no_unlock_and_can_be_interrupted() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"data");
    let (first, second) = (kernel.open("f", READ).await.unwrap(), kernel.open("f", READ).await.unwrap());
    take(&kernel, request(first, LockKind::Shared), false).await.unwrap();
    kernel.store.pause_after(0);
    let interrupted = CancellationToken::new();
    let mut locking = pin!(run_for_caller(interrupted.clone(), take(&kernel, request(second, LockKind::Shared), true)));
    assert!(poll!(&mut locking).is_pending());
    assert!(poll!(pin!(unlock(&kernel, first))).is_ready());
    interrupted.cancel();
    assert!(poll!(&mut locking).is_ready());
    kernel.store.resume();
    assert_eq!(try_lock(&kernel, first).await, Ok(()));
    assert_eq!(kernel.read(second).await.unwrap(), b"data");
}
