//! Protobuf messages of the stored records that only masters use. The field numbers are part of the on-disk format.

use bytes::Bytes;
use cairn_proto::ids::BlobId;
use cairn_proto::wire::{Layout, NodeEvent, Trim};

pub(crate) use crate::store::lineage::{ElectionRecord, LineageRecord};

/// The part of a segment that is kept.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct TrimRecord {
    #[prost(message, optional, tag = "1")]
    pub trim: Option<Trim>,
    /// Whether all nodes have freed the other rows.
    #[prost(bool, tag = "2")]
    pub is_applied: bool,
}

/// A live session.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SessionRecord {
    /// The client's host name. Informational only.
    #[prost(string, tag = "1")]
    pub host: String,
    /// A description of the client program. Informational only.
    #[prost(string, tag = "2")]
    pub purpose: String,
    /// The time at which the session was opened, in milliseconds since 1970. Informational only.
    #[prost(uint64, tag = "3")]
    pub opened_at_ms: u64,
    /// The session timeout that the client was given. 0 if a master of b327958 opened the session.
    #[prost(uint64, tag = "4")]
    pub timeout_ms: u64,
    /// The certificate name of the client, which is the only identity that may use the session. Empty if the client was
    /// unauthenticated.
    #[prost(string, tag = "5")]
    pub holder: String,
    /// If above `timeout_ms`, the session keeps its open files and ends only after this long without a heartbeat.
    #[prost(uint64, tag = "6")]
    pub open_file_timeout_ms: u64,
    /// The ranges from which the session gets its file numbers, oldest first.
    #[prost(message, repeated, tag = "7")]
    pub file_numbers: Vec<NumberRange>,
    /// The client's Cairn version. Informational only.
    #[prost(string, tag = "8")]
    pub version: String,
    /// Present while a mount is overdue.
    #[prost(message, optional, tag = "9")]
    pub silence: Option<SilenceRecord>,
}

/// The state of an overdue mount, which the mount cannot report to the next elected master.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SilenceRecord {
    /// The lease epoch of the writer. The record is valid only in the next one, because an epoch in between may have had
    /// an older master, which receives heartbeats without deleting the record.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The time for which elected masters have received no heartbeat.
    #[prost(uint64, tag = "2")]
    pub silent_ms: u64,
    /// The open writes in the last heartbeat, if they are known.
    #[prost(message, optional, tag = "3")]
    pub open_writes: Option<cairn_proto::wire::KeySample>,
}

/// The numbers from `start` up to, but not including, `end`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NumberRange {
    /// The first number.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// The number after the last.
    #[prost(uint64, tag = "2")]
    pub end: u64,
}

/// The use count of an extent page, and what a commit must know about the page without reading its extents.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PageRecord {
    /// The number of blobs, live or awaiting collection, that list the page.
    #[prost(uint64, tag = "1")]
    pub uses: u64,
    /// The number of extents.
    #[prost(uint64, tag = "2")]
    pub extents: u64,
    /// The total length of the extents.
    #[prost(uint64, tag = "3")]
    pub length_bytes: u64,
    /// The part of `length_bytes` that is in holes.
    #[prost(uint64, tag = "4")]
    pub hole_bytes: u64,
    /// The layout of the page's segments.
    #[prost(message, optional, tag = "5")]
    pub layout: Option<Layout>,
}

/// The stored response to one mutation, which is returned again if the client retries.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SlotRecord {
    /// The sequence number of the request.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The response or refusal.
    #[prost(oneof = "Outcome", tags = "2, 3")]
    pub outcome: Option<Outcome>,
}

/// The outcome of a mutation.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Outcome {
    /// The encoded response, without `applied_index`. The version of the slot record supplies that index.
    #[prost(bytes = "bytes", tag = "2")]
    Reply(Bytes),
    /// A final refusal.
    #[prost(message, tag = "3")]
    Refusal(RefusalRecord),
}

