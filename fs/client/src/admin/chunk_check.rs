//! Verifies one chunk by reading it completely and comparing it with the segment's metadata.

use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::records::{Chunk, RowSet, Segment, Trim};
use cairn_proto::wire::get_chunk_request::Version;
use cairn_proto::{Backoff, wire};

use crate::client::Client;
use crate::error::ClientError;
use crate::node_connections::{ChunkFailure, ChunkStream, ExpectedCell, chunk_request};
use crate::reading::FoundBlob;
use crate::responses::checked_layout;

/// Maximum number of rows in one read request.
const ROWS_PER_REQUEST: usize = 1_024;

/// Reason why a chunk failed verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChunkFault {
    /// The chunk's node is unreachable or no longer registered.
    Unreachable(String),
    /// The node does not have the version of the chunk that the metadata lists.
    Absent(String),
    /// A cell is damaged, or the chunk's digest differs from the metadata.
    Damaged(String),
}

impl Client {
    /// Reads every cell of a chunk from its node and compares the digest with the metadata. Returns the number of
    /// payload bytes read, or the chunk's fault as the inner error.
    ///
    /// # Errors
    /// Fails if the segment's layout is invalid, or if the masters cannot be queried for its read token or its trim.
    pub async fn check_chunk(
        &self,
        found: &FoundBlob,
        segment: &Segment,
        chunk: usize,
    ) -> Result<Result<u64, ChunkFault>, ClientError> {
        let mut trim = None;
        // Each repetition checks fewer rows, because a trim only narrows.
        loop {
            let checked = self.check_kept_cells(found, segment, chunk, trim.as_ref()).await?;
            if !matches!(checked, Err(ChunkFault::Absent(_))) {
                return Ok(checked);
            }
            let current = self.connection.trim_of(found.blob().id, segment.id).await?;
            // After a restore of the masters, a blob may refer to trimmed rows.
            let used = RowSet::used_by(&found.blob().extents, segment.id);
            if current == trim || current.as_ref().is_some_and(|current| !current.rows.includes(&used)) {
                return Ok(checked);
            }
            trim = current;
        }
    }

    async fn check_kept_cells(
        &self,
        found: &FoundBlob,
        segment: &Segment,
        chunk: usize,
        trim: Option<&Trim>,
    ) -> Result<Result<u64, ChunkFault>, ClientError> {
        let layout = checked_layout(Some(&segment.layout))?;
        let record = &segment.chunks[chunk];
        let Some(node) = record.place.and_then(|place| found.node(place.node)) else {
            return Ok(Err(ChunkFault::Unreachable("no registered node stores the chunk".to_owned())));
        };
        let connections = match self.connection.nodes.at(&node.address) {
            Ok(connections) => connections,
            Err(error) => return Ok(Err(ChunkFault::Unreachable(error.to_string()))),
        };
        let cells = cells(&layout, segment, chunk, trim);
        let mut sum = Sum { digest: Digest::ZERO, cells: 0, bytes: 0 };
        let (mut token, mut backoff, deadline) =
            (found.token(segment.id), Backoff::for_request(), self.connection.deadline());
        for cells in cells.chunks(ROWS_PER_REQUEST) {
            let open = |token: &Bytes| {
                ChunkStream::open(Arc::clone(&connections), request(segment, chunk, token.clone()), cells.to_vec())
            };
            let mut stream = open(&token).await;
            // The read token may have expired since the lookup.
            while matches!(&stream, Err(failure) if failure.needs_token()) && backoff.wait(deadline).await {
                token = self.connection.look_up_by_id(found.stamped_entry()).await?.token(segment.id);
                stream = open(&token).await;
            }
            let added = match stream {
                Ok(stream) => sum.add(stream).await,
                Err(failure) => Err(failure.into()),
            };
            if let Err(fault) = added {
                return Ok(Err(fault));
            }
        }
        Ok(sum.compare(trim.and_then(|trim| trim.chunks.get(chunk)).unwrap_or(record)))
    }
}

struct Sum {
    digest: Digest,
    cells: u64,
    bytes: u64,
}

impl Sum {
    async fn add(&mut self, mut stream: ChunkStream) -> Result<(), ChunkFault> {
        while let Some(frame) = stream.next_frame().await? {
            let frame = frame.map_err(ChunkFault::Damaged)?;
            self.digest.add(&frame.digest());
            self.cells += 1;
            self.bytes += frame.payload_len() as u64;
        }
        Ok(())
    }

    /// Compares the digest with the metadata, if all recorded cells were read. Rows that were truncated before the seal
    /// are stored but not read, and the digest of the remaining cells cannot be checked.
    fn compare(self, record: &Chunk) -> Result<u64, ChunkFault> {
        if self.cells == record.cells && *self.digest.as_bytes() != record.digest {
            let why = format!("the chunk's digest {} differs from the recorded digest", self.digest);
            return Err(ChunkFault::Damaged(why));
        }
        Ok(self.bytes)
    }
}

impl From<ChunkFailure> for ChunkFault {
    fn from(failure: ChunkFailure) -> Self {
        let why = failure.to_string();
        if failure.is_node_failure() || failure.needs_token() {
            Self::Unreachable(why)
        } else if failure.is_misplaced() {
            Self::Absent(why)
        } else {
            Self::Damaged(why)
        }
    }
}

fn request(segment: &Segment, chunk: usize, token: Bytes) -> wire::GetChunkRequest {
    chunk_request(segment.id, chunk, Version::Digest(Bytes::copy_from_slice(&segment.chunks[chunk].digest)), token)
}

/// Returns the cells that a chunk must contain, one for each kept row that is long enough.
fn cells(layout: &Layout, segment: &Segment, chunk: usize, trim: Option<&Trim>) -> Vec<ExpectedCell> {
    let rows =
        (0..layout.row_count(segment.length_bytes)).filter(|row| trim.is_none_or(|trim| trim.rows.contains(*row)));
    let with_length = rows.map(|row| (row, layout.row_length(segment.length_bytes, row)));
    let with_cell = with_length.filter(|(_, length)| layout.cell_length(*length, chunk) > 0);
    with_cell.map(|(row, length)| ExpectedCell::new(layout, segment.id, row, length, chunk)).collect()
}
