//! Operations on keys that only one worker changes.
//!
//! An operation takes a file out of the worker's pool and returns it only on success. After a failure the content may
//! be unknown, so the key is left alone until the final checks.

use std::fs::File;

use rand::RngExt;

use crate::soak::client::Recorded;
use crate::soak::event::{Access, ChangeKind, Outcome, Place};
use crate::soak::reader;
use crate::soak::worker::{CELL_BYTES, INLINE_BYTES, ROW_BYTES, Worker};
use crate::soak::worker_state::PrivateFile;
use crate::soak::writer::Writer;

/// Number of files in each of a worker's pools.
const POOL_FILES: usize = 3;
/// Maximum number of rows in a sparse file.
const SPARSE_ROWS: usize = 8;

fn create(worker: &mut Worker, prefix: &str) -> Recorded<PrivateFile> {
    let key = worker.new_key(prefix);
    Ok(PrivateFile { bytes: worker.write(worker.home, &key)?, key })
}

fn take_from_pool(worker: &mut Worker) -> Recorded<PrivateFile> {
    if worker.state.edited.len() < POOL_FILES {
        return create(worker, "own");
    }
    let index = worker.random.random_range(0..worker.state.edited.len());
    Ok(worker.state.edited.swap_remove(index))
}

/// Returns a file to the pool, and reads it back.
fn return_to_pool(worker: &mut Worker, key: &str, bytes: Vec<u8>) -> Recorded {
    worker.state.edited.push(PrivateFile { key: key.to_owned(), bytes });
    worker.read_anywhere(key)
}

/// Opens a file of the pool for writing, applies `edit`, and closes it.
fn edit(worker: &mut Worker, flags: i32, edit: impl FnOnce(&mut Worker, &mut Writer, usize) -> Recorded) -> Recorded {
    let PrivateFile { key, bytes } = take_from_pool(worker)?;
    let length = bytes.len();
    let mut writer = Writer::open(&worker.client, worker.home, &key, flags, bytes)?;
    edit(worker, &mut writer, length)?;
    return_to_pool(worker, &key, writer.close()?)
}

pub(super) fn overwrite(worker: &mut Worker) -> Recorded {
    let PrivateFile { key, .. } = take_from_pool(worker)?;
    let bytes = worker.write(worker.home, &key)?;
    return_to_pool(worker, &key, bytes)
}

pub(super) fn append(worker: &mut Worker) -> Recorded {
    edit(worker, libc::O_APPEND, |worker, writer, _| {
        writer.write(&worker.new_bytes(), worker.piece_bytes())?;
        if worker.random.random_bool(0.3) {
            writer.sync()?;
            writer.write(&worker.new_bytes(), worker.piece_bytes())?;
        }
        Ok(())
    })
}

/// Writes once at a random offset, which may be slightly past the end of the file.
pub(super) fn write_in_place(worker: &mut Worker) -> Recorded {
    edit(worker, 0, |worker, writer, length| {
        let (offset, count) =
            (worker.random.random_range(0..length + 100), worker.pick(&[100, INLINE_BYTES, CELL_BYTES]));
        writer.write_at(offset, &worker.client.new_bytes(count))
    })
}

/// Writes at a few places of a sparse file and punches a hole, with a commit in between.
pub(super) fn write_sparsely(worker: &mut Worker) -> Recorded {
    edit(worker, 0, |worker, writer, _| {
        let offsets = [(); 2].map(|()| worker.random.random_range(1..SPARSE_ROWS * ROW_BYTES));
        writer.write_at(offsets[0], &worker.client.new_bytes(100))?;
        writer.sync()?;
        writer.punch(worker.random.random_range(0..offsets[0])..offsets[0])?;
        writer.write_at(offsets[1], &worker.client.new_bytes(100))
    })
}

pub(super) fn ftruncate(worker: &mut Worker) -> Recorded {
    edit(worker, 0, |worker, writer, _| writer.truncate(worker.length()))
}

