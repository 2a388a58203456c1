use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

use super::{LOCKS_PER_FILE_LIMIT, Lock, LockError, LockFamily, LockKind, LockOwner, LockRange, LockTable};
use crate::filesystem::posix::Inode;
use LockKind::{Exclusive, Shared};

const FILE: Inode = Inode::from_raw(20);
const OTHER_FILE: Inode = Inode::from_raw(21);

fn fcntl(id: u64, kind: LockKind, first: u64, last: u64) -> Lock {
    let owner = LockOwner { family: LockFamily::Fcntl, id };
    Lock { owner, kind, range: LockRange { first, last }, pid: 1, handle: id }
}

fn flock(id: u64, kind: LockKind) -> Lock {
    Lock { owner: LockOwner { family: LockFamily::Flock, id }, ..fcntl(id, kind, 0, u64::MAX) }
}

#[test]
fn flock_and_fcntl_locks_do_not_conflict() {
    let mut table = LockTable::default();
    assert_eq!(table.lock(FILE, flock(1, Exclusive)), Ok(()));
    assert_eq!(table.lock(FILE, fcntl(2, Exclusive, 0, u64::MAX)), Ok(()));
    assert_eq!(table.lock(FILE, flock(3, Shared)), Err(LockError::Conflict));
    assert_eq!(table.lock(OTHER_FILE, flock(3, Shared)), Ok(()));
}

#[test]
fn failed_flock_conversion_gives_up_the_old_lock() {
    let mut table = LockTable::default();
    for id in [1, 2] {
        table.lock(FILE, flock(id, Shared)).unwrap();
    }
    assert_eq!(table.lock(FILE, flock(1, Exclusive)), Err(LockError::Conflict));
    assert_eq!(table.lock(FILE, flock(2, Exclusive)), Ok(()));
}

#[test]
fn releasing_a_handle_releases_only_its_locks() {
    let mut table = LockTable::default();
    for id in [1, 2] {
        table.lock(FILE, flock(id, Shared)).unwrap();
    }
    table.note_close(FILE, 1);
    assert!(!table.may_be_released(FILE, &flock(3, Exclusive)));
    assert!(table.may_be_released(FILE, &flock(2, Exclusive)));
    assert!(table.release_handle(FILE, 1) && !table.release_handle(FILE, 1));
    assert!(table.is_locked_by(FILE, flock(2, Shared).owner));
    assert!(table.release_owner(FILE, flock(2, Shared).owner));
    assert!(!table.is_locked(FILE) && table.closed_handles.is_empty());
}

#[test]
fn waiting_in_a_cycle_is_a_deadlock() {
    let mut table = LockTable::default();
    table.lock(FILE, fcntl(1, Exclusive, 0, 0)).unwrap();
    table.lock(FILE, fcntl(2, Exclusive, 1, 1)).unwrap();
    table.lock(OTHER_FILE, fcntl(3, Exclusive, 0, 0)).unwrap();
    let first = table.wait(FILE, fcntl(1, Exclusive, 1, 1)).unwrap();
    table.wait(OTHER_FILE, fcntl(2, Shared, 0, 0)).unwrap();
    assert_eq!(table.wait(FILE, fcntl(3, Shared, 0, 0)), Err(LockError::Deadlock));
    table.stop_waiting(first);
    assert!(table.wait(FILE, fcntl(3, Shared, 0, 0)).is_ok());
}

#[test]
fn lock_past_the_limit_is_refused_and_changes_nothing() {
    let mut table = LockTable::default();
    let limit = LOCKS_PER_FILE_LIMIT as u64;
    table.replace(FILE, (0..limit).map(|index| fcntl(1, Shared, 4 * index, 4 * index + 2)).collect()).unwrap();
    assert_eq!(table.lock(FILE, fcntl(2, Shared, 0, 0)), Err(LockError::TooMany));
    let middle = fcntl(1, Shared, 1, 1);
    assert_eq!(table.unlock(FILE, middle.owner, middle.range), Err(LockError::TooMany));
    assert_eq!(table.lock(FILE, fcntl(1, Shared, 3, 3)), Ok(()), "merging needs no further entry");
    assert_eq!(table.count, LOCKS_PER_FILE_LIMIT - 1);
}

proptest! {
    #[test]
    fn table_agrees_with_a_lock_for_each_byte(
        steps in proptest::collection::vec((0..3_usize, 0..3_usize, 0..12_usize, 0..6_usize), 1..60),
    ) {
        let mut table = LockTable::default();
        let mut model: [[Option<LockKind>; 18]; 3] = [[None; 18]; 3];
        for (owner, action, first, length) in steps {
            let (kind, bytes) = ([Some(Shared), Some(Exclusive), None][action], first..=first + length);
            let request = fcntl(owner as u64, kind.unwrap_or(Shared), first as u64, (first + length) as u64);
            let others = (0..3).filter(|other| *other != owner);
            let mut held = others.flat_map(|other| model[other][bytes.clone()].to_vec()).flatten();
            let conflicts = kind.is_some_and(|kind| held.any(|held| held == Exclusive || kind == Exclusive));
            let result = match kind {
                Some(_) => table.lock(FILE, request),
                None => table.unlock(FILE, request.owner, request.range),
            };
            prop_assert_eq!(result, if conflicts { Err(LockError::Conflict) } else { Ok(()) });
            if !conflicts {
                model[owner][bytes].fill(kind);
            }
            let mut expected = Vec::new();
            for (owner, bytes) in (0..).zip(&model) {
                let mut first = 0;
                for run in bytes.chunk_by(|one, other| one == other) {
                    expected.extend(run[0].map(|kind| fcntl(owner, kind, first, first + run.len() as u64 - 1)));
                    first += run.len() as u64;
                }
            }
            prop_assert_eq!((table.locks(FILE).len(), table.count), (expected.len(), expected.len()));
            prop_assert!(expected.iter().all(|lock| table.locks(FILE).contains(lock)));
        }
    }
}
