//! Operations on keys that both mounts and the command line change.

use rand::RngExt;

use crate::soak::client::{Client, Recorded};
use crate::soak::content::HEADER_BYTES;
use crate::soak::event::Place;
use crate::soak::worker::{INLINE_BYTES, WORKERS_PER_MOUNT, Worker};
use crate::soak::writer::Writer;

const LOGS: [&str; 2] = ["log-0", "log-1"];

pub(super) fn prepare(client: &Client) -> Recorded {
    LOGS.iter().try_for_each(|key| client.put(key, &[]))
}

fn shared_key(slot: usize) -> String {
    format!("shared-{slot}")
}

/// Picks the home mount or the command line for a change. On each mount, only one worker changes a given shared key.
fn pick_write_place(worker: &mut Worker) -> Place {
    if worker.random.random_bool(0.2) { Place::CommandLine } else { worker.home }
}

pub(super) fn overwrite(worker: &mut Worker) -> Recorded {
    let place = pick_write_place(worker);
    worker.write(place, &shared_key(worker.slot)).map(drop)
}

/// Writes a temporary file and renames it over the shared key.
pub(super) fn rename_over(worker: &mut Worker) -> Recorded {
    let (place, temporary, key) = (pick_write_place(worker), worker.new_key("temporary"), shared_key(worker.slot));
    let bytes = worker.write(place, &temporary)?;
    worker.client.rename(place, &temporary, &key, &bytes, false)?;
    worker.read_anywhere(&key)
}

pub(super) fn delete(worker: &mut Worker) -> Recorded {
    let place = pick_write_place(worker);
    worker.client.delete(place, &shared_key(worker.slot), true)
}

pub(super) fn read(worker: &mut Worker) -> Recorded {
    let key = shared_key(worker.random.random_range(0..WORKERS_PER_MOUNT));
    worker.read_anywhere(&key)
}

/// Appends up to three records with one `write` each, and commits them together.
pub(super) fn append_to_log(worker: &mut Worker) -> Recorded {
    let key = worker.pick(&LOGS);
    let mut writer = Writer::open_log(&worker.client, worker.home, key)?;
    for _ in 0..worker.random.random_range(1..=3) {
        let longest = worker.pick(&[200, 200, 200, 2 * INLINE_BYTES]);
        let length = worker.random.random_range(HEADER_BYTES..longest);
        writer.write(&worker.client.new_bytes(length), length)?;
    }
    writer.close().map(drop)
}

pub(super) fn read_log(worker: &mut Worker) -> Recorded {
    let key = worker.pick(&LOGS);
    worker.read_anywhere(key)
}
