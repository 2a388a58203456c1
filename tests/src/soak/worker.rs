//! The context in which soak operations run: a client, a random generator and the worker's files.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::client::{Client, Recorded};
use super::event::Place;
use super::worker_state::State;
use super::{reader, writer};

pub(super) const WORKERS_PER_MOUNT: usize = 3;
/// Number of workers on the mounts. Each mount has one more, which works on trees.
pub(super) const WORKERS: usize = 2 * (WORKERS_PER_MOUNT + 1);
/// Number of further workers, which send S3 requests if the run has a gateway.
pub(super) const S3_WORKERS: usize = 2;
/// The number of the worker that acts for both tenants, if the cluster has credentials.
pub(super) const TENANT_WORKER: usize = WORKERS + S3_WORKERS + 1;

/// The largest file that the masters store inline.
pub(super) const INLINE_BYTES: usize = 4 << 10;
pub(super) const CELL_BYTES: usize = 64 << 10;
pub(super) const ROW_BYTES: usize = 4 * CELL_BYTES;

pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) random: StdRng,
    /// The mount or the gateway through which this worker changes its own files.
    pub(super) home: Place,
    pub(super) other_mount: Place,
    /// The worker's index among the workers of its mount.
    pub(super) slot: usize,
    pub(super) state: State,
}

impl Worker {
    /// Returns true if this worker uses both mounts. Other workers use one, so they keep running while the other mount
    /// is stopped.
    pub(super) fn uses_both_mounts(&self) -> bool {
        self.slot == 0 || self.works_on_trees()
    }

    /// Returns true if this worker keeps readers open between operations. It takes no locks, which would unpin them (S9).
    pub(super) fn keeps_readers(&self) -> bool {
        self.slot == 0
    }

    /// Returns true if this worker uses the mounts with directories.
    pub(super) fn works_on_trees(&self) -> bool {
        self.slot == WORKERS_PER_MOUNT
    }

    pub(super) fn new_key(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.client.new_id())
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("the list of choices is empty")
    }

    /// Picks a random file length, usually at or near a boundary of the storage format.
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

    /// Picks a random size for `write` calls.
    pub(super) fn piece_bytes(&mut self) -> usize {
        self.pick(&[30_000, CELL_BYTES, 4 * ROW_BYTES])
    }

    /// Creates or replaces a file, and returns its new bytes.
    pub(super) fn write(&mut self, place: Place, key: &str) -> Recorded<Vec<u8>> {
        let (bytes, piece_bytes) = (self.new_bytes(), self.piece_bytes());
        writer::write(&self.client, place, key, &bytes, piece_bytes)?;
        Ok(bytes)
    }

    /// Picks a random mount, or the command line, to read from.
    pub(super) fn pick_read_place(&mut self) -> Place {
        match self.random.random_range(0..8) {
            0 => Place::CommandLine,
            1..5 if self.uses_both_mounts() => self.other_mount,
            _ => self.home,
        }
    }

    pub(super) fn read_anywhere(&mut self, key: &str) -> Recorded {
        let place = self.pick_read_place();
        reader::read(&self.client, place, key)
    }
}
