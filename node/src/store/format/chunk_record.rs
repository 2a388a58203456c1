use bytes::Bytes;
use cairn_codec::Digest;
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use cairn_proto::records::Trim;
use cairn_proto::wire;
use prost::Message;

use super::key::Position;
use super::placement::{BulkLocation, Lookup, Membership, Placement};
use crate::store::Tally;
use crate::store::error::StoreError;

/// The format byte that precedes the protobuf message. Records with any other value are rejected.
const FORMAT: u8 = 1;

/// The metadata of a sealed chunk: its writer, its totals and the location of its cells. A chunk is sealed exactly when
/// this record exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChunkRecord {
    pub(crate) transaction: TransactionId,
    pub(crate) chunk_index: u8,
    pub(crate) tally: Tally,
    pub(crate) placement: Placement,
    /// The writer's encoded commit request. Empty if unknown.
    pub(crate) commit: Bytes,
    /// Set if the chunk is trimmed. `tally` then only identifies it.
    pub(crate) kept: Option<KeptCells>,
    /// A random number in the names of the chunk's staging tables, or 0. A power cut can bring back the deleted table
    /// of an earlier chunk of the segment, which has another number.
    pub(crate) staging_id: u64,
}

/// The part of a chunk that a trim keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeptCells {
    /// The trim of the whole segment, from which masters with older metadata learn it.
    pub(crate) trim: Trim,
    pub(crate) tally: Tally,
    rows_per_stripe: u32,
}

impl KeptCells {
    pub(crate) fn new(trim: Trim, chunk_index: usize, rows_per_stripe: u32) -> Result<Self, StoreError> {
        let missing = || StoreError::DamagedRecord { why: format!("the trim has no totals for chunk {chunk_index}") };
        let chunk = trim.chunks.get(chunk_index).ok_or_else(missing)?;
        let tally =
            Tally { cells: chunk.cells, length_bytes: chunk.length_bytes, digest: Digest::from_bytes(chunk.digest) };
        Ok(Self { trim, tally, rows_per_stripe })
    }

    pub(crate) fn contains(&self, position: Position) -> bool {
        self.trim.rows.contains(u64::from(position.stripe) * u64::from(self.rows_per_stripe) + u64::from(position.row))
    }
}

/// The protobuf encoding of a `ChunkRecord`.
#[derive(Clone, PartialEq, Message)]
struct ChunkRecordProto {
    #[prost(uint64, tag = "1")]
    session: u64,
    #[prost(uint64, tag = "2")]
    sequence: u64,
    #[prost(uint32, tag = "3")]
    chunk_index: u32,
    #[prost(uint64, tag = "4")]
    cells: u64,
    #[prost(uint64, tag = "5")]
    length_bytes: u64,
    #[prost(bytes = "bytes", tag = "6")]
    digest: Bytes,
    #[prost(uint64, tag = "7")]
    logged_cells: u64,
    #[prost(uint64, tag = "8")]
    logged_bytes: u64,
    #[prost(bool, tag = "9")]
    shadowed: bool,
    #[prost(message, optional, tag = "10")]
    bulk: Option<BulkLocationProto>,
    #[prost(uint32, tag = "11")]
    generation: u32,
    #[prost(bytes = "bytes", tag = "12")]
    commit: Bytes,
    #[prost(message, optional, tag = "13")]
    trim: Option<wire::Trim>,
    #[prost(uint32, tag = "14")]
    rows_per_stripe: u32,
    #[prost(fixed64, tag = "15")]
    staging_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BulkLocationProto {
    #[prost(uint32, tag = "1")]
    family: u32,
    #[prost(uint32, tag = "2")]
    first_stripe: u32,
    #[prost(uint32, tag = "3")]
    first_row: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pack: Bytes,
    #[prost(uint64, tag = "5")]
    packed_bytes: u64,
}

impl ChunkRecord {
    /// Returns false if all cells are bulk cells.
    pub(crate) fn may_have_logged_cells(&self) -> bool {
        !matches!(self.placement.lookup(Position { stripe: 0, row: 0 }), Lookup::Bulk(_))
    }

