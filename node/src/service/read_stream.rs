use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::encode_slice;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire::GetChunkResponse;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;

use super::request::RowRange;
use crate::device_set::OnlineDevice;
use crate::node::Node;
use crate::store::{Cells, Store, StoreError};

/// Number of frame bytes after which a message is sent.
const MESSAGE_BYTES: usize = 512 << 10;

/// Number of messages to read ahead of the message being sent.
const MESSAGES_AHEAD: usize = 1;

/// Time after which a stream is closed if the client accepts no data. This frees the stream's memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The response stream of `GetChunk`.
pub(super) type CellMessages = BoxStream<'static, Result<GetChunkResponse, Status>>;

/// The cells of one response message.
struct CellBatch {
    cells: Vec<Bytes>,
    /// The final status of the stream, or `None` if another batch follows.
    end: Option<Result<(), Status>>,
}

impl CellBatch {
    fn failed(cells: Vec<Bytes>, error: StoreError) -> Self {
        Self { cells, end: Some(Err(Refusal::from(error).into())) }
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

/// The semaphore permits that a read stream holds until it ends.
pub(super) struct ReadPermits {
    pub(super) _any: OwnedSemaphorePermit,
    pub(super) _device: OwnedSemaphorePermit,
    pub(super) _background: Option<OwnedSemaphorePermit>,
}

/// The chunk and row ranges of a read request.
pub(super) struct ChunkRead {
    pub(super) device: Arc<OnlineDevice>,
    pub(super) segment: SegmentId,
    /// The chunk index if the chunk is sealed, in which case a missing cell indicates damage.
    pub(super) sealed_chunk: Option<u8>,
    pub(super) ranges: Vec<RowRange>,
    /// The range of each payload to send, if not the whole frame.
    pub(super) slice: Option<Range<usize>>,
}

/// The cells of a request.
pub(super) enum CellSource {
    Found(Cells),
    /// The reading thread looks the chunk up itself, which saves two thread switches.
    Sealed {
        index: u8,
        digest: [u8; 32],
    },
}

/// A task that reads the cells of one request from disk and sends them in messages.
pub(super) struct ReadStream {
    node: Arc<Node>,
    chunk: ChunkRead,
    purpose: ReadPurpose,
    batches: mpsc::Sender<CellBatch>,
}

impl ReadStream {
    /// Starts reading on a blocking thread and waits for the first message, so that the headers, data and trailers of a
    /// short response are written to the socket together.
    pub(super) async fn start(
        node: &Arc<Node>,
        chunk: ChunkRead,
        source: CellSource,
        purpose: ReadPurpose,
        permits: ReadPermits,
    ) -> Result<CellMessages, Status> {
        let (batches, mut received) = mpsc::channel(MESSAGES_AHEAD);
        tokio::spawn(Arc::new(Self { node: Arc::clone(node), chunk, purpose, batches }).run(source, permits));
        match received.recv().await {
            Some(CellBatch { cells, end: Some(Err(status)) }) if cells.is_empty() => Err(status),
            first => Ok(messages(first, received)),
        }
    }

    /// Reads on the device's thread and sends the last batch, so that a short read wakes this runtime only once. Holds
    /// the permits, because the thread may never return from a disk that hangs.
    async fn run(self: Arc<Self>, source: CellSource, permits: ReadPermits) {
        let (device, segment) = (&self.chunk.device, self.chunk.segment);
        let (stream, runtime) = (Arc::clone(&self), Handle::current());
        let read = device.run_blocking(move |store| {
            let cells = match source {
                CellSource::Found(cells) => cells,
                CellSource::Sealed { index, digest } => store.sealed_cells(segment, index, &digest)?,
            };
            Ok(stream.send_until_last(store, &cells, &runtime))
        });
        let failure = match read.await {
            Ok(Some(last)) => match self.send(last).await {
                Some(()) => return,
                None => None,
            },
            Ok(None) => None,
            Err(error) => Some(error),
        };
        // The client must not avoid the node's other devices.
        let Some(error) = device.is_offline().then_some(StoreError::NotFound { segment }).or(failure) else { return };
        drop(permits);
        // An error only means that the client is gone.
        let _ = self.batches.send_timeout(CellBatch::failed(Vec::new(), error), STALL_TIMEOUT).await;
    }

    /// Sends all batches but the last, which it returns. Returns `None` if a batch cannot be sent.
    fn send_until_last(&self, store: &Store, cells: &Cells, runtime: &Handle) -> Option<CellBatch> {
        let mut message = Vec::new();
        let mut bytes = 0;
        for position in self.chunk.ranges.iter().flat_map(|range| range.positions()) {
            // Send only if another cell follows, so that the last message goes out together with the final status.
            if bytes >= MESSAGE_BYTES {
                runtime.block_on(self.send(CellBatch { cells: std::mem::take(&mut message), end: None }))?;
                bytes = 0;
            }
            let frame = match cells.read_raw(position) {
                Ok(Some(frame)) => frame,
                Ok(None) => {
                    let segment = self.chunk.segment;
                    if matches!(store.kept_cells(segment), Ok(Some(kept)) if !kept.contains(position)) {
                        // A trimmed cell is not damage.
                        return Some(CellBatch::failed(message, StoreError::NotFound { segment }));
                    }
                    return Some(self.report_damage(store, message, StoreError::NotFound { segment }));
                }
                Err(error) => return Some(self.report_damage(store, message, error)),
            };
            bytes += frame.len();
            message.push(self.chunk.slice.clone().and_then(|range| encode_slice(&frame, range)).unwrap_or(frame));
        }
        Some(CellBatch { cells: message, end: Some(Ok(())) })
    }

    fn report_damage(&self, store: &Store, read: Vec<Bytes>, error: StoreError) -> CellBatch {
        if let StoreError::CellCorrupt { segment, position, chunk, why } = &error {
            let (stripe, row) = (position.stripe, position.row);
            tracing::error!(node = self.node.name(), %segment, stripe, row, chunk, why, "found a corrupt cell");
        }
        if let Some(chunk_index) = self.chunk.sealed_chunk
            && !matches!(store.chunk_index(self.chunk.segment), Ok(None))
        {
            self.node.scrubbers.record_damage(
                &self.chunk.device.name,
                self.chunk.segment,
                chunk_index,
                &error.to_string(),
            );
        }
        CellBatch::failed(read, error)
    }

    /// Sends a batch. Returns `None` if the client has disconnected or stalled, or as soon as the device goes offline,
    /// so that its store can be closed.
    async fn send(&self, batch: CellBatch) -> Option<()> {
        let bytes: u64 = batch.cells.iter().map(|cell| cell.len() as u64).sum();
        let send = async {
            match self.purpose {
                ReadPurpose::Client => self.node.traffic.read(bytes),
                ReadPurpose::Background if bytes > 0 => self.node.background.spend(bytes).await,
                ReadPurpose::Background => {}
            }
            self.batches.send_timeout(batch, STALL_TIMEOUT).await.ok()
        };
        self.chunk.device.offline.run_until_cancelled(send).await?
    }
}

fn messages(first: Option<CellBatch>, batches: mpsc::Receiver<CellBatch>) -> CellMessages {
    let messages = stream::try_unfold((first, batches), async |(mut batch, mut batches)| {
        loop {
            let CellBatch { cells, end } = batch.ok_or_else(|| Status::unavailable("the read was interrupted"))?;
            if !cells.is_empty() {
                let rest = Some(CellBatch { cells: Vec::new(), end });
                return Ok(Some((GetChunkResponse { cells }, (rest, batches))));
            }
            match end {
                Some(end) => return end.map(|()| None),
                None => batch = batches.recv().await,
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
        let codes =
            messages(batches.try_recv().ok(), batches).map(|next| next.err().map_or(Code::Ok, |status| status.code()));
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
