//! The response stream of `GetChunk`: admission, rate limits and flow control.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire::GetChunkResponse;
use futures_util::future::OptionFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tonic::Status;

use super::read_cursor::{ChunkRead, ReadCursor};
use super::request::RowRange;
use crate::device_set::OnlineDevice;
use crate::node::Node;
use crate::store::StoreError;

/// Number of frame bytes after which a message ends.
const MESSAGE_BYTES: usize = 512 << 10;

/// Number of messages to read ahead of those being sent. One call to the device's thread reads both.
const MESSAGES_AHEAD: usize = 2;

/// Time after which a stream is closed if the client accepts no data. This frees the stream's memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a rebuild, which accepts data slowly while it yields to other traffic.
const BACKGROUND_STALL_TIMEOUT: Duration = Duration::from_mins(5);

/// The response stream of `GetChunk`.
pub(super) type CellMessages = BoxStream<'static, Result<GetChunkResponse, Status>>;

/// Consecutive cells of a response.
struct CellBatch {
    cells: Vec<Bytes>,
    /// The final status of the stream, or `None` if another batch follows.
    end: Option<Result<(), Status>>,
}

impl CellBatch {
    fn failed(cells: Vec<Bytes>, error: StoreError) -> Self {
        Self { cells, end: Some(Err(Refusal::from(error).into())) }
    }

    /// Returns the cells of one message, and any others.
    fn split(mut self) -> (Self, Option<Self>) {
        let mut bytes = 0;
        let last = self.cells.iter().position(|cell| {
            bytes += cell.len();
            bytes >= MESSAGE_BYTES
        });
        let others = last.map(|last| self.cells.split_off(last + 1)).filter(|cells| !cells.is_empty());
        let others = others.map(|cells| Self { cells, end: self.end.take() });
        (self, others)
    }
}

/// The kind of a read, which determines its rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPurpose {
    /// A foreground read by a client, which is not rate-limited.
    Client,
    /// A read for a rebuild or move, which is limited by the background bandwidth.
    Background,
}

/// Sends the cells of one request in messages.
pub(super) struct ReadStream {
    node: Arc<Node>,
    device: Arc<OnlineDevice>,
    segment: SegmentId,
    purpose: ReadPurpose,
    // The node's permits stay off the device's thread, which may never return from a disk that hangs.
    _permit: OwnedSemaphorePermit,
    _background_permit: Option<OwnedSemaphorePermit>,
}

impl ReadStream {
    /// Waits for permits and reads the first batch, so that the headers, data and trailers of a short response are
    /// written to the socket together. Only a longer response needs a task.
    pub(super) async fn start(
        node: &Arc<Node>,
        chunk: ChunkRead,
        ranges: Vec<RowRange>,
        purpose: ReadPurpose,
    ) -> Result<CellMessages, Status> {
        let (device, segment) = (Arc::clone(&chunk.device), chunk.segment);
        let permits = device.offline.run_until_cancelled(async {
            // A waiting background read must not hold a permit that clients need.
            let background = match purpose {
                ReadPurpose::Client => None,
                ReadPurpose::Background => Some(acquire(&node.background_reads).await),
            };
            (background, acquire(&device.reads).await, acquire(&node.reads).await)
        });
        let (background, of_device, any) =
            permits.await.ok_or_else(|| Refusal::from(StoreError::NotFound { segment }))?;
        let cursor = Box::new(ReadCursor::new(Arc::clone(node), chunk, ranges, of_device));
        let stream =
            Self { node: Arc::clone(node), device, segment, purpose, _permit: any, _background_permit: background };
        let (batch, rest) = stream.read(cursor).await;
        match batch.split() {
            (CellBatch { cells, end: Some(Err(status)) }, _) if cells.is_empty() => Err(status),
            (only, None) if rest.is_none() => Ok(messages(only, None)),
            (first, second) => {
                let (batches, received) = mpsc::channel(MESSAGES_AHEAD);
                if let Some(second) = second {
                    batches.try_send(second).expect("a new channel is open and empty");
                }
                if let Some(rest) = rest {
                    cairn_proto::spawn(stream.send_rest(rest, batches));
                }
                Ok(messages(first, Some(received)))
            }
        }
    }

