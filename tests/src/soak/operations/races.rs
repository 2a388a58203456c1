//! Operations in which both mounts race for the same name.

use std::fs::File;
use std::io::Write;

use super::run_simultaneously;
use crate::soak::client::{Client, Recorded, ignore_errno};
use crate::soak::event::{Access, ChangeKind, Event, Outcome, Place, Race};
use crate::soak::worker::{INLINE_BYTES, Worker};

/// Makes both mounts race to rename the same file.
pub(super) fn rename(worker: &mut Worker) -> Recorded {
    let key = worker.new_key("job");
    let bytes = worker.write(worker.home, &key)?;
    worker.client.stat(worker.other_mount, &key)?;
    let client = &worker.client;
    let claimed = |mount| format!("{key}-{mount}");
    let winners = race(client, &key, |mount| client.rename(mount, &key, &claimed(mount), &bytes, true));
    winners.into_iter().try_for_each(|mount| verify_and_delete(client, mount, &claimed(mount)))
}

/// Makes both mounts race to create the same file with `O_EXCL` (S2).
pub(super) fn create_exclusively(worker: &mut Worker) -> Recorded {
    let (key, length) = (worker.new_key("exclusive"), worker.pick(&[100, INLINE_BYTES + 1]));
    let client = &worker.client;
    let winners = race(client, &key, |mount| {
        let (target, bytes) = (client.target(mount, &key, Access::Write)?, client.new_bytes(length));
        let create = || {
            let mut file = File::create_new(target.path())?;
            file.write_all(&bytes)?;
            Ok(nix::unistd::close(file)?)
        };
        let result = target.call("exclusive create", || ignore_errno(libc::EEXIST, create()));
        let outcome = if result == Ok(None) { Outcome::Failed } else { Outcome::of_commit(&result) };
        target.record_change(target.opened, ChangeKind::Replace, Some(&bytes), outcome);
        Ok(result?.is_some())
    });
    winners.first().map_or(Ok(()), |mount| verify_and_delete(client, *mount, &key))
}

/// Runs `attempt` on both mounts concurrently, and returns the mounts on which it succeeded.
fn race(client: &Client, key: &str, attempt: impl Fn(Place) -> Recorded<bool> + Sync) -> Vec<Place> {
    let start = client.clock().now();
    let results = run_simultaneously(&Place::MOUNTS, |mount| (*mount, attempt(*mount)));
    let errors = results.iter().filter(|(_, result)| result.is_err()).count();
    let winners: Vec<Place> =
        results.iter().filter(|(_, result)| *result == Ok(true)).map(|(mount, _)| *mount).collect();
    let span = client.clock().since(start);
    client.record(&Event::Race(Race { key: key.to_owned(), span, winners: winners.len(), errors }));
    winners
}

fn verify_and_delete(client: &Client, mount: Place, key: &str) -> Recorded {
    client.cat(key)?;
    client.delete(mount, key, false)
}
