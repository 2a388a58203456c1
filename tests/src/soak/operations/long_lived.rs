//! Operations on handles that stay open for minutes, across faults. Each operation advances one handle by one step.

use std::time::Duration;

use rand::RngExt;

use super::readers::listed_key;
use crate::soak::client::Recorded;
use crate::soak::clock::Time;
use crate::soak::reader::Reader;
use crate::soak::worker::{CELL_BYTES, INLINE_BYTES, ROW_BYTES, Worker};
use crate::soak::worker_state::LongLivedWriter;
use crate::soak::writer::Writer;

const LIFETIME_SECONDS: [u64; 4] = [15, 40, 90, 180];
/// Number of read handles that a worker keeps open.
const READERS: usize = 9;

fn random_close_time(worker: &mut Worker) -> Time {
    worker.client.clock().now() + Duration::from_secs(worker.pick(&LIFETIME_SECONDS))
}

/// Behaves like `program > log`. The first write fills a row, so that nodes hold uncommitted data.
pub(super) fn write(worker: &mut Worker) -> Recorded {
    let Some(mut open) = worker.state.handles.writer.take() else {
        let mut writer = Writer::create(&worker.client, worker.home, &worker.new_key("long"))?;
        writer.write(&worker.client.new_bytes(ROW_BYTES + CELL_BYTES), worker.piece_bytes())?;
        let (write_rate, sync_rate) = worker.pick(&[(0.0, 0.0), (1.0, 0.0), (1.0, 0.0), (1.0, 0.2)]);
        worker.state.handles.writer =
            Some(LongLivedWriter { writer, until: random_close_time(worker), write_rate, sync_rate });
        return Ok(());
    };
    if worker.client.clock().now() >= open.until {
        let key = open.writer.key().to_owned();
        open.writer.close()?;
        worker.client.cat(&key)?;
        return worker.client.delete(worker.home, &key, false);
    }
    if worker.random.random_bool(open.write_rate) {
        let length = worker.pick(&[100, INLINE_BYTES, CELL_BYTES, ROW_BYTES]);
        open.writer.write(&worker.client.new_bytes(length), length)?;
    }
    if worker.random.random_bool(open.sync_rate) {
        open.writer.sync()?;
    }
    worker.state.handles.writer = Some(open);
    Ok(())
}

/// Reads a file of any worker in small steps, while its owner overwrites, renames or deletes it.
pub(super) fn read(worker: &mut Worker) -> Recorded {
    if !worker.keeps_readers() {
        return super::readers::read(worker);
    }
    if worker.state.handles.readers.len() < READERS {
        let (key, until) = (listed_key(worker)?, random_close_time(worker));
        let reader = Reader::open(&worker.client, worker.home, &key)?;
        worker.state.handles.readers.extend(reader.map(|reader| (reader, until)));
        return Ok(());
    }
    let (mut reader, until) = worker.state.handles.readers.remove(0);
    if worker.client.clock().now() >= until {
        return reader.finish();
    }
    reader.fstat()?;
    reader.read(worker.pick(&[100, INLINE_BYTES]))?;
    worker.state.handles.readers.push((reader, until));
    Ok(())
}
