//! Operations that record the state of a group of private files, and later compare `--at` with the record.
//!
//! An operation takes the worker's group and returns it only on success, because its state is unknown after a failure.
//! The points that were recorded before the failure stay valid.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::soak::client::{Client, Recorded};
use crate::soak::clock::Time;
use crate::soak::event::{Access, ChangeKind, ComparisonKind, Outcome, Place};
use crate::soak::file_group::{FileGroup, GROUP_PREFIX, GroupFile};
use crate::soak::point::Point;
use crate::soak::worker::{INLINE_BYTES, Worker};
use crate::soak::writer;

/// The number of newest versions of a key that the masters never thin out.
const UNTHINNED_VERSIONS: usize = 32;
/// Maximum number of changes between two points.
const CHANGES_PER_POINT: usize = 4;
/// Maximum number of changes of a group. It leaves two versions per change, and some for the group's end, so that times
/// stay exact.
const CHANGES_PER_GROUP: usize = UNTHINNED_VERSIONS / 2 - 2;
/// Number of overwrites that push all earlier versions of a key into thinning.
const THINNING_WRITES: usize = UNTHINNED_VERSIONS + 4;
/// Maximum number of points that a worker keeps.
const MAX_POINTS: usize = 6;
const MODES: [u32; 4] = [0o600, 0o640, 0o664, 0o755];
/// The mode of the temporary files that workers pass to `cairn put`.
const PUT_MODE: u32 = 0o600;
const PERMISSION_BITS: u32 = 0o777;

/// Changes the group, and records its new state as a time or a snapshot.
pub(super) fn record(worker: &mut Worker) -> Recorded {
    let Some(group) = change_group(worker)? else { return Ok(()) };
    // The workers' first points include both kinds.
    let is_time = if worker.state.points.is_empty() { worker.slot.is_multiple_of(2) } else { worker.random.random() };
    let point = if is_time { Point::now(&group) } else { Point::snapshot(&worker.client, &group)? };
    worker.state.points.push(point);
    if group.changes + CHANGES_PER_POINT <= CHANGES_PER_GROUP {
        worker.state.group = Some(group);
    } else {
        undelete_and_remove(worker, group)?;
    }
    while worker.state.points.len() > MAX_POINTS {
        // A random choice lets some points outlast many faults.
        let index = worker.random.random_range(0..worker.state.points.len());
        worker.state.points.swap_remove(index).finish(&worker.client)?;
    }
    Ok(())
}

pub(super) fn compare(worker: &mut Worker) -> Recorded {
    worker.state.points.choose(&mut worker.random).map_or(Ok(()), |point| point.compare(&worker.client))
}

pub(super) fn undelete(worker: &mut Worker) -> Recorded {
    change_group(worker)?.map_or(Ok(()), |group| undelete_and_remove(worker, group))
}

/// Overwrites, deletes and creates a file in a new directory, and reverts it to the point that `cairn changes` shows.
pub(super) fn revert_tree(worker: &mut Worker) -> Recorded {
    let mut group = FileGroup::new(worker.new_key(GROUP_PREFIX) + "/");
    let [overwritten, deleted, created] = group.keys();
    for key in [&overwritten, &deleted] {
        group.insert(key.clone(), GroupFile { bytes: worker.write(Place::CommandLine, key)?, mode: PUT_MODE });
    }
    worker.write(Place::CommandLine, &overwritten)?;
    worker.client.delete(Place::CommandLine, &deleted, false)?;
    worker.write(Place::CommandLine, &created)?;
    let target = worker.client.target(Place::CommandLine, &group.prefix, Access::Read)?;
    let changes = target.command(&["changes", &group.prefix, "--pause", "0s", "--limit", "3", "--json"], &[])?;
    let first = changes.json_lines::<serde_json::Value>().pop().unwrap_or_default();
    // Without a point, the revert fails, which is a finding.
    let point = first["before"].as_str().unwrap_or_default();
    let command = ["revert", "-r", &group.prefix, "--at", point, "--yes", "--no-undo"];
    restore_and_remove(&worker.client, &group, &command, Some(&created))
}

