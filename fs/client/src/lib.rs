//! The client library: reads and writes blobs, and administers a cluster.
//!
//! Start with [`Client::connect`] and [`Client::blobs`]. Programs use this crate as `cairn_fs::client`; the
//! documentation of `cairn-fs` has an example.

mod admin;
mod batches;
mod blobs;
mod buckets;
pub mod cache;
mod capabilities;
mod client;
mod commit;
mod connection;
mod directories;
mod dormant_task;
mod error;
mod history;
mod key_filter;
mod key_value;
mod keys;
mod leases;
mod locks;
mod log_layout;
mod master_calls;
mod name_page;
mod node_connections;
mod object_versions;
mod options;
mod outage_wait;
mod placement;
#[doc(hidden)]
pub mod prefix_spelling;
mod queues;
mod quotas;
mod reading;
#[doc(hidden)]
pub mod relay;
mod request_context;
mod responses;
mod retry;
#[doc(hidden)]
pub mod search;
mod session;
mod session_fence;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod uptime;
mod write_path;
mod writing;

/// Erasure coding and digests, for the low-level calls of [`Client`].
pub use cairn_codec as codec;
/// Ids, metadata records and gRPC messages, for the low-level and administrative calls of [`Client`].
pub use cairn_proto as proto;

pub use admin::{ChunkFault, Inspection, MasterBackup};
pub use blobs::{AsyncBlobReader, AsyncBlobWriter, Blobs, KeyStream, PutOptions};
pub use bytes::Bytes;
pub use cairn_codec::Layout;
pub use cairn_proto::ids::BlobId;
pub use cairn_proto::records::{
    Attributes, DIRECTORY_RENAME_LIMIT, DIRECTORY_TOUCHES_LIMIT, ETag, FileKind, Key, KeyChange, KeyEntry, KeyEvent,
    Precondition,
};
pub use cairn_proto::records::{UserAttributeChange, UserAttributeFault, UserAttributeName, UserAttributes};
pub use cairn_proto::security::{Credentials, Protection};
pub use client::Client;
pub use commit::{Anchoring, BlobCommit, CommitAttributes, FileChange, KeyReservation};
pub use directories::{Anchor, DirectoryChange, DirectoryTouch, FollowedKey, FoundName};
pub use error::ClientError;
#[doc(hidden)]
pub use history::UnfinishedDetails;
pub use history::{FormerKeys, HistoryError, KeyVersion, Point, VersionPage};
pub use keys::{
    KeyView, KeyWatch, ListPage, NAME_CHANGES_LIMIT, NameChange, NameChangeKind, StampedChange, StampedPage,
    UserAttributeError, WatchEvent,
};
pub use name_page::{DirectoryPage, FoundDirectory};
pub use options::ClientOptions;
#[doc(hidden)]
pub use reading::BlobHold;
pub use reading::{BlobReader, ChunkState, FoundBlob, VerifiedRows};
pub use write_path::WritePath;
pub use writing::{BlobWriter, Part, RecodeGoal, Recoded, SegmentWriter};

// Only for the other crates of `cairn-fs`.
#[doc(hidden)]
pub use {
    buckets::BucketVersioning,
    commit::{CommitOptions, CommitTarget, Committed},
    history::ChangedKey,
    keys::Scope,
    locks::{Acquired, ReleaseError},
    log_layout::{is_log_layout, log_layout, ordinary_layout},
    name_page::{NamePage, PageDetail},
    object_versions::{
        ClusterDate, DeletedObject, ListedVersion, LockChange, ObjectDeletion, VersionAuthority, VersionListing,
    },
    queues::{FileOutcome, QueueWorker},
    reading::VersionLookup,
    request_context::{OnOutage, RequestContext, Transfer},
    session::{LockLease, OpenWriteSource, locks_lost},
    session_fence::SessionFence,
    writing::{Composition, OffsetDigests, SegmentChain, SupplyWriter},
};
