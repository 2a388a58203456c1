//! A file system that shows the blobs of a store as one flat directory or as a tree. It is independent of FUSE and
//! runs without a mount. `SEMANTICS.md` specifies each operation, and `DESIGN.md` describes the implementation.

mod attributes;
mod blob_store;
mod caller;
mod client_store;
mod cluster_locks;
mod contents;
mod current_row;
mod deferred_names;
mod directory_attributes;
mod directory_path;
mod directory_reader;
mod directory_table;
mod errno;
mod error;
mod extended_attributes;
#[cfg(test)]
mod fake_locks;
#[cfg(test)]
pub(crate) mod fake_store;
#[cfg(test)]
mod fake_watch;
mod features;
mod file_name;
mod file_system;
mod handle_table;
mod inode;
mod inode_table;
mod kernel_cache;
mod kernel_pages;
mod killed_writer;
mod listing;
mod listing_prefetch;
mod lock_service;
mod lock_table;
mod merge_plan;
mod move_suspects;
mod name_locks;
mod open_mode;
mod options;
mod progress;
mod quota_claims;
mod reader;
mod recent_lookups;
mod repeated_opens;
mod row_budget;
mod row_map;
mod session;
mod session_table;
mod space;
mod subtree_locks;
#[cfg(test)]
mod tests;
mod touch_sender;
mod user_attribute_cache;
mod watch_progress;

pub use attributes::{AttributeChange, FileAttributes};
pub use blob_store::{BlobStore, Capacity, NameStore, OpenBlob, OpenSegment, Placement, StoreWatch};
pub use caller::run_for_caller;
pub use client_store::{ClientBlob, ClientStore};
pub use deferred_names::DeferredNames;
pub use directory_attributes::DirectoryAttributes;
pub use error::FsError;
pub use extended_attributes::NAMES as EXTENDED_ATTRIBUTES;
pub use features::{LockScope, MountFeatures};
pub use file_system::{CopyRange, CreatedFile, Drained, FileSystem, LostFile, OpenedDirectory, OpenedFile, SeekTarget};
pub(crate) use file_system::{LockFailure, Unlock};
pub use inode::Inode;
pub use kernel_cache::{Invalidation, NameCache};
pub use kernel_pages::Pages;
pub use listing::DirectoryEntry;
pub use lock_service::SharedLocks;
pub(crate) use lock_table::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange};
pub use open_mode::OpenMode;
pub use options::{FileSystemOptions, KilledWriter};
pub use progress::StoreActivity;
#[cfg(test)]
pub(crate) use progress::Transfer;
pub(crate) use progress::Transfers;
pub(crate) use space::Space;

/// The former name of [`Invalidation`].
#[deprecated(note = "renamed to `Invalidation`")]
pub type Forgotten = Invalidation;

/// The former name of [`CreatedFile`].
#[deprecated(note = "renamed to `CreatedFile`")]
pub type Created = CreatedFile;

/// The former name of [`OpenedFile`].
#[deprecated(note = "renamed to `OpenedFile`")]
pub type Opened = OpenedFile;
