use cairn_proto::ids::SegmentId;

use super::format::key::Position;

/// An error from a store operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The database cannot be opened.
    #[error("cannot open {dir}: {why}{}", open_advice(why))]
    Open {
        /// The directory that cannot be opened.
        dir: String,
        /// The underlying error message.
        why: String,
    },
    /// The database and the identity file belong to different nodes or incarnations.
    #[error(
        "the database belongs to {theirs}, but the identity file belongs to {ours}; restore the matching database \
     or identity file"
    )]
    ForeignDatabase {
        /// The owner recorded in the database.
        theirs: String,
        /// The owner recorded in the identity file.
        ours: String,
    },
    /// A stored record cannot be decoded.
    #[error("a stored record is damaged or was written by a newer version: {why}")]
    DamagedRecord {
        /// The decoding error.
        why: String,
    },
    /// A write failed and was not acknowledged.
    #[error("disk write failed: {why}")]
    WriteFailed {
        /// The underlying error message.
        why: String,
    },
    /// A read from the database failed.
    #[error("disk read failed: {why}")]
    ReadFailed {
        /// The underlying error message.
        why: String,
    },
    /// The disk is nearly full or the storage limit is reached. The refused write changed nothing and can be retried.
    #[error("{why}")]
    NoSpace {
        /// A description of the exhausted resource.
        why: String,
    },
    /// The store cannot open a further segment.
    #[error("too many open segments (the limit is {limit})")]
    TooManyOpenSegments {
        /// The maximum number of open segments.
        limit: usize,
    },
    /// The segment was deleted, or its session ended.
    #[error("segment {segment} was deleted or its session ended")]
    Dropped {
        /// The segment id.
        segment: SegmentId,
    },
    /// The segment is sealed and accepts no more cells.
    #[error("segment {segment} is already sealed")]
    AlreadySealed {
        /// The segment id.
        segment: SegmentId,
    },
    /// The store has the segment under a different transaction or chunk index.
    #[error("segment {segment} already exists on this node with a different chunk index or transaction")]
    ChunkConflict {
        /// The segment id.
        segment: SegmentId,
    },
    /// The cells belong to a stream that the writer has replaced.
    #[error("cannot store cells of segment {segment}: the writer has started a later attempt")]
    StaleAttempt {
        /// The segment id.
        segment: SegmentId,
    },
    /// An earlier write to the segment failed midway, so its contents are unknown.
    #[error("cannot write to segment {segment}: {why}")]
    Broken {
        /// The segment id.
        segment: SegmentId,
        /// The cause of the earlier failure.
        why: String,
    },
    /// The stored cells do not match the totals that the writer expects.
    #[error("{why}")]
    SealMismatch {
        /// A description of the stored and expected totals.
        why: String,
    },
    /// The requested chunk or cell does not exist.
    #[error("the requested chunk or cell of segment {segment} is not on this node")]
    NotFound {
        /// The segment id.
        segment: SegmentId,
    },
    /// The sealed chunk has a different digest than requested.
    #[error("the chunk of segment {segment} on this node has a different digest")]
    Stale {
        /// The segment id.
        segment: SegmentId,
    },
    /// A stored cell is unreadable or failed validation.
    #[error("segment {segment} stripe {} row {} chunk {chunk}: {why}", position.stripe, position.row)]
    CellCorrupt {
        /// The segment id.
        segment: SegmentId,
        /// The cell's position in the chunk.
        position: Position,
        /// The chunk's index within the segment.
        chunk: u8,
        /// The check that failed.
        why: String,
    },
}

fn open_advice(why: &str) -> String {
    match cairn_disk::remedy(why) {
        Some(remedy) => format!("; {remedy}"),
        None => ". Restore the damaged files, or move the directory aside and restart the node to have its chunks \
                 rebuilt from other nodes. Keep the old directory until `cairn fsck` reports no missing data"
            .to_owned(),
    }
}
