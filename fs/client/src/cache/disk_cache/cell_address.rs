//! The format of cache files. A sparse file has one record for each of some consecutive data cells of a segment: the
//! payload, and then its checksum.

use cairn_codec::{Layout, MAX_CELL_BYTES};
use cairn_proto::records::Segment;

/// Part of every file name. After a change of the format, a new value leaves the old files to eviction.
const FORMAT: &[u8] = b"cairn v1 cache file";
/// Maximum payload of a file, which is the unit of eviction.
const FILE_BYTES: usize = MAX_CELL_BYTES as usize;
/// Maximum number of cells in a file. Each needs two of the 1,024 buffers that one `preadv` accepts.
const FILE_CELLS_LIMIT: usize = 512;
pub(super) const CHECKSUM_BYTES: usize = size_of::<u64>();

/// The name of a cache file.
pub(super) type FileId = u128;

/// The location of a cell's record in the disk cache.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CellAddress {
    pub(super) file: FileId,
    pub(super) offset: u64,
    /// Length of the payload.
    pub(super) length: usize,
}

impl CellAddress {
    /// Returns the address of a data cell. It depends on the digests of the segment's chunks, so other contents have
    /// another address even if a cluster reuses the segment's id.
    pub(crate) fn new(segment: &Segment, layout: &Layout, row: u64, chunk: usize) -> Self {
        let cells_per_file = (FILE_BYTES / layout.cell_size_bytes()).min(FILE_CELLS_LIMIT) as u64;
        let cell = row * layout.data() as u64 + chunk as u64;
        let mut hasher = blake3::Hasher::new();
        hasher.update(FORMAT).update(segment.id.as_bytes()).update(&(cell / cells_per_file).to_le_bytes());
        for record in segment.chunks.iter().take(layout.data()) {
            hasher.update(&record.digest);
        }
        let mut name = [0; size_of::<FileId>()];
        hasher.finalize_xof().fill(&mut name);
        Self {
            file: FileId::from_le_bytes(name),
            offset: (cell % cells_per_file) * (layout.cell_size_bytes() + CHECKSUM_BYTES) as u64,
            length: layout.cell_length(layout.row_length(segment.length_bytes, row), chunk),
        }
    }

    pub(super) fn is_followed_by(&self, next: &Self) -> bool {
        self.file == next.file && self.offset + (self.length + CHECKSUM_BYTES) as u64 == next.offset
    }

    /// Returns the checksum of a record. It covers the address, so a record is invalid in any other place.
    pub(super) fn checksum(&self, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
        crc.update(&self.file.to_le_bytes());
        crc.update(&self.offset.to_le_bytes());
        crc.update(payload);
        crc.finalize().to_le_bytes()
    }
}
