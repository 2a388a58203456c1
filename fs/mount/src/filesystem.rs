//! A file system that shows the blobs of a store as one flat directory or as a tree. It is independent of FUSE and runs
//! without a mount. `fs/docs/reference/semantics.md` specifies each operation, and `DESIGN.md` describes the
//! implementation.

mod compat;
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

#[allow(deprecated)]
pub use compat::{Created, Forgotten, Opened};
pub use inodes::Pages;
pub use kernel::{Invalidation, NameCache};
pub(crate) use locks::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange};
pub use names::DirectoryEntry;
pub(crate) use names::ListingUse;
pub use open_files::LostFile;
pub use operations::{
    CopyRange, CreatedFile, Drained, EXTENDED_ATTRIBUTES, FileSystem, OpenedDirectory, OpenedFile, SeekTarget,
};
pub(crate) use operations::{LockFailure, Space, Unlock};
pub use options::{FileSystemOptions, KilledWriter, LockScope, MountFeatures};
#[doc(hidden)]
pub use posix::origin_of_this_process;
pub use posix::{AttributeChange, FileAttributes, FsError, Inode, OpenMode, run_for_caller};
pub(crate) use posix::{CallerTable, file_is_waiting, is_being_killed, process_field, read_process_file};
pub(crate) use posix::{ChangingThread, Opener, last_process};
pub(crate) use store::Store;
pub use store::{
    BlobStore, Capacity, ClientBlob, ClientStore, ClusterAccess, DeferredNames, DirectoryAttributes, NameStore,
    OpenBlob, OpenSegment, Placement, SharedLocks, StoreActivity, StoreWatch,
};
pub(crate) use writing::{Payload, PayloadBuffer};