pub(super) fn truncate(worker: &mut Worker) -> Recorded {
    let PrivateFile { key, mut bytes } = take_from_pool(worker)?;
    let length = worker.length();
    let kind = if length < bytes.len() { ChangeKind::Replace } else { ChangeKind::Append };
    bytes.resize(length, 0);
    let target = worker.client.target(worker.home, &key, Access::Write)?;
    let offset = length.try_into().expect("the length fits in off_t");
    let truncated = target.call("truncate", || Ok(nix::unistd::truncate(&target.path(), offset)?));
    // If the previous write session has not ended yet, the truncation is committed only with it (S15).
    let synced = truncated.and_then(|()| target.call("read-only fsync", || File::open(target.path())?.sync_all()));
    let outcome = if truncated.is_ok() && synced.is_err() { Outcome::Unknown } else { Outcome::of_commit(&truncated) };
    target.record_change(target.opened, kind, Some(&bytes), outcome);
    synced?;
    return_to_pool(worker, &key, bytes)
}

pub(super) fn copy(worker: &mut Worker) -> Recorded {
    let (source, PrivateFile { key, .. }) = (take_from_pool(worker)?, take_from_pool(worker)?);
    let target = worker.client.target(worker.home, &source.key, Access::Read)?;
    let file = target.call("open", || File::open(target.path()))?;
    let mut writer = Writer::create(&worker.client, worker.home, &key)?;
    writer.copy_from(&file, &source.bytes)?;
    worker.state.edited.push(source);
    return_to_pool(worker, &key, writer.close()?)
}

/// Deletes a file. Sometimes creates it again immediately.
pub(super) fn delete(worker: &mut Worker) -> Recorded {
    let PrivateFile { key, .. } = take_from_pool(worker)?;
    worker.client.delete(worker.home, &key, false)?;
    match worker.random.random_range(0..3) {
        0 => {
            let bytes = worker.write(worker.home, &key)?;
            return return_to_pool(worker, &key, bytes);
        }
        1 => worker.client.sync_directory(worker.home)?,
        _ => {}
    }
    worker.read_anywhere(&key)
}

/// Checks through the command line that a synchronous write is committed before the file is closed.
pub(super) fn write_synchronously(worker: &mut Worker) -> Recorded {
    let flags = libc::O_APPEND | worker.pick(&[libc::O_SYNC, libc::O_DSYNC]);
    edit(worker, flags, |worker, writer, _| {
        for length in [100, worker.pick(&[INLINE_BYTES, CELL_BYTES])] {
            writer.write_synchronously(&worker.client.new_bytes(length))?;
        }
        worker.client.cat(writer.key())
    })
}

pub(super) fn sync_read_only(worker: &mut Worker) -> Recorded {
    edit(worker, libc::O_APPEND, |worker, writer, _| {
        writer.write(&worker.new_bytes(), worker.piece_bytes())?;
        writer.sync_read_only()?;
        worker.client.cat(writer.key())
    })
}

/// Moves two files among three names without a pause, so that a lost or repeated rename changes the result.
pub(super) fn rename_chain(worker: &mut Worker) -> Recorded {
    let mut names = vec![(worker.new_key("chain"), None)];
    for _ in 0..2 {
        let file = worker.state.renamed.pop().map_or_else(|| create(worker, "chain"), Ok)?;
        names.push((file.key, Some(file.bytes)));
    }
    for _ in 0..worker.random.random_range(2..6) {
        let existing: Vec<usize> = (0..names.len()).filter(|index| names[*index].1.is_some()).collect();
        let from = worker.pick(&existing);
        let to = (from + worker.pick(&[1, 2])) % names.len();
        let bytes = names[from].1.take().expect("the source name exists");
        worker.client.rename(worker.home, &names[from].0, &names[to].0, &bytes, false)?;
        names[to].1 = Some(bytes);
    }
    let place = worker.pick_read_place();
    for (key, bytes) in names {
        reader::read(&worker.client, place, &key)?;
        worker.state.renamed.extend(bytes.map(|bytes| PrivateFile { key, bytes }));
    }
    Ok(())
}

pub(super) fn use_command_line(worker: &mut Worker) -> Recorded {
    let (first, second) = (worker.new_key("put"), worker.new_key("put"));
    let bytes = worker.write(Place::CommandLine, &first)?;
    worker.read_anywhere(&first)?;
    worker.client.rename(Place::CommandLine, &first, &second, &bytes, false)?;
    worker.read_anywhere(&second)?;
    worker.client.delete(Place::CommandLine, &second, false)
}