    /// Returns the totals of the cells that the store must have.
    pub(crate) fn stored(&self) -> Tally {
        self.kept.as_ref().map_or(self.tally, |kept| kept.tally)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let text = ChunkRecordProto {
            session: self.transaction.session.0,
            sequence: self.transaction.sequence,
            chunk_index: u32::from(self.chunk_index),
            cells: self.tally.cells,
            length_bytes: self.tally.length_bytes,
            digest: Bytes::copy_from_slice(self.tally.digest.as_bytes()),
            logged_cells: self.placement.logged_cells,
            logged_bytes: self.placement.logged_bytes,
            shadowed: self.placement.shadowed,
            generation: self.placement.generation,
            commit: self.commit.clone(),
            trim: self.kept.as_ref().map(|kept| (&kept.trim).into()),
            rows_per_stripe: self.kept.as_ref().map_or(0, |kept| kept.rows_per_stripe),
            staging_id: self.staging_id,
            bulk: self.placement.bulk.map(|bulk| BulkLocationProto {
                family: bulk.family,
                first_stripe: bulk.first.stripe,
                first_row: bulk.first.row,
                pack: bulk.packed.map_or_default(|member| member.pack.to_wire()),
                packed_bytes: bulk.packed.map_or(0, |member| member.bytes),
            }),
        };
        [&[FORMAT], text.encode_to_vec().as_slice()].concat().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let damaged = |why: &str| StoreError::DamagedRecord { why: why.to_owned() };
        let (&format, message) = bytes.split_first().ok_or_else(|| damaged("the chunk record is empty"))?;
        if format != FORMAT {
            return Err(damaged(&format!(
                "the chunk record has format {format}, but this version supports only format {FORMAT}"
            )));
        }
        let text = ChunkRecordProto::decode(message).map_err(|error| damaged(&error.to_string()))?;
        let digest: [u8; 32] =
            text.digest.as_ref().try_into().map_err(|_| damaged("the chunk digest is not 32 bytes long"))?;
        let pack = text.bulk.as_ref().map_or(Ok(None), |bulk| SegmentId::from_wire_opt(&bulk.pack));
        let pack = pack.map_err(|error| damaged(&error.to_string()))?;
        let trim = text.trim.map(Trim::try_from).transpose().map_err(|error| damaged(&error.to_string()))?;
        Ok(Self {
            transaction: TransactionId { session: SessionId(text.session), sequence: text.sequence },
            chunk_index: u8::try_from(text.chunk_index).map_err(|_| damaged("the chunk index exceeds 255"))?,
            tally: Tally { cells: text.cells, length_bytes: text.length_bytes, digest: Digest::from_bytes(digest) },
            placement: Placement {
                logged_cells: text.logged_cells,
                logged_bytes: text.logged_bytes,
                generation: text.generation,
                shadowed: text.shadowed,
                bulk: text.bulk.map(|bulk| BulkLocation {
                    family: bulk.family,
                    first: Position { stripe: bulk.first_stripe, row: bulk.first_row },
                    packed: pack.map(|pack| Membership { pack, bytes: bulk.packed_bytes }),
                }),
            },
            commit: text.commit,
            kept: trim.map(|trim| KeptCells::new(trim, text.chunk_index as usize, text.rows_per_stripe)).transpose()?,
            staging_id: text.staging_id,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_codec::Digest;
    use cairn_proto::ids::{SegmentId, SessionId, TransactionId};

    use super::ChunkRecord;
    use crate::store::Tally;
    use crate::store::format::key::Position;
    use crate::store::format::placement::{BulkLocation, Membership, Placement};

    fn record() -> ChunkRecord {
        ChunkRecord {
            transaction: TransactionId { session: SessionId(9), sequence: 4 },
            chunk_index: 200,
            tally: Tally { cells: 3, length_bytes: 777, digest: Digest::from_bytes([5; 32]) },
            placement: Placement {
                logged_cells: 2,
                logged_bytes: 700,
                generation: 2,
                shadowed: true,
                bulk: Some(BulkLocation {
                    family: 3,
                    first: Position { stripe: 0, row: 2 },
                    packed: Some(Membership { pack: SegmentId::from_bytes([6; 16]), bytes: 77 }),
                }),
            },
            commit: Bytes::from_static(b"commit"),
            kept: None,
            staging_id: 11,
        }
    }

    #[test]
    fn chunk_record_round_trips() {
        assert_eq!(ChunkRecord::decode(&record().encode()).unwrap(), record());
    }

    #[test]
    fn unknown_format_or_truncated_record_is_rejected() {
        let bytes = record().encode();
        let mut newer = bytes.to_vec();
        newer[0] = 2;
        assert!(ChunkRecord::decode(&newer).is_err());
        assert!(ChunkRecord::decode(&[]).is_err());
        assert!(ChunkRecord::decode(&bytes[..bytes.len() - 3]).is_err());
    }
}