/// A refusal, stored as its gRPC status.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RefusalRecord {
    /// The gRPC status code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The human-readable status message.
    #[prost(string, tag = "2")]
    pub message: String,
    /// The encoded status details.
    #[prost(bytes = "bytes", tag = "3")]
    pub details: Bytes,
}

/// The blobs that one command marked deleted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct DeletedRecord {
    /// The blob id, if exactly one blob was deleted. Otherwise empty, so that a master of b327958 leaves the record to
    /// a newer master.
    #[prost(bytes = "bytes", tag = "1")]
    pub blob: Bytes,
    /// The blob ids, if several blobs were deleted.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub blobs: Vec<Bytes>,
}

impl DeletedRecord {
    /// Builds the deletion record for `blobs`.
    pub(crate) fn of(blobs: &[BlobId]) -> Self {
        match blobs {
            [blob] => Self { blob: blob.to_wire(), blobs: Vec::new() },
            several => Self { blob: Bytes::new(), blobs: several.iter().map(|blob| blob.to_wire()).collect() },
        }
    }
}

/// The pending chunk deletions of a segment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct GarbageRecord {
    /// The locations from which chunks must be deleted.
    #[prost(message, repeated, tag = "1")]
    pub places: Vec<PlaceRecord>,
}

/// A chunk location: one incarnation of a node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct PlaceRecord {
    /// The node id.
    #[prost(bytes = "bytes", tag = "1")]
    pub node: Bytes,
    /// The incarnation id, which changes when the node's data is wiped.
    #[prost(bytes = "bytes", tag = "2")]
    pub incarnation: Bytes,
}

/// A pending repair of a segment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct RepairRecord {
    /// Indexes of the missing chunks.
    #[prost(uint32, repeated, tag = "1")]
    pub chunks: Vec<u32>,
    /// The time at which the repair was recorded, in milliseconds since 1970. Informational only.
    #[prost(uint64, tag = "2")]
    pub noticed_at_ms: u64,
    /// The location at which a chunk is being rebuilt. The node may already hold some of the chunk's cells.
    #[prost(message, optional, tag = "3")]
    pub target: Option<PlaceRecord>,
    /// The index of the chunk that is being rebuilt at `target`.
    #[prost(uint32, tag = "4")]
    pub target_chunk: u32,
    /// Whether the chunk is healthy and is moved only for rebalancing or a better spread.
    #[prost(bool, tag = "5")]
    pub is_rebalanced: bool,
}

/// The event log of a node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NodeEventsRecord {
    /// The most recent events, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub events: Vec<NodeEvent>,
}

/// The administrator's setting for rebalancing.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct RebalanceRecord {
    /// Whether rebalancing is stopped.
    #[prost(bool, tag = "1")]
    pub stopped: bool,
}

/// An ended session that must still be revoked on the nodes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct RevocationRecord {
    /// The time at which the session ended, in milliseconds since 1970. Informational only.
    #[prost(uint64, tag = "1")]
    pub ended_at_ms: u64,
    /// Whether the session timed out instead of being closed.
    #[prost(bool, tag = "2")]
    pub timed_out: bool,
}

/// The progress of the orphan sweep.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct SweepRecord {
    /// The first node of the batch that is being swept. Nodes with lower ids are done.
    #[prost(bytes = "bytes", tag = "1")]
    pub node: Bytes,
    /// The last segment swept on the nodes of the batch. Empty at the start of a batch.
    #[prost(bytes = "bytes", tag = "2")]
    pub after: Bytes,
    /// The other nodes of the batch.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub further_nodes: Vec<Bytes>,
}

/// The nodes whose orphans may be deleted after an older state was accepted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ReviewedNodesRecord {
    /// The ids of the reviewed nodes.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub nodes: Vec<Bytes>,
}

/// The S3 secret of an access key. Signatures are symmetric, so a hash of it would not do.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct S3SecretRecord {
    /// The secret.
    #[prost(string, tag = "1")]
    pub secret: String,
}

/// A single counter, as stored under `serial` and `cluster_epoch`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NumberRecord {
    /// The counter's value.
    #[prost(uint64, tag = "1")]
    pub value: u64,
}
