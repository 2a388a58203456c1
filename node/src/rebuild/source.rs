use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness, round_trips};
use cairn_proto::wire::chunk_batches_client::ChunkBatchesClient;
use cairn_proto::wire::chunks_client::ChunksClient;
use cairn_proto::wire::get_chunk_request::Version;
use cairn_proto::{BULK_MESSAGE_LIMIT_BYTES, Refusal, WireRefusal, wire};
use lru::LruCache;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::Rebuild;

/// Time without data after which a source is considered failed. It covers opening a connection.
const STALL_TIMEOUT: Duration = round_trips(4);

/// The reason a read from a source failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReadFailure {
    /// A cell is damaged. The chunk's other cells may still be intact.
    Cell(String),
    /// The source cannot be used at all.
    Source(String),
}

impl From<String> for ReadFailure {
    fn from(why: String) -> Self {
        Self::Source(why)
    }
}

/// A chunk on another node that a rebuild reads from. A source that has failed is not used again.
pub(crate) struct Source {
    chunk: u8,
    address: String,
    channel: DirectChannel,
    failure: Mutex<Option<String>>,
}

impl Source {
    pub(crate) fn new(chunk: u8, address: String, channel: DirectChannel) -> Self {
        Self { chunk, address, channel, failure: Mutex::default() }
    }

