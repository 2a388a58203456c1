//! Names the files and processes whose lost locks fence the mount.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_proto::records::Key;
use futures_util::future::join_all;

use super::Locks;
use crate::filesystem::posix::{Inode, read_process_file};

/// The latest request that the masters have granted on a file.
pub(crate) struct Grant {
    pub(crate) inode: Inode,
    pub(crate) key: Key,
    pub(crate) pid: u32,
}

impl Grant {
    pub(super) fn log_lost_at_unlock(&self) {
        let Self { key, pid, .. } = self;
        let process = process_name(*pid);
        tracing::error!(%key, pid, process, "a lock was lost with the client session; uncommitted changes are only saved");
    }
}

impl Locks {
    /// Logs each process that holds a lost lock. `current_key` follows the renames of a file.
    pub(crate) async fn log_lost(self: &Arc<Self>, current_key: impl Fn(Inode) -> Option<Key>) {
        let (files, current_key) = (self.held.lock().keys().copied().collect::<Vec<_>>(), &current_key);
        let log = |id| async move {
            let turn = self.turn(id).await;
            let Some(grant) = turn.grant.as_ref().filter(|_| turn.check().is_err()) else { return };
            let key = current_key(grant.inode).unwrap_or_else(|| grant.key.clone());
            let holders: BTreeSet<u32> = self.table.lock().locks(id).iter().map(|lock| lock.pid).collect();
            for pid in holders {
                let process = process_name(pid);
                tracing::error!(
                    %key, pid, process,
                    "a lock was lost with the client session; all changes on this mount fail until the file is \
                     unlocked or closed"
                );
            }
        };
        join_all(files.into_iter().map(log)).await;
    }
}

/// Returns the name of a process. A `flock` outlives its process if another one shares the descriptor.
fn process_name(pid: u32) -> String {
    let name = read_process_file(pid, "comm");
    name.as_deref().map_or("exited or not visible; find the holder with fuser", str::trim_end).to_owned()
}
