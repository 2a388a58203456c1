//! Hashes a body on another thread, while its request receives, encodes and sends the next pieces.

use bytes::Bytes;
use s3s::{S3Error, S3Result};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};

use super::memory::Budget;
use crate::model::body_check::BodyCheck;

/// The thread starts once this much has arrived, so a shorter body is hashed in its request's task.
const START_BYTES: usize = 256 << 10;
/// The memory that a piece is charged. Even a short one keeps a whole buffer of the connection.
const PIECE_BYTES: usize = 64 << 10;
/// The usual limit of a queue.
const SHORT_QUEUE_BYTES: usize = 1 << 20;
/// This limit lets either side continue while the other has lost its CPU for a time slice.
const LONG_QUEUE_BYTES: usize = 4 << 20;
/// A queue is long only while this much of the large buffers is free, so that enough remains for downloads.
const PLENTY_BYTES: usize = 48 << 20;

/// The pieces of a body that are not hashed yet. A thread hashes them until none is left, so it never waits for the
/// request, and a slow client occupies no thread. The request waits only while the queue is full.
pub(super) struct HashQueue {
    pieces: mpsc::Sender<Bytes>,
    state: State,
    /// The bytes that have arrived since the thread last started. `None` if the request's task hashes them.
    arrived_bytes: Option<usize>,
}

enum State {
    Idle(Box<Hasher>),
    Running(JoinHandle<Box<Hasher>>),
}

struct Hasher {
    check: BodyCheck,
    pieces: mpsc::Receiver<Bytes>,
    _memory: Option<OwnedSemaphorePermit>,
}

impl HashQueue {
    /// Creates the queue for a body of at most `max_bytes`. Without free `buffers`, it hashes each piece immediately.
    pub(super) fn new(check: BodyCheck, max_bytes: u64, buffers: &Budget) -> Self {
        let is_long = max_bytes >= LONG_QUEUE_BYTES as u64 && buffers.free_bytes() >= PLENTY_BYTES;
        let limit_bytes = if is_long { LONG_QUEUE_BYTES } else { SHORT_QUEUE_BYTES };
        let memory = if max_bytes >= START_BYTES as u64 { buffers.try_take(limit_bytes) } else { None };
        let (sender, pieces) = mpsc::channel(limit_bytes / PIECE_BYTES);
        let arrived_bytes = memory.is_some().then_some(0);
        Self { pieces: sender, state: State::Idle(Box::new(Hasher { check, pieces, _memory: memory })), arrived_bytes }
    }

    /// Adds the next piece of the body. Waits while the queue is full.
    pub(super) async fn push(mut self, piece: Bytes) -> S3Result<Self> {
        if let (None, State::Idle(hasher)) = (self.arrived_bytes, &mut self.state) {
            hasher.check.update(&piece);
            return Ok(self);
        }
        while self.pieces.capacity() == 0 {
            self.state = self.state.running().await?;
            let State::Running(thread) = &mut self.state else { continue };
            // Waiting for a quarter of the queue saves a wakeup for each piece. The thread may be about to end.
            tokio::select! {
                biased;
                hasher = thread => self.state = State::Idle(hasher.map_err(S3Error::internal_error)?),
                _ = self.pieces.reserve_many(self.pieces.max_capacity() / 4) => {}
            }
        }
        let mut arrived_bytes = self.arrived_bytes.unwrap_or(0) + piece.len();
        self.pieces.try_send(piece).map_err(S3Error::internal_error)?;
        if arrived_bytes >= START_BYTES {
            (self.state, arrived_bytes) = (self.state.running().await?, 0);
        }
        self.arrived_bytes = Some(arrived_bytes);
        Ok(self)
    }

    /// Returns the check once it has hashed all pieces.
    pub(super) async fn finish(self) -> S3Result<BodyCheck> {
        let hasher = match self.state {
            State::Idle(hasher) => hasher,
            State::Running(thread) => thread.await.map_err(S3Error::internal_error)?,
        };
        Ok(hasher.drain().check)
    }
}

