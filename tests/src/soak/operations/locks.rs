//! Read-modify-write under a lock, on files that the workers of both mounts share.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl as control};
use rand::RngExt;

use super::long_lived;
use crate::soak::client::{Client, Recorded, Target};
use crate::soak::content::Content;
use crate::soak::event::{Access, ChangeKind, Event, Lock, Observation, Outcome};
use crate::soak::worker::Worker;
use crate::wait;

/// Time for which a lock stays held after the change, to make other workers wait for it.
const LOCK_HOLD_TIME: Duration = Duration::from_millis(150);
/// File size. It is less than a page, so that one `pwrite` replaces the contents atomically.
const RECORD_BYTES: usize = 4000;
const FLOCK_KEY: &str = "flock";
const FCNTL_KEY: &str = "fcntl";

pub(super) fn prepare(client: &Client) -> Recorded {
    [FLOCK_KEY, FCNTL_KEY].into_iter().try_for_each(|key| client.put(key, &client.new_bytes(RECORD_BYTES)))
}

/// Locks a read-only handle and overwrites the file through another one, as `flock FILE sh -c '... >FILE'` does.
pub(super) fn flock(worker: &mut Worker) -> Recorded {
    if worker.keeps_readers() {
        return long_lived::read(worker);
    }
    let exclusive = worker.random.random_bool(0.8);
    let target = worker.client.target(worker.home, FLOCK_KEY, Access::Read)?;
    let file = target.call("open", || File::open(target.path()))?;
    target.call("flock", || if exclusive { file.lock() } else { file.lock_shared() })?;
    while_locked(&target, &file, exclusive, || worker.write(worker.home, FLOCK_KEY).map(drop))
}

/// Takes a write lock and changes the file in place, or takes a read lock on a read-only handle, as databases do.
pub(super) fn fcntl(worker: &mut Worker) -> Recorded {
    if worker.keeps_readers() {
        return long_lived::read(worker);
    }
    let exclusive = worker.random.random_bool(0.7);
    let target = worker.client.target(worker.home, FCNTL_KEY, Access::Write)?;
    let file = target.call("open", || File::options().read(true).write(exclusive).open(target.path()))?;
    target.call("fcntl", || lock_whole_file(&file, exclusive))?;
    while_locked(&target, &file, exclusive, || {
        let (start, bytes) = (target.now(), worker.client.new_bytes(RECORD_BYTES));
        let written = target.call("pwrite", || file.write_all_at(&bytes, 0));
        let result = written.and_then(|()| target.call("fsync", || file.sync_all()));
        // Waiting workers share the write session, and their `close` may commit it.
        let outcome = if result.is_ok() { Outcome::Done } else { Outcome::Unknown };
        target.record_change(start, ChangeKind::Replace, Some(&bytes), outcome);
        result
    })
}

fn lock_whole_file(file: &File, exclusive: bool) -> io::Result<()> {
    let l_type = if exclusive { libc::F_WRLCK } else { libc::F_RDLCK }.try_into().expect("lock types fit in l_type");
    control(file, FcntlArg::F_SETLKW(&libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 }))?;
    Ok(())
}

/// Reads the locked handle, which must return the current version, and applies `change` if the lock is exclusive.
fn while_locked(target: &Target, mut file: &File, exclusive: bool, change: impl FnOnce() -> Recorded) -> Recorded {
    let (start, mut bytes) = (target.now(), Vec::new());
    target.call("read", || file.read_to_end(&mut bytes))?;
    target.record_read(start, target.now(), Observation::Content(Some(Content::describe(&bytes))));
    let result = if exclusive { change() } else { Ok(()) };
    wait::pause(LOCK_HOLD_TIME);
    let span = target.client.clock().since(start);
    target.client.record(&Event::Lock(Lock { key: target.key.clone(), place: target.place, span, exclusive }));
    result
}
