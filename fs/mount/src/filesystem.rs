//! The options, errors and results of the file system that [`Mount`](crate::fuse::Mount) serves. It shows the blobs of
//! a store as one flat directory or as a tree. `fs/docs/reference/semantics.md` specifies each operation.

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

pub(crate) use inodes::Pages;
pub(crate) use kernel::{Invalidation, NameCache};
pub(crate) use locks::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange};
#[doc(hidden)]
pub use names::flat_names;
pub(crate) use names::{DirectoryEntry, ListingUse};
pub use open_files::LostFile;
pub use operations::Drained;
pub(crate) use operations::{
    CopyRange, EXTENDED_ATTRIBUTES, FileSystem, LockFailure, OpenedDirectory, SeekTarget, Space, Unlock,
};
pub use options::{FileSystemOptions, KilledWriter, LockScope};
pub use posix::FsError;
#[doc(hidden)]
pub use posix::origin_of_this_process;
pub(crate) use posix::{AttributeChange, FileAttributes, Inode, OpenMode, run_for_caller};
pub(crate) use posix::{CallerTable, file_is_waiting, is_being_killed, process_field, read_process_file};
pub(crate) use posix::{ChangingThread, Opener, last_process};
pub(crate) use posix::{READ, SEARCH, STICKY_BIT, User, WRITE};
pub use store::ClientStore;
pub(crate) use store::{BlobStore, StoreActivity};
pub(crate) use writing::{Payload, PayloadBuffer};