    /// Returns the same source without its failure.
    pub(super) fn unused_copy(&self) -> Self {
        Self::new(self.chunk, self.address.clone(), self.channel.clone())
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn fail(&self, why: &str) {
        self.failure.lock().get_or_insert_with(|| why.to_owned());
    }

    pub(super) fn chunk(&self) -> usize {
        usize::from(self.chunk)
    }

    /// Returns the reason the source failed, if it has failed.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Reads and validates the source's cells for `rows`, which must all have the same length.
    pub(super) async fn read(
        &self,
        rebuild: &Rebuild,
        rows: &[u64],
        row_length: usize,
    ) -> Result<Vec<Bytes>, ReadFailure> {
        let read = self.try_read(rebuild, rows, row_length).await;
        read.inspect_err(|failure| match failure {
            ReadFailure::Cell(why) => {
                tracing::warn!(segment = %rebuild.segment, chunk = self.chunk, why, "rebuild source cell is damaged");
            }
            ReadFailure::Source(why) => {
                tracing::warn!(segment = %rebuild.segment, chunk = self.chunk, why, "cannot read a rebuild source");
                self.fail(why);
            }
        })
    }

    async fn try_read(&self, rebuild: &Rebuild, rows: &[u64], row_length: usize) -> Result<Vec<Bytes>, ReadFailure> {
        let (channel, request, count) = (self.channel.clone(), self.request(rebuild, rows), rows.len());
        // A task keeps receiving while the rebuild waits, because unread cells would block the shared window.
        let receiving = async move { channel.in_background(receive(&channel, request, count)).await };
        let received = AbortOnDropHandle::new(cairn_proto::spawn(receiving)).await;
        let cells = received.map_err(|error| error.to_string())??.into_iter().zip(rows);
        cells
            .map(|(cell, row)| self.validate_cell(rebuild, *row, row_length, cell).map_err(ReadFailure::Cell))
            .collect()
    }

    fn request(&self, rebuild: &Rebuild, rows: &[u64]) -> wire::GetChunkRequest {
        wire::GetChunkRequest {
            segment: rebuild.segment.to_wire(),
            chunk_index: u32::from(self.chunk),
            ranges: self.ranges(rebuild, rows),
            version: Some(Version::Digest(Bytes::copy_from_slice(&rebuild.chunks[self.chunk()].digest))),
            background: true,
            token: rebuild.token.clone(),
            slice: None,
        }
    }

    fn cell_count(&self, rebuild: &Rebuild) -> u64 {
        rebuild.layout.chunk_size(rebuild.length_bytes, self.chunk()).cells
    }

    /// Returns the request for all cells of the chunk.
    pub(super) fn whole_request(&self, rebuild: &Rebuild) -> wire::GetChunkRequest {
        self.request(rebuild, &(0..self.cell_count(rebuild)).collect::<Vec<_>>())
    }

    /// Validates the response to [`Self::whole_request`], and returns the payloads.
    pub(super) fn validate_whole(&self, rebuild: &Rebuild, cells: Vec<Bytes>) -> Result<Vec<Bytes>, String> {
        if cells.len() as u64 != self.cell_count(rebuild) {
            return Err("the node did not send the whole chunk".to_owned());
        }
        let row_length = |row| rebuild.layout.row_length(rebuild.length_bytes, row);
        (0..).zip(cells).map(|(row, cell)| self.validate_cell(rebuild, row, row_length(row), cell)).collect()
    }

    fn validate_cell(&self, rebuild: &Rebuild, row: u64, row_length: usize, cell: Bytes) -> Result<Bytes, String> {
        let frame = Frame::parse(cell).map_err(|error| error.to_string())?;
        frame.check_id(&rebuild.cell_id(row, self.chunk)).map_err(|error| error.to_string())?;
        let length = rebuild.layout.cell_length(row_length, self.chunk());
        if frame.payload_len() != length {
            return Err(format!("the cell has length {}, expected {length}", frame.payload_len()));
        }
        Ok(frame.payload())
    }

    /// Groups `rows` into contiguous ranges within each stripe.
    fn ranges(&self, rebuild: &Rebuild, rows: &[u64]) -> Vec<wire::CellRange> {
        let mut ranges: Vec<wire::CellRange> = Vec::new();
        for row in rows {
            let id = rebuild.cell_id(*row, self.chunk);
            match ranges.last_mut() {
                Some(last) if last.stripe == id.stripe && last.first_row + last.rows == id.row => last.rows += 1,
                _ => ranges.push(wire::CellRange { stripe: id.stripe, first_row: id.row, rows: 1 }),
            }
        }
        ranges
    }
}

/// Receives the `count` cells of `request`.
async fn receive(
    channel: &DirectChannel,
    request: wire::GetChunkRequest,
    count: usize,
) -> Result<Vec<Bytes>, ReadFailure> {
    let refused = |status| match WireRefusal::from(status) {
        refusal @ WireRefusal::Refused(Refusal::CellCorrupt { .. }) => ReadFailure::Cell(refusal.to_string()),
        other => ReadFailure::Source(other.to_string()),
    };
    let mut client = ChunksClient::new(channel.clone()).message_limit(BULK_MESSAGE_LIMIT_BYTES);
    let response = channel.unless_stalled(STALL_TIMEOUT, client.get_chunk(request)).await.ok_or_else(stalled)?;
    let (mut messages, mut cells) = (response.map_err(refused)?.into_inner(), Vec::with_capacity(count));
    while let Some(message) =
        channel.unless_stalled(STALL_TIMEOUT, messages.message()).await.ok_or_else(stalled)?.map_err(refused)?
    {
        cells.extend(message.cells);
        if cells.len() > count {
            return Err(ReadFailure::Source("the node sent more cells than requested".to_owned()));
        }
    }
    if cells.len() < count {
        return Err(ReadFailure::Source("the response ended before the last cell".to_owned()));
    }
    Ok(cells)
}

/// Reads `chunks` from the node of `source` in one call.
pub(super) async fn fetch_chunks(
    source: &Source,
    chunks: Vec<wire::GetChunkRequest>,
) -> Result<Vec<wire::ChunkContents>, String> {
    let mut client = ChunkBatchesClient::new(source.channel.clone()).message_limit(BULK_MESSAGE_LIMIT_BYTES);
    let (count, call) = (chunks.len(), client.get_chunks(wire::GetChunksRequest { chunks }));
    let response = source.channel.in_background(source.channel.unless_stalled(STALL_TIMEOUT, call));
    let response = response.await.ok_or_else(stalled)?;
    let chunks = response.map_err(|status| WireRefusal::from(status).to_string())?.into_inner().chunks;
    if chunks.len() == count { Ok(chunks) } else { Err(format!("the node sent {} of {count} chunks", chunks.len())) }
}

fn stalled() -> String {
    format!("the node sent no data for {} s", STALL_TIMEOUT.as_secs())
}

/// Maximum number of cached connections.
const MAX_CACHED_PEERS: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is not zero");

/// A cache of connections to rebuild sources, keyed by address. Connecting takes longer than reading a small chunk.
pub(crate) struct Peers {
    connector: Arc<dyn Connector>,
    known: Mutex<LruCache<String, DirectChannel>>,
}

impl Peers {
    /// Creates an empty cache. Connections are established on first use.
    pub(crate) fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, known: Mutex::new(LruCache::new(MAX_CACHED_PEERS)) }
    }

    /// Returns the channel to `address`, which must come from the elected master.
    pub(crate) fn at(&self, address: &str) -> Result<DirectChannel, InvalidAddress> {
        if let Some(known) = self.known.lock().get(address) {
            return Ok(known.clone());
        }
        let channel = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::STANDARD)?;
        self.known.lock().put(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
