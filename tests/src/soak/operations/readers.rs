//! Listings, and reads of files that other workers or the other mount change.

use std::time::Duration;

use rand::seq::IndexedRandom;

use super::run_simultaneously;
use crate::soak::client::Recorded;
use crate::soak::file_group::GROUP_PREFIX;
use crate::soak::reader::{self, Reader};
use crate::soak::worker::{CELL_BYTES, INLINE_BYTES, ROW_BYTES, Worker};
use crate::soak::writer;
use crate::wait;

const REMOTE_PREFIX: &str = "remote";
/// Number of remote keys per worker. It is large enough that each key stays unused for longer than a mount may lag.
const REMOTE_KEYS: usize = 10;
const SIMULTANEOUS_READERS: usize = 4;
/// Time for a change notification to reach the other mount. No check depends on it.
const NOTIFICATION_DELAY: Duration = Duration::from_millis(200);

pub(super) fn list(worker: &mut Worker) -> Recorded {
    let place = worker.pick_read_place();
    worker.state.listed = worker.client.list(place)?;
    // Other readers would refresh the stale cached pages that the remote-key operations test.
    worker.state.listed.retain(|key| !key.starts_with(REMOTE_PREFIX));
    // The files of a group are both renamed and overwritten, so a handle could follow one to another key (S9).
    worker.state.listed.retain(|key| !key.starts_with(GROUP_PREFIX));
    Ok(())
}

/// Picks a random key from the latest listing.
pub(super) fn listed_key(worker: &mut Worker) -> Recorded<String> {
    if worker.state.listed.is_empty() {
        list(worker)?;
    }
    Ok(worker.state.listed.choose(&mut worker.random).cloned().unwrap_or_else(|| worker.new_key("missing")))
}

pub(super) fn stat(worker: &mut Worker) -> Recorded {
    let key = listed_key(worker)?;
    worker.client.stat(worker.home, &key)
}

pub(super) fn read(worker: &mut Worker) -> Recorded {
    let key = listed_key(worker)?;
    worker.read_anywhere(&key)
}

/// Returns the least recently written remote key, or creates a new one.
fn take_remote_key(worker: &mut Worker) -> Recorded<String> {
    if worker.state.remote.len() >= REMOTE_KEYS
        && let Some(key) = worker.state.remote.pop_front()
    {
        return Ok(key);
    }
    let key = worker.new_key(REMOTE_PREFIX);
    overwrite_remotely(worker, &key)?;
    Ok(key)
}

fn overwrite_remotely(worker: &mut Worker, key: &str) -> Recorded {
    let length = worker.pick(&[CELL_BYTES, ROW_BYTES, ROW_BYTES]);
    writer::write(&worker.client, worker.other_mount, key, &worker.client.new_bytes(length), length)
}

/// Opens a file from several threads concurrently, while the kernel still caches its previous version.
pub(super) fn open_together(worker: &mut Worker) -> Recorded {
    let key = take_remote_key(worker)?;
    let (client, mounts) = (&worker.client, [worker.home; SIMULTANEOUS_READERS]);
    run_simultaneously(&mounts, |mount| reader::read(client, *mount, &key)).into_iter().collect::<Recorded>()?;
    overwrite_remotely(worker, &key)?;
    worker.state.remote.push_back(key);
    Ok(())
}

/// Calls `fstat` between cached reads, while the other mount overwrites the file.
pub(super) fn fstat_between_reads(worker: &mut Worker) -> Recorded {
    let key = take_remote_key(worker)?;
    reader::read(&worker.client, worker.home, &key)?;
    let Some(mut reader) = Reader::open(&worker.client, worker.home, &key)? else { return Ok(()) };
    reader.read(INLINE_BYTES)?;
    overwrite_remotely(worker, &key)?;
    worker.state.remote.push_back(key);
    for _ in 0..2 {
        wait::pause(NOTIFICATION_DELAY);
        for _ in 0..4 {
            reader.fstat()?;
            reader.read(INLINE_BYTES)?;
        }
    }
    reader.finish()
}
