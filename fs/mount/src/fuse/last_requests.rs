//! Finds the last request that a writer waits for, and commits there what would otherwise be left to the release: an
//! empty file at its last close, and a mapping without a descriptor at its writeback.

use std::sync::{Arc, OnceLock};

use super::descriptors::{Candidates, FileIdentity, is_open_for_writing};
use crate::filesystem::{FileSystem, FsError, Inode, Opener, Payload};

/// Searches the descriptors of the mount's writers.
#[derive(Debug, Default)]
pub(super) struct LastRequests {
    device: OnceLock<String>,
}

impl LastRequests {
    /// Sets the mount's device number, which is known only after mounting.
    pub(super) fn set_device(&self, device: &str) {
        self.device.get_or_init(|| device.to_owned());
    }

    /// Commits a pending empty file if `closer` has closed its last descriptor. In doubt, the release commits it.
    pub(super) async fn close(
        &self,
        files: &FileSystem,
        (inode, handle): (Inode, u64),
        closer: u32,
    ) -> Result<(), FsError> {
        if !files.leaves_empty_file(handle) {
            return Ok(());
        }
        let record = files.callers.opener_of(handle);
        let Some(Opener { thread: opener, last_process: started_after @ Some(_), .. }) = record else { return Ok(()) };
        let threads = if closer == opener { vec![closer] } else { vec![closer, opener] };
        if self.is_open(files, (inode, handle), Candidates { threads, started_after }).await == Some(false) {
            files.flush_last(handle, closer).await?;
        }
        Ok(())
    }

    /// Writes pages of a mapping, and commits them unless a flush will follow. `munmap` waits for all its requests, so
    /// only the last one in flight commits.
    pub(super) fn write_back(
        self: Arc<Self>,
        files: Arc<FileSystem>,
        (inode, handle): (Inode, u64),
        offset: u64,
        data: Payload,
    ) -> impl Future<Output = Result<(), FsError>> + Send + use<> {
        files.callers.begin_writeback(inode);
        async move {
            let written = files.write_mapped(handle, offset, data).await;
            let openers = files.callers.finish_writeback(inode);
            written?;
            // The kernel uses any mapped handle of the inode, not only the one whose mapping changed.
            for Opener { thread: opener, is_kept, .. } in openers {
                let candidates = Candidates { threads: vec![opener], started_after: None };
                let search =
                    || async { Box::pin(self.is_open(&files, (inode, handle), candidates)).await == Some(true) };
                if let Some(is_kept) = is_kept
                    && !*is_kept.get_or_init(search).await
                {
                    return Box::pin(files.commit_mapped(handle, opener)).await;
                }
            }
            Ok(())
        }
    }

    async fn is_open(&self, files: &FileSystem, (inode, handle): (Inode, u64), candidates: Candidates) -> Option<bool> {
        let inodes = [inode.raw(), files.shown_inode_of_writer(handle)?.raw()];
        is_open_for_writing(FileIdentity { device: self.device.get()?.clone(), inodes }, candidates).await
    }
}