    /// Reads one batch on the device's thread. Returns the cursor too, unless the batch is the last.
    async fn read(&self, cursor: Box<ReadCursor>) -> (CellBatch, Option<Box<ReadCursor>>) {
        // A rate-limited stream is silent until it may send the whole batch.
        let wanted_bytes = MESSAGE_BYTES * if self.purpose == ReadPurpose::Client { MESSAGES_AHEAD } else { 1 };
        let (cells, rest) = match self.device.run_blocking(move |store| cursor.read(store, wanted_bytes)).await {
            Ok(read) => read,
            Err(_) if self.device.is_offline() => return (self.offline_batch(), None),
            Err(error) => (Vec::new(), Err(error)),
        };
        let bytes: u64 = cells.iter().map(|cell| cell.len() as u64).sum();
        if self.purpose == ReadPurpose::Client {
            self.node.traffic.read(bytes);
        } else if bytes > 0 {
            let paced = Box::pin(self.device.offline.run_until_cancelled(self.node.background.spend(bytes)));
            if paced.await.is_none() {
                return (self.offline_batch(), None);
            }
        }
        match rest {
            Ok(rest) => (CellBatch { cells, end: rest.is_none().then_some(Ok(())) }, rest),
            Err(error) => (CellBatch::failed(cells, error), None),
        }
    }

    /// Sends the batches after the first. Ends early if the client disconnects or stalls, and as soon as the device
    /// goes offline, so that its store can be closed.
    async fn send_rest(self, mut cursor: Box<ReadCursor>, batches: mpsc::Sender<CellBatch>) {
        let limit = if self.purpose == ReadPurpose::Client { STALL_TIMEOUT } else { BACKGROUND_STALL_TIMEOUT };
        while let Some(slots) = self.device.offline.run_until_cancelled(reserve(&batches, limit)).await {
            let Some([first_slot, second_slot]) = slots else { return };
            let (batch, rest) = self.read(cursor).await;
            let (first, second) = batch.split();
            first_slot.send(first);
            if let Some(second) = second {
                second_slot.send(second);
            }
            let Some(rest) = rest else { return };
            cursor = rest;
        }
        let last = self.offline_batch();
        drop((self, cursor));
        // An error only means that the client is gone.
        let _ = batches.send_timeout(last, STALL_TIMEOUT).await;
    }

    /// Reports the chunk as missing. After any other error, the client would avoid the node's other devices too.
    fn offline_batch(&self) -> CellBatch {
        CellBatch::failed(Vec::new(), StoreError::NotFound { segment: self.segment })
    }
}

/// Waits until the connection has accepted all earlier messages. Returns `None` if the client disconnects or stalls.
async fn reserve(
    batches: &mpsc::Sender<CellBatch>,
    limit: Duration,
) -> Option<[mpsc::Permit<'_, CellBatch>; MESSAGES_AHEAD]> {
    let slot = || timeout(limit, batches.reserve());
    Some([slot().await.ok()?.ok()?, slot().await.ok()?.ok()?])
}

async fn acquire(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed")
}

fn messages(first: CellBatch, batches: Option<mpsc::Receiver<CellBatch>>) -> CellMessages {
    let messages = stream::try_unfold((Some(first), batches), async |(mut batch, mut batches)| {
        loop {
            let CellBatch { cells, end } = batch.ok_or_else(|| Status::unavailable("the read was interrupted"))?;
            if !cells.is_empty() {
                let rest = Some(CellBatch { cells: Vec::new(), end });
                return Ok(Some((GetChunkResponse { cells }, (rest, batches))));
            }
            match end {
                Some(end) => return end.map(|()| None),
                None => batch = OptionFuture::from(batches.as_mut().map(mpsc::Receiver::recv)).await.flatten(),
            }
        }
    });
    messages.boxed()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt};
    use tokio::sync::mpsc;
    use tonic::{Code, Status};

    use super::{CellBatch, messages};

    fn batch(end: Option<Result<(), Status>>) -> CellBatch {
        CellBatch { cells: vec![Bytes::from_static(b"cell")], end }
    }

    /// Returns `Code::Ok` for each message, followed by the error code if the stream fails.
    fn codes(mut batches: mpsc::Receiver<CellBatch>) -> Vec<Code> {
        let codes = messages(batches.try_recv().unwrap(), Some(batches))
            .map(|next| next.err().map_or(Code::Ok, |status| status.code()));
        codes.collect().now_or_never().expect("the stream is ready without waiting")
    }

    #[test]
    fn response_ends_with_status_of_last_batch() {
        let refused = (Err(Status::not_found("a chunk")), vec![Code::Ok, Code::Ok, Code::NotFound]);
        for (end, expected) in [(Ok(()), vec![Code::Ok, Code::Ok]), refused] {
            let (sender, batches) = mpsc::channel(2);
            sender.try_send(batch(None)).unwrap();
            sender.try_send(batch(Some(end))).unwrap();
            assert_eq!(codes(batches), expected);
        }
    }

    #[test]
    fn response_without_final_status_fails() {
        let (sender, batches) = mpsc::channel(1);
        sender.try_send(batch(None)).unwrap();
        drop(sender);
        assert_eq!(codes(batches), [Code::Ok, Code::Unavailable]);
    }
}
