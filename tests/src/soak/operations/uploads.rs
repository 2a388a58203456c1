//! Multipart uploads, and races between conditional writes, through the gateway.

use std::time::Duration;

use rand::RngExt;

use super::objects::gateway_of;
use super::run_simultaneously;
use crate::s3_client::Condition;
use crate::soak::client::Recorded;
use crate::soak::content::HEADER_BYTES;
use crate::soak::event::{Event, Race};
use crate::soak::gateway::object_key;
use crate::soak::reader;
use crate::soak::worker::{CELL_BYTES, Worker};
use crate::wait;

/// The smallest size that S3 allows for a part other than the last. It is a multiple of the row size.
const MIN_PART_BYTES: usize = 5 << 20;
/// Number of attempts for each step of an upload. With the pauses, they outlast a killed gateway.
const MAX_ATTEMPTS: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Number of concurrent writes in a race.
const CONTENDERS: usize = 3;

/// Repeats a failed request, as SDKs do. Every failure is in the history.
fn retry<T>(request: impl Fn() -> Recorded<T>) -> Recorded<T> {
    for _ in 1..MAX_ATTEMPTS {
        if let Ok(response) = request() {
            return Ok(response);
        }
        wait::pause(RETRY_PAUSE);
    }
    request()
}

/// Uploads two parts, reads the object in every way and deletes it. The upload must survive any fault in between.
pub(super) fn upload_large_object(worker: &mut Worker) -> Recorded {
    // The gateway joins a part of whole rows by reference, and copies any other.
    let boundary = MIN_PART_BYTES + worker.pick(&[0, 0, 1]);
    let (key, last_bytes) = (worker.new_key(&object_key("multipart")), worker.length().max(HEADER_BYTES));
    let (gateway, bytes) = (gateway_of(worker), worker.client.new_bytes(boundary + last_bytes));
    let upload = gateway.create_upload(&key)?;
    let upload_part = |number, bytes: &[u8]| retry(|| gateway.upload_part(&key, &upload, number, bytes));
    if worker.random.random() {
        // The last upload of a number wins. This one is not retried, so that it cannot arrive late.
        gateway.upload_part(&key, &upload, 2, &worker.new_bytes())?;
    }
    let second = upload_part(2, &bytes[boundary..])?;
    let etags = [upload_part(1, &bytes[..boundary])?, second];
    retry(|| gateway.complete(&key, &upload, &etags, &bytes))?;
    gateway.get_range(&key, boundary - worker.random.random_range(1..CELL_BYTES)..boundary + CELL_BYTES)?;
    gateway.get(&key)?;
    reader::read(&worker.client, worker.other_mount, &key)?;
    gateway.delete(&key)
}

pub(super) fn abort(worker: &mut Worker) -> Recorded {
    let (key, bytes, gateway) = (worker.new_key(&object_key("aborted")), worker.new_bytes(), gateway_of(worker));
    let upload = gateway.create_upload(&key)?;
    gateway.upload_part(&key, &upload, 1, &bytes)?;
    gateway.abort(&key, &upload, &bytes)?;
    gateway.get(&key)
}

pub(super) fn race_to_create(worker: &mut Worker) -> Recorded {
    let key = worker.new_key(&object_key("created"));
    race(worker, &key, Condition::Absent)
}

pub(super) fn race_to_replace(worker: &mut Worker) -> Recorded {
    let key = worker.new_key(&object_key("replaced"));
    let etag = gateway_of(worker).put(&key, &worker.new_bytes())?;
    race(worker, &key, Condition::Matches(&etag))
}

/// Sends concurrent writes with a condition that holds for only one, and then a late write with the same condition.
fn race(worker: &mut Worker, key: &str, condition: Condition) -> Recorded {
    // An empty winner could have the same `ETag` as the object that it replaces.
    let mut contender = || {
        let length = worker.length().max(HEADER_BYTES);
        (worker.client.new_bytes(length), worker.random.random_bool(0.3))
    };
    let (contenders, late) = ([(); CONTENDERS].map(|()| contender()), contender());
    let (gateway, start) = (gateway_of(worker), worker.client.clock().now());
    let attempt = |(bytes, is_multipart): &(Vec<u8>, bool)| {
        if *is_multipart { gateway.upload_if(key, bytes, condition) } else { gateway.put_if(key, bytes, condition) }
    };
    let mut results = run_simultaneously(&contenders, attempt);
    if results.contains(&Ok(true)) {
        results.push(attempt(&late));
    }
    let winners = results.iter().filter(|result| **result == Ok(true)).count();
    let errors = results.iter().filter(|result| result.is_err()).count();
    let span = worker.client.clock().since(start);
    worker.client.record(&Event::Race(Race { key: key.to_owned(), span, winners, errors }));
    gateway.get(key)?;
    gateway.delete(key)
}
