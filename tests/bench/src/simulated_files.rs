//! Files that exist only as records. Everything about a file follows from its number, which starts at 1.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::wire;
use parking_lot::Mutex;

/// The transaction that wrote every file.
pub(super) const TRANSACTION: wire::TransactionId = wire::TransactionId { session: 1, sequence: 1 };

/// Returns a number that looks random, so that the records compress no better than real ones.
pub(super) fn scramble(file: u64, salt: u64) -> u64 {
    let product = (file ^ (salt << 40)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let product = (product ^ (product >> 32)).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    product ^ (product >> 32)
}

/// Returns a size of 5 to 8 KiB.
pub(super) fn size_bytes(file: u64) -> u64 {
    (5 << 10) + scramble(file, 0) % (3 << 10)
}

/// Returns the id of a file's segment. Like real ids, they ascend.
pub(super) fn segment_id(file: u64) -> Bytes {
    [file, scramble(file, 1)].map(u64::to_be_bytes).concat().into()
}

pub(super) fn digest(file: u64, chunk: u8) -> Bytes {
    [4, 5, 6, 7].map(|salt| scramble(file, 4 * u64::from(chunk) + salt).to_be_bytes()).concat().into()
}

/// Returns the indexes of a file's non-empty chunks: the first data chunk and the code chunks.
pub(super) fn stored_chunks(layout: Layout) -> impl Iterator<Item = u8> {
    (0..u8::MAX).take(layout.chunks()).filter(move |chunk| *chunk == 0 || usize::from(*chunk) >= layout.data())
}

fn file_of(segment: &[u8]) -> u64 {
    segment.first_chunk().map_or(0, |number| u64::from_be_bytes(*number))
}

/// The chunks of a simulated node: a chunk index for each file.
#[derive(Debug, Default)]
pub(super) struct Inventory(pub(super) Mutex<BTreeMap<u64, u8>>);

impl Inventory {
    pub(super) fn list(&self, request: &wire::ListBlobsRequest) -> wire::ListBlobsResponse {
        if request.session != 0 {
            return wire::ListBlobsResponse::default();
        }
        let stored = self.0.lock();
        let named = request.segments.iter().filter_map(|segment| stored.get_key_value(&file_of(segment)));
        let named: BTreeMap<u64, u8> = named.map(|(file, chunk)| (*file, *chunk)).collect();
        let wanted = if request.segments.is_empty() { &*stored } else { &named };
        let listed = wanted.range(file_of(&request.start_after)..).map(|(&file, &chunk)| wire::ListedChunk {
            segment: segment_id(file),
            transaction: Some(TRANSACTION),
            chunk_index: chunk.into(),
            cells: 1,
            length_bytes: size_bytes(file),
            digest: digest(file, chunk),
            ..wire::ListedChunk::default()
        });
        let mut listed = listed.filter(|chunk| chunk.segment > request.start_after);
        let chunks = listed.by_ref().take(request.limit as usize).collect();
        wire::ListBlobsResponse { chunks, more: listed.next().is_some(), partial: false }
    }

    pub(super) fn delete(&self, segment: &[u8]) {
        self.0.lock().remove(&file_of(segment));
    }

    /// Adds the requested chunk immediately.
    pub(super) fn rebuild(
        &self,
        node: &wire::NodeInfo,
        request: &wire::RebuildChunkRequest,
    ) -> wire::RebuildChunkResponse {
        let file = file_of(&request.segment.as_ref().expect("a rebuild names its segment").id);
        let index = u8::try_from(request.chunk_index).expect("a layout has at most 255 chunks");
        self.0.lock().insert(file, index);
        wire::RebuildChunkResponse { cells: 1, read_bytes: size_bytes(file), chunk: Some(chunk_on(node, file, index)) }
    }
}

pub(super) fn chunk_on(node: &wire::NodeInfo, file: u64, chunk: u8) -> wire::Chunk {
    let (node, incarnation) = (node.id.clone(), node.incarnation.clone());
    wire::Chunk { node, incarnation, cells: 1, length_bytes: size_bytes(file), digest: digest(file, chunk) }
}