impl State {
    /// Starts the thread unless it is running. Does not wait.
    async fn running(self) -> S3Result<Self> {
        let hasher = match self {
            Self::Idle(hasher) => hasher,
            Self::Running(thread) if thread.is_finished() => thread.await.map_err(S3Error::internal_error)?,
            Self::Running(_) => return Ok(self),
        };
        Ok(Self::Running(spawn_blocking(|| hasher.drain())))
    }
}

impl Hasher {
    fn drain(mut self: Box<Self>) -> Box<Self> {
        while let Ok(piece) = self.pieces.try_recv() {
            self.check.update(&piece);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use bytes::Bytes;
    use futures_util::FutureExt;
    use futures_util::future::poll_immediate;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use tokio::task::{spawn_blocking, unconstrained};

    use super::{BodyCheck, Budget, HashQueue, LONG_QUEUE_BYTES, PIECE_BYTES, PLENTY_BYTES, SHORT_QUEUE_BYTES};
    use crate::model::md5::Md5;

    fn random_bytes(length: usize) -> Bytes {
        let mut bytes = vec![0_u8; length];
        StdRng::seed_from_u64(7).fill(&mut bytes[..]);
        bytes.into()
    }

    fn queue_for(body: &Bytes, buffers: &Budget) -> HashQueue {
        HashQueue::new(BodyCheck::hashing(None), body.len() as u64, buffers)
    }

    async fn md5_of(queue: HashQueue) -> [u8; 16] {
        queue.finish().await.unwrap().finish(None).unwrap().etag.hash
    }

    #[test]
    fn request_waits_for_a_stalled_hash_only_when_the_queue_is_full() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(unconstrained(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let only_thread = spawn_blocking(move || released.recv());
            let (body, buffers) = (random_bytes(LONG_QUEUE_BYTES + 1), Budget::new(PLENTY_BYTES));
            let mut queue = queue_for(&body, &buffers);
            for piece in body[..LONG_QUEUE_BYTES].chunks(PIECE_BYTES) {
                queue = queue.push(body.slice_ref(piece)).now_or_never().expect("the request waited").unwrap();
            }
            let mut last = pin!(queue.push(body.slice(LONG_QUEUE_BYTES..)));
            assert!(poll_immediate(&mut last).await.is_none(), "the queue exceeded its limit");
            release.send(()).unwrap();
            only_thread.await.unwrap().unwrap();
            assert_eq!(md5_of(last.await.unwrap()).await, Md5::checksum(&body));
        }));
    }

    #[tokio::test]
    async fn pieces_of_any_size_are_hashed_in_order_within_the_budget() {
        let (body, mut random) = (random_bytes(2 * LONG_QUEUE_BYTES), StdRng::seed_from_u64(8));
        let budgets = [(0, 0), (PLENTY_BYTES - 1, SHORT_QUEUE_BYTES), (PLENTY_BYTES, LONG_QUEUE_BYTES)];
        for (free_bytes, reserved_bytes) in budgets {
            for longest in [1 << 10, PIECE_BYTES] {
                let (buffers, mut rest) = (Budget::new(free_bytes), body.clone());
                let mut queue = queue_for(&body, &buffers);
                assert_eq!(buffers.free_bytes(), free_bytes - reserved_bytes);
                while !rest.is_empty() {
                    let length = random.random_range(0..=longest).min(rest.len());
                    queue = queue.push(rest.split_to(length)).await.unwrap();
                }
                assert_eq!(md5_of(queue).await, Md5::checksum(&body));
                assert_eq!(buffers.free_bytes(), free_bytes);
            }
        }
    }

    #[tokio::test]
    async fn interrupted_body_returns_its_memory() {
        let (body, buffers) = (random_bytes(LONG_QUEUE_BYTES), Budget::new(PLENTY_BYTES));
        let queue = queue_for(&body, &buffers).push(body.clone()).await.unwrap();
        assert_eq!(buffers.free_bytes(), PLENTY_BYTES - LONG_QUEUE_BYTES);
        drop(queue);
        // The hashing thread holds the memory until it ends.
        assert!(buffers.take(PLENTY_BYTES).await.is_ok(), "the queue's memory is still in use");
        assert_eq!(buffers.free_bytes(), PLENTY_BYTES);
    }
}