/// Overwrites a file until its versions are thinned out, which must not affect snapshots. Ends the group.
pub(super) fn thin_out(worker: &mut Worker) -> Recorded {
    let Some(mut group) = worker.state.group.take() else { return Ok(()) };
    let times: Vec<Point> = worker.state.points.extract_if(.., |point| point.is_time_of(&group)).collect();
    times.into_iter().try_for_each(|point| point.finish(&worker.client))?;
    let mut entry = group.files.first_entry().expect("a group keeps at least one file");
    for _ in 0..THINNING_WRITES {
        entry.get_mut().bytes = worker.client.new_bytes(INLINE_BYTES);
        writer::write(&worker.client, worker.home, entry.key(), &entry.get().bytes, INLINE_BYTES)?;
    }
    undelete_and_remove(worker, group)
}

/// Takes the worker's group or starts one, and changes it. Returns `None` if the mount lost a change.
fn change_group(worker: &mut Worker) -> Recorded<Option<FileGroup>> {
    let start = worker.client.clock().now();
    let mut group = worker.state.group.take().unwrap_or_else(|| FileGroup::new(worker.new_key(GROUP_PREFIX) + "-"));
    for _ in 0..worker.random.random_range(1..=CHANGES_PER_POINT) {
        change_file(worker, &mut group)?;
    }
    Ok(sync(worker, &group, start)?.then_some(group))
}

/// Waits for the mount's deferred changes since `start`. Returns true if the masters have applied all of them.
fn sync(worker: &Worker, group: &FileGroup, start: Time) -> Recorded<bool> {
    worker.client.sync_directory(worker.home)?;
    group.compare(&worker.client, ComparisonKind::Synced(worker.home), None, start)
}

fn change_file(worker: &mut Worker, group: &mut FileGroup) -> Recorded {
    let keys = group.keys();
    let index = worker.random.random_range(0..keys.len());
    let key = keys[index].clone();
    group.changes += 1;
    match (worker.random.random_range(0..4), group.files.remove(&key)) {
        // The last file stays, because an expired point would also look like an empty group.
        (0, Some(file)) if !group.files.is_empty() => {
            worker.client.delete(worker.home, &key, false)?;
            group.deleted.insert(key, file);
        }
        (1, Some(file)) => {
            let to = &keys[(index + worker.random.random_range(1..keys.len())) % keys.len()];
            worker.client.rename(worker.home, &key, to, &file.bytes, false)?;
            group.insert(to.clone(), file);
        }
        (2, Some(file)) => {
            let (mode, target) = (worker.pick(&MODES), worker.client.target(worker.home, &key, Access::Write)?);
            target.call("chmod", || fs::set_permissions(target.path(), Permissions::from_mode(mode)))?;
            // A deletion in the same batch would leave the earlier mode in the history.
            target.call("read-only fsync", || File::open(target.path())?.sync_all())?;
            group.insert(key, GroupFile { mode, ..file });
        }
        _ => {
            let bytes = worker.write(worker.home, &key)?;
            let target = worker.client.target(worker.home, &key, Access::Read)?;
            let mode = target.call("stat", || fs::metadata(target.path()))?.permissions().mode() & PERMISSION_BITS;
            group.insert(key, GroupFile { bytes, mode });
        }
    }
    Ok(())
}

/// Deletes the files, undeletes them with those deleted earlier, and deletes them again. The group cannot be used
/// afterwards, because the mount learns of changes on the command line only after a delay.
fn undelete_and_remove(worker: &Worker, mut group: FileGroup) -> Recorded {
    let (client, start) = (&worker.client, worker.client.clock().now());
    group.files.keys().try_for_each(|key| client.delete(worker.home, key, false))?;
    group.deleted.append(&mut group.files);
    if !sync(worker, &group, start)? {
        return Ok(());
    }
    group.files.append(&mut group.deleted);
    restore_and_remove(client, &group, &["undelete", &group.pattern(), "--yes"], None)
}

/// Runs a command that must restore the files of `group` and delete the key `newer`. Then deletes the files.
fn restore_and_remove(client: &Client, group: &FileGroup, command: &[&str], newer: Option<&String>) -> Recorded {
    let target = client.target(Place::CommandLine, &group.prefix, Access::Write)?;
    let result = target.command(command, &[]);
    // A failed command may have restored some of the files.
    let outcome = if result.is_ok() { Outcome::Done } else { Outcome::Unknown };
    for key in group.files.keys().chain(newer) {
        let bytes = group.files.get(key).map(|file| &file.bytes[..]);
        let restored = client.target(Place::CommandLine, key, Access::Write)?;
        restored.record_change(target.opened, ChangeKind::Replace, bytes, outcome);
    }
    result?;
    group.compare(client, ComparisonKind::Undelete, None, target.opened)?;
    group.files.keys().try_for_each(|key| client.delete(Place::CommandLine, key, false))
}
