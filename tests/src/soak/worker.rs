//! A worker process: runs random operations until its standard input is closed.

use std::io;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::client::{Client, Environment, Recorded};
use super::event::{Event, Place};
use super::operations::{OPERATIONS, State};
use super::{reader, writer};
use crate::wait;

pub(super) const WORKERS_PER_MOUNT: usize = 3;
pub(super) const WORKERS: usize = 2 * WORKERS_PER_MOUNT;
/// The pause between two operations, in milliseconds. It lets several runs share two processors.
const PAUSE_MILLIS: std::ops::Range<u64> = 100..500;

/// The largest file that the masters store inline.
pub(super) const INLINE_BYTES: usize = 4 << 10;
pub(super) const CELL_BYTES: usize = 64 << 10;
pub(super) const ROW_BYTES: usize = 4 * CELL_BYTES;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WorkerConfiguration {
    pub(super) environment: Environment,
    /// From 1 to [`WORKERS`]; 0 is the main process.
    pub(super) number: usize,
    pub(super) seed: u64,
}

pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) random: StdRng,
    /// The mount through which this worker changes its own files.
    pub(super) home: Place,
    pub(super) other_mount: Place,
    /// The position among the workers of its mount.
    pub(super) slot: usize,
    pub(super) state: State,
}

/// Runs a worker with the configuration that the main process passed as JSON.
pub fn run_worker(configuration: &str) {
    let WorkerConfiguration { environment, number, seed } =
        serde_json::from_str(configuration).expect("the main process passes a valid configuration");
    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let mut worker = Worker {
        client: Client::new(environment, number),
        random: StdRng::seed_from_u64(seed.wrapping_mul(1000).wrapping_add(number as u64)),
        home: Place::MOUNTS[number % 2],
        other_mount: Place::MOUNTS[1 - number % 2],
        slot: (number - 1) / 2,
        state: State::default(),
    };
    let operations: Vec<_> =
        OPERATIONS.iter().filter(|operation| worker.roams() || !operation.needs_both_mounts).collect();
    while !input.is_finished() {
        let operation = operations.choose_weighted(&mut worker.random, |operation| operation.weight);
        let operation = operation.expect("the weights are positive");
        worker.client.record(&Event::Operation { name: operation.name.to_owned(), start: worker.client.clock().now() });
        // The judge decides whether a failure was permitted.
        let _: Recorded = (operation.run)(&mut worker);
        wait::pause(Duration::from_millis(worker.random.random_range(PAUSE_MILLIS)));
    }
    worker.state.finish();
}

impl Worker {
    /// Returns true if this worker uses both mounts. The others keep working while the other mount is stopped.
    pub(super) fn roams(&self) -> bool {
        self.slot == 0
    }

    pub(super) fn new_key(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.client.new_id())
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("there is a choice")
    }

    /// Draws a length, mostly at or near a boundary of the storage format.
    pub(super) fn length(&mut self) -> usize {
        let boundary = self.pick(&[
            700,
            INLINE_BYTES,
            INLINE_BYTES,
            INLINE_BYTES,
            CELL_BYTES,
            CELL_BYTES,
            ROW_BYTES,
            2 * ROW_BYTES,
        ]);
        match self.random.random_range(0..20) {
            0 => 0,
            1..10 => self.random.random_range(boundary - 1..=boundary + 1),
            _ => self.random.random_range(boundary - 600..boundary + 600),
        }
    }

    pub(super) fn new_bytes(&mut self) -> Vec<u8> {
        let length = self.length();
        self.client.new_bytes(length)
    }

    /// Draws the size of `write` calls.
    pub(super) fn piece_bytes(&mut self) -> usize {
        self.pick(&[30_000, CELL_BYTES, 4 * ROW_BYTES])
    }

    /// Creates or replaces a file, and returns its new bytes.
    pub(super) fn write(&mut self, place: Place, key: &str) -> Recorded<Vec<u8>> {
        let (bytes, piece_bytes) = (self.new_bytes(), self.piece_bytes());
        writer::write(&self.client, place, key, &bytes, piece_bytes)?;
        Ok(bytes)
    }

    /// Draws a place to read from.
    pub(super) fn reading_place(&mut self) -> Place {
        match self.random.random_range(0..8) {
            0 => Place::CommandLine,
            1..5 if self.roams() => self.other_mount,
            _ => self.home,
        }
    }

    pub(super) fn read_anywhere(&mut self, key: &str) -> Recorded {
        let place = self.reading_place();
        reader::read(&self.client, place, key)
    }
}
