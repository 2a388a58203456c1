//! The connections of commands to a mount, by the handle of their directory, and the pieces of their calls.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::Client;
use cairn_proto::wire::RelayPiece;
use fuser::Errno;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::command_end::{CALLS_LIMIT, PIECE_BYTES};
use super::connection::{Caller, Connection};
use crate::filesystem::Inode;

/// Maximum number of connections of one user. A command has two.
const USER_CONNECTIONS_LIMIT: usize = 32;
/// Maximum number of connections of all users.
const CONNECTIONS_LIMIT: usize = 256;
/// Maximum size of a request: a page of the longest keys.
const REQUEST_LIMIT_BYTES: usize = 1100 << 10;
/// Time after which a waiting command gets an empty piece. No signal ends its wait before that.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// All connections of one mount.
pub(in crate::fuse) struct Connections {
    client: Client,
    prefix: String,
    open: Mutex<HashMap<u64, Arc<Entry>>>,
}

struct Entry {
    connection: Arc<Connection>,
    calls: Mutex<HashMap<u64, (Stage, OwnedSemaphorePermit)>>,
    free_calls: Arc<Semaphore>,
}

enum Stage {
    Receiving(Vec<u8>),
    Running(JoinHandle<Bytes>),
    Sending(Bytes),
}

impl Connections {
    /// Creates the table of a mount that shows the keys of `client` that begin with `prefix`.
    pub(in crate::fuse) fn new(client: Client, prefix: String) -> Self {
        Self { client, prefix, open: Mutex::default() }
    }

    /// Gives the directory `handle` a connection.
    pub(in crate::fuse) fn connect(&self, handle: u64, caller: Caller) -> Result<(), Errno> {
        let mut open = self.open.lock();
        let own = open.values().filter(|entry| entry.connection.caller.user.uid == caller.user.uid).count();
        if own >= USER_CONNECTIONS_LIMIT || open.len() >= CONNECTIONS_LIMIT || open.contains_key(&handle) {
            return Err(Errno::EBUSY);
        }
        let connection = Arc::new(Connection::new(self.client.clone(), &self.prefix, caller));
        let free_calls = Arc::new(Semaphore::new(CALLS_LIMIT));
        open.insert(handle, Arc::new(Entry { connection, calls: Mutex::default(), free_calls }));
        Ok(())
    }

    /// Allows changes on the connection of `handle`, if it belongs to `user` and `directory`.
    pub(in crate::fuse) fn allow_changes(&self, handle: u64, user: u32, directory: Inode) -> bool {
        let entry = self.of(handle, user).ok().filter(|entry| entry.connection.caller.directory == directory);
        entry.inspect(|entry| entry.connection.allow_changes()).is_some()
    }

    /// Removes the connection of `handle`, if it has one. The caller must close it.
    pub(in crate::fuse) fn disconnect(&self, handle: u64) -> Option<impl Future<Output = ()> + use<>> {
        let connection = Arc::clone(&self.open.lock().remove(&handle)?.connection);
        Some(async move { connection.close_sessions().await })
    }

    /// Adds `piece` to its call, and returns the next piece of the response. That is empty until the response is ready.
    pub(in crate::fuse) async fn exchange(
        &self,
        handle: u64,
        user: u32,
        piece: RelayPiece,
    ) -> Result<RelayPiece, Errno> {
        let entry = self.of(handle, user)?;
        let known = entry.calls.lock().remove(&piece.call);
        let (mut stage, permit) = match known {
            Some(known) => known,
            None => {
                (Stage::Receiving(Vec::new()), Arc::clone(&entry.free_calls).try_acquire_owned().or(Err(Errno::EBUSY))?)
            }
        };
        if let Stage::Receiving(request) = &mut stage {
            request.extend_from_slice(&piece.bytes);
            if request.len() > REQUEST_LIMIT_BYTES {
                return Err(Errno::E2BIG);
            }
            if piece.is_last {
                let (connection, request) = (Arc::clone(&entry.connection), std::mem::take(request));
                stage = Stage::Running(cairn_proto::spawn(async move { connection.serve(request.into()).await }));
            }
        }
        if let Stage::Running(task) = &mut stage
            && let Ok(response) = timeout(POLL_INTERVAL, task).await
        {
            stage = Stage::Sending(response.or(Err(Errno::EIO))?);
        }
        let mut reply = RelayPiece { call: piece.call, ..RelayPiece::default() };
        if let Stage::Sending(rest) = &mut stage {
            reply.bytes = rest.split_to(rest.len().min(PIECE_BYTES));
            reply.is_last = rest.is_empty();
        }
        if !reply.is_last {
            entry.calls.lock().insert(piece.call, (stage, permit));
        }
        Ok(reply)
    }

    /// Fails for another user, who may have been passed the descriptor.
    fn of(&self, handle: u64, user: u32) -> Result<Arc<Entry>, Errno> {
        self.open
            .lock()
            .get(&handle)
            .filter(|entry| entry.connection.caller.user.uid == user)
            .cloned()
            .ok_or(Errno::EPERM)
    }
}
