//! Reports the files that depend on the client session, and continues or saves them when the session expires
//! or is evicted.

use std::sync::Arc;

use futures_util::{StreamExt, stream};

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::locks::Locks;
use crate::filesystem::store::Store;
use crate::filesystem::writing::{SessionTable, WriteSession};

/// The maximum number of files that are continued or saved concurrently.
const CONCURRENCY_LIMIT: usize = 64;

/// Follows the client's sessions until dropped.
pub(super) async fn follow(store: Arc<Store>, sessions: Arc<SessionTable>, inodes: Arc<InodeTable>, locks: Arc<Locks>) {
    let table = Arc::clone(&sessions);
    let _source = store.report_open_writes(Box::new(move || {
        let mut open = table.live();
        open.retain(|file| !file.has_failed() && file.clean_commit().is_none() && file.file_attributes().has_name);
        open.iter().map(|file| file.key()).collect()
    }));
    let mut fence = store.session_fence();
    loop {
        fence.ended().await;
        fence = store.session_fence();
        let writes = stream::iter(sessions.live()).for_each_concurrent(CONCURRENCY_LIMIT, resume);
        tokio::join!(writes, locks.log_lost(|inode| inodes.key(inode)));
    }
}

/// Decides the fate of a file's uncommitted changes, even if its program is idle.
async fn resume(session: Arc<WriteSession>) {
    let mut state = session.lock().await;
    if !state.is_clean()
        && !session.has_ended()
        && let Err(error) = state.resume().await
    {
        tracing::debug!(key = %session.key(), %error, "an open file has ended with the client session");
    }
}
