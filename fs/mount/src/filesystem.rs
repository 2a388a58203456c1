//! A file system that shows the blobs of a store as one flat directory or as a tree. It is independent of FUSE and
//! runs without a mount. `SEMANTICS.md` specifies each operation, and `DESIGN.md` describes the implementation.

mod inodes;
mod kernel;
mod locks;
mod names;
mod open_files;
mod operations;
mod options;
mod posix;
mod store;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod writing;

pub use inodes::Pages;
pub use kernel::{Invalidation, NameCache};
pub(crate) use locks::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange};
pub use names::DirectoryEntry;
pub use operations::{
    CopyRange, CreatedFile, Drained, FileSystem, LostFile, NAMES as EXTENDED_ATTRIBUTES, OpenedDirectory, OpenedFile,
    SeekTarget,
};
pub(crate) use operations::{LockFailure, Space, Unlock};
pub use options::{FileSystemOptions, KilledWriter, LockScope, MountFeatures};
pub use posix::{AttributeChange, FileAttributes, FsError, Inode, OpenMode, run_for_caller};
#[cfg(test)]
pub(crate) use store::Transfer;
pub(crate) use store::Transfers;
pub use store::{
    BlobStore, Capacity, ClientBlob, ClientStore, DeferredNames, DirectoryAttributes, NameStore, OpenBlob, OpenSegment,
    Placement, SharedLocks, StoreActivity, StoreWatch,
};

/// The former name of [`Invalidation`].
#[deprecated(note = "renamed to `Invalidation`")]
pub type Forgotten = Invalidation;

/// The former name of [`CreatedFile`].
#[deprecated(note = "renamed to `CreatedFile`")]
pub type Created = CreatedFile;

/// The former name of [`OpenedFile`].
#[deprecated(note = "renamed to `OpenedFile`")]
pub type Opened = OpenedFile;
