//! The client library: talks to masters and storage nodes, knows nothing of mounts. See `DESIGN.md`.

mod admin;
mod backoff;
mod client_session;
mod coding;
mod error;
mod keys;
mod master;
mod node;
mod options;
mod reading;
mod shared;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;
mod writing;

pub use admin::{ChunkFault, Inspection, MasterBackup};
pub use cairn_proto::records::Precondition;
pub use error::ClientError;
pub use keys::{
    KeyWatch, ListPage, NAME_CHANGES_LIMIT, NameChange, NameChangeKind, StampedChange, StampedPage, WatchEvent,
};
pub use options::ClientOptions;
pub use reading::{BlobReader, ChunkState, FoundBlob, VerifiedRows};
pub use shared::Client;
pub use writing::{BlobCommit, BlobWriter, FileChange, SegmentWriter};
