//! Reports the files that depend on the client session, and their loss when the session expires or is evicted.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::locks::Locks;
use crate::filesystem::store::Store;
use crate::filesystem::writing::SessionTable;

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
        // Locking a write session fails it and reports its loss, even if its program is idle.
        let writes = join_all(sessions.live().into_iter().map(|session| async move { drop(session.lock().await) }));
        tokio::join!(writes, locks.log_lost(|inode| inodes.key(inode)));
    }
}
