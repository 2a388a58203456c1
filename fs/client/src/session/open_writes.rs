//! The files that an eviction would lose. Transactions omit the changes that a mount has only buffered.

use std::sync::{Arc, Weak};

use cairn_proto::wire::KeySample;
use parking_lot::Mutex;

/// A function that lists the keys of a mount's files with uncommitted changes.
#[doc(hidden)]
pub type OpenWriteSource = dyn Fn() -> Vec<String> + Send + Sync;

/// The sources of all mounts that use a client.
#[derive(Debug, Default)]
pub(crate) struct OpenWrites(Mutex<Vec<Weak<OpenWriteSource>>>);

impl OpenWrites {
    pub(crate) fn add(&self, source: &Arc<OpenWriteSource>) {
        let mut sources = self.0.lock();
        sources.retain(|source| source.strong_count() > 0);
        sources.push(Arc::downgrade(source));
    }

    /// Returns the report for a heartbeat, or `None` if no mount uses the client.
    pub(super) fn report(&self) -> Option<KeySample> {
        let sources: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let keys: Vec<String> = sources.iter().flat_map(|list| list()).collect();
        (!sources.is_empty()).then(|| KeySample::of(keys.iter().map(String::as_str)))
    }
}
