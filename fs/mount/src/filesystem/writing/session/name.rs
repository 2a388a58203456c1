//! The name of a session. It can change during an operation, which still reaches the file through its anchor.

use cairn_client::Anchor;
use cairn_proto::records::Key;
use tokio::sync::MutexGuard;

use super::{SessionGuard, SessionState, WriteSession};
use crate::filesystem::store::BlobStore;

/// The key of a session's file as far as this mount knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SessionName {
    pub(crate) key: Key,
    /// Whether the key no longer refers to the session on this mount.
    pub(crate) is_displaced: bool,
}

impl<S: BlobStore> WriteSession<S> {
    pub(crate) fn name(&self) -> SessionName {
        self.name.lock().clone()
    }

    /// Changes the name. Only the session table may do so, under its lock.
    pub(crate) fn set_name(&self, name: SessionName) {
        *self.name.lock() = name;
    }

    /// Returns the anchor of the next commit, or `None` if the session has none or is unlinked.
    pub(crate) fn anchor(&self) -> Option<Anchor> {
        let snapshot = self.snapshot.lock();
        snapshot.anchor.filter(|_| snapshot.has_name)
    }

    /// Gives the locked state the current name.
    pub(super) fn guard<'a>(&'a self, mut state: MutexGuard<'a, SessionState<S>>) -> SessionGuard<'a, S> {
        let SessionName { key, is_displaced } = self.name();
        (state.target.key, state.is_displaced) = (key, is_displaced);
        SessionGuard { state, session: self }
    }
}
