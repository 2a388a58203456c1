//! The client library: reads and writes blobs, and administers a cluster.
//!
//! Start with [`Client::connect`] and [`Client::blobs`]. Programs use this crate as `cairn_fs::client`; the
//! documentation of `cairn-fs` has an example.

mod admin;
mod backoff;
mod blobs;
pub mod cache;
mod client_session;
mod coding;
mod directories;
mod error;
mod history;
mod keys;
mod locks;
mod master;
mod node;
mod options;
mod quotas;
mod reading;
mod retry_log;
mod shared;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;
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
pub use directories::{Anchor, DirectoryChange, DirectoryPage, DirectoryTouch, FollowedKey, FoundDirectory, FoundName};
pub use error::ClientError;
#[doc(hidden)]
pub use history::Scope;
pub use history::{HistoryError, KeyVersion, KeyView, Point, VersionPage};
pub use keys::UserAttributeError;
pub use keys::{
    KeyWatch, ListPage, NAME_CHANGES_LIMIT, NameChange, NameChangeKind, StampedChange, StampedPage, WatchEvent,
};
pub use options::ClientOptions;
pub use reading::{BlobReader, ChunkState, FoundBlob, VerifiedRows};
pub use shared::Client;
pub use writing::{
    Anchoring, BlobCommit, BlobWriter, CommitAttributes, FileChange, KeyReservation, Part, Recoded, SegmentWriter,
};
#[doc(hidden)]
pub use writing::{CommitOptions, CommitTarget, Composition, OffsetDigests};
#[doc(hidden)]
pub use {
    client_session::{LockLease, locks_lost},
    locks::{Acquired, ReleaseError},
};
