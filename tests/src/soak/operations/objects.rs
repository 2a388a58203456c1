//! Operations on the objects in the gateway's bucket.
//!
//! Both S3 workers and the command line change the shared objects. The mounts only read objects, because a flat mount
//! cannot create a key with a slash (S31).

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::soak::client::Recorded;
use crate::soak::event::Place;
use crate::soak::gateway::{Gateway, MAX_PAGE_KEYS, object_key};
use crate::soak::worker::{CELL_BYTES, ROW_BYTES, Worker};
use crate::soak::worker_state::PrivateFile;

const SHARED_OBJECTS: usize = 3;
/// Number of private objects per worker.
const POOL_OBJECTS: usize = 4;

pub(super) fn gateway_of(worker: &Worker) -> Gateway {
    worker.client.gateway().expect("S3 workers run only if there is a gateway")
}

fn pick_shared_key(worker: &mut Worker) -> String {
    object_key(&format!("shared-{}", worker.random.random_range(0..SHARED_OBJECTS)))
}

/// Takes an object out of the pool. It returns there only after a success, when its contents are known.
fn take_from_pool(worker: &mut Worker) -> Recorded<PrivateFile> {
    if worker.state.edited.len() < POOL_OBJECTS {
        let (key, bytes) = (worker.new_key(&object_key("own")), worker.new_bytes());
        gateway_of(worker).put(&key, &bytes)?;
        return Ok(PrivateFile { key, bytes });
    }
    let index = worker.random.random_range(0..worker.state.edited.len());
    Ok(worker.state.edited.swap_remove(index))
}

/// Reads an object in a random way.
fn read(worker: &mut Worker, key: &str) -> Recorded {
    let gateway = gateway_of(worker);
    match worker.random.random_range(0..10) {
        0 => worker.client.cat(key),
        1 => gateway.head(key),
        2..6 => {
            let start = worker.length() / worker.pick(&[1, 2, 50]);
            gateway.get_range(key, start..start + worker.pick(&[100, CELL_BYTES, ROW_BYTES + 1]))
        }
        _ => gateway.get(key),
    }
}

pub(super) fn overwrite(worker: &mut Worker) -> Recorded {
    let (PrivateFile { key, .. }, bytes) = (take_from_pool(worker)?, worker.new_bytes());
    gateway_of(worker).put(&key, &bytes)?;
    worker.state.edited.push(PrivateFile { key: key.clone(), bytes });
    read(worker, &key)
}

/// Copies a private object over a shared one. Sometimes deletes the source, with which the copy shares its data.
pub(super) fn copy(worker: &mut Worker) -> Recorded {
    let (source, key, gateway) = (take_from_pool(worker)?, pick_shared_key(worker), gateway_of(worker));
    gateway.copy(&source.key, &key, &source.bytes)?;
    if worker.random.random() {
        gateway.delete(&source.key)?;
    } else {
        worker.state.edited.push(source);
    }
    read(worker, &key)
}

pub(super) fn delete(worker: &mut Worker) -> Recorded {
    let PrivateFile { key, .. } = take_from_pool(worker)?;
    gateway_of(worker).delete(&key)?;
    read(worker, &key)
}

pub(super) fn overwrite_shared(worker: &mut Worker) -> Recorded {
    let (key, bytes) = (pick_shared_key(worker), worker.new_bytes());
    if worker.random.random_bool(0.2) {
        worker.client.put(&key, &bytes)?;
    } else {
        gateway_of(worker).put(&key, &bytes)?;
    }
    read(worker, &key)
}

pub(super) fn delete_shared(worker: &mut Worker) -> Recorded {
    let key = pick_shared_key(worker);
    if worker.random.random_bool(0.2) {
        worker.client.delete(Place::CommandLine, &key, true)?;
    } else {
        gateway_of(worker).delete(&key)?;
    }
    read(worker, &key)
}

pub(super) fn read_shared(worker: &mut Worker) -> Recorded {
    let key = pick_shared_key(worker);
    read(worker, &key)
}

/// Lists the bucket, usually in several pages, and reads one of the objects.
pub(super) fn list(worker: &mut Worker) -> Recorded {
    let keys = gateway_of(worker).list(worker.pick(&[2, 7, MAX_PAGE_KEYS]))?;
    keys.choose(&mut worker.random).map_or(Ok(()), |key| read(worker, key))
}

/// Reads a shared object as a file. In a run without a gateway, the file never exists.
pub(super) fn read_on_mount(worker: &mut Worker) -> Recorded {
    let key = pick_shared_key(worker);
    worker.read_anywhere(&key)
}
