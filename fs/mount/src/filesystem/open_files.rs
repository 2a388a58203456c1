//! The open files of a mount: their handles, the start and the end of their write sessions, and the versions that the
//! kernel sees.

mod handles;
mod lock_holders;
mod prefetch;
mod reading;
mod session_end;
mod session_start;
mod shared_logs;
mod versions;

use std::sync::Arc;

use cairn_codec::Layout;
use parking_lot::Mutex;

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::kernel::{KernelCache, RepeatedOpens};
use crate::filesystem::names::Namespace;
use crate::filesystem::options::FileSystemOptions;
use crate::filesystem::store::Store;
use crate::filesystem::writing::{RowBudget, SessionTable};
use shared_logs::ReaderCommits;

pub(crate) use handles::{Handle, HandleTable, Writer};
pub(crate) use lock_holders::LockHolders;
pub(crate) use prefetch::{Prefetcher, ReadOpen};
pub use session_end::LostFile;
pub(crate) use session_start::InitialContents;
pub(crate) use shared_logs::{READER_TIMEOUT, provisional_from};
pub(crate) use versions::RefreshOutcome;

/// Keeps the write sessions, the inodes and the kernel's pages consistent with each other.
pub(crate) struct OpenFiles {
    store: Arc<Store>,
    kernel: Arc<KernelCache>,
    sessions: Arc<SessionTable>,
    inodes: Arc<InodeTable>,
    names: Arc<Namespace>,
    /// The layout of new files.
    layout: Option<Layout>,
    pub(crate) budget: Arc<RowBudget>,
    pub(crate) repeated_opens: RepeatedOpens,
    reader_commits: ReaderCommits,
    lost_files: Mutex<Vec<LostFile>>,
}

impl OpenFiles {
    pub(crate) fn new(
        store: Arc<Store>,
        kernel: Arc<KernelCache>,
        sessions: Arc<SessionTable>,
        inodes: Arc<InodeTable>,
        names: Arc<Namespace>,
        options: &FileSystemOptions,
    ) -> Self {
        let (layout, budget) = (options.layout, Arc::new(RowBudget::new(options.row_memory_bytes)));
        let (repeated_opens, lost_files) = (RepeatedOpens::default(), Mutex::default());
        let reader_commits = ReaderCommits::default();
        Self { store, kernel, sessions, inodes, names, layout, budget, repeated_opens, reader_commits, lost_files }
    }
}
