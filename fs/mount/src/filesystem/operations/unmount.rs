//! The steps of unmounting a file system that programs still use.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_client::ClientError;
use futures_util::{StreamExt, stream};

use super::FileSystem;
use crate::filesystem::open_files::LostFile;
use crate::filesystem::posix::FsError;

/// The maximum number of files whose mapped pages are collected concurrently. Each needs a thread.
const CONCURRENT_WRITEBACKS_LIMIT: usize = 64;

impl FileSystem {
    /// Waits for the commits of the files whose last handle has been released, and for those of their links.
    pub(crate) async fn wait_for_released_files(&self) {
        for session in self.sessions.live().into_iter().filter(|session| !session.has_writers()) {
            drop(session.lock().await);
        }
        self.wait_for_links().await;
    }

    /// Waits for the changes that are being passed on to links. Their own sessions may have ended.
    pub(crate) async fn wait_for_links(&self) {
        let turns = self.links.lock().turns();
        for turn in turns {
            drop(turn.lock().await);
        }
    }

    /// Makes the kernel send the pages that programs have changed through mappings.
    pub(crate) async fn collect_mapped_pages(&self) {
        let Some(kernel) = self.kernel.kernel() else { return };
        self.is_draining.store(true, Ordering::Relaxed);
        let written = self.sessions.live().into_iter().filter(|session| session.has_writers());
        let writebacks: Vec<_> = written.map(|session| kernel.drop_pages(session.inode(), 0)).collect();
        stream::iter(writebacks).buffer_unordered(CONCURRENT_WRITEBACKS_LIMIT).count().await;
    }

    /// Fails all write sessions without waiting for their operations. Returns the earlier losses, the files with
    /// uncommitted changes, and the unconfirmed attribute changes.
    pub(crate) async fn abandon(&self) -> Vec<LostFile> {
        let why = "the mount ended before the cluster confirmed its last changes".to_owned();
        let error = FsError::from(ClientError::Refused { what: "store the file", why });
        let mut uncommitted = self.links.lock().changing_keys();
        for session in self.sessions.live() {
            session.fail(&error);
            // A running operation may be the writeback of a mapping.
            let is_busy = !session.has_ended() && session.try_lock().is_none();
            let has_changes = is_busy || session.clean_commit().is_none();
            if has_changes && session.was_opened() && session.file_attributes().has_name {
                uncommitted.push(session.key());
            }
        }
        // Read after the sessions, because a session records its loss before it ends.
        let mut lost = self.lost_files();
        let mut listed: HashSet<_> = lost.iter().map(|file| file.key.clone()).collect();
        for key in uncommitted.into_iter().filter(|key| listed.insert(key.clone())) {
            lost.push(LostFile { key, error: error.clone() });
        }
        let changes = self.store.lost_changes(Duration::ZERO).await;
        let unlisted = changes.into_iter().filter(|(key, _)| listed.insert(key.clone()));
        lost.extend(unlisted.map(|(key, error)| LostFile { key, error: error.into() }));
        lost
    }
}
