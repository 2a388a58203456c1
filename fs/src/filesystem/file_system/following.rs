//! Changes that are made elsewhere.

use std::time::Duration;

use cairn_proto::records::{Key, KeyChange, KeyEvent};

use super::FileSystem;
use crate::client::WatchEvent;
use crate::filesystem::Inode;
use crate::filesystem::blob_store::{BlobStore, StoreWatch};
use crate::filesystem::file_name::{escaped_key, name_of};
use crate::filesystem::kernel_cache::Forgotten;

/// From a watch that was refused to the next try.
const REFUSED_WAIT: Duration = Duration::from_secs(5);

impl<S: BlobStore> FileSystem<S> {
    /// Follows the changes of the store, and has the kernel forget what they touch. Runs until dropped.
    pub async fn follow(&self) {
        let mut watch = self.store.watch();
        loop {
            match watch.next().await {
                Ok(event) => self.follow_event(event).await,
                Err(error) => {
                    tracing::warn!(%error, "changes made elsewhere are noticed late; trying again");
                    self.lose_track().await;
                    tokio::time::sleep(REFUSED_WAIT).await;
                }
            }
        }
    }

    /// Returns once changes of the store are told to [`FileSystem::follow`]: from then on the kernel may keep what it reads.
    pub async fn followed(&self) {
        self.kernel.followed().await;
    }

    async fn follow_event(&self, event: WatchEvent) {
        match event {
            WatchEvent::Begun { .. } => {}
            WatchEvent::Changes { changes, .. } => self.follow_changes(&changes).await,
            WatchEvent::HistoryLost { applied_index } => {
                tracing::info!(applied_index, "changes made elsewhere were missed; the kernel forgets every name");
                self.lose_track().await;
            }
            WatchEvent::CutOff => {
                tracing::warn!("no master tells of changes; until one does, names are believed for a second");
                self.lose_track().await;
                return;
            }
        }
        if !self.kernel.is_followed() {
            self.kernel.set_followed(true);
            tracing::info!("changes made elsewhere are told from now on");
        }
    }

    async fn follow_changes(&self, changes: &[KeyChange]) {
        let mut listing_changed = false;
        for change in changes.iter().filter(|change| !self.store.made_change(change.index)) {
            listing_changed |= change.event.changes_listing();
            // First what is still to be answered is kept from being believed, then what was believed is forgotten.
            if change.event.changes_listing() {
                self.kernel.names_changed();
            } else {
                self.kernel.entry_changed();
            }
            for what in self.touched(change) {
                self.have_forgotten(what).await;
            }
        }
        if listing_changed && self.kernel.has_readers() {
            self.have_forgotten(Forgotten::Listing).await;
        }
    }

    /// Returns what the kernel must forget. An inode moves to a new version when the kernel next requests its attributes.
    fn touched(&self, change: &KeyChange) -> Vec<Forgotten> {
        let inode = self.inodes.of_key(&change.key);
        let attributes = || inode.map(Forgotten::Attributes).into_iter();
        let name = || name_of(&change.key).map(Forgotten::Name);
        let written = self.sessions.bound(&change.key);
        match &change.event {
            KeyEvent::Attributes(entry) => {
                let inode = inode.or_else(|| Inode::of_file(entry.file).ok());
                inode.map(Forgotten::Attributes).into_iter().collect()
            }
            // The kernel keeps no missing names, but another key may have been shown under this one.
            KeyEvent::Created(_) => escaped_key(&change.key).and_then(|_| name()).into_iter().collect(),
            // A file being written here keeps its name, as long as that leads to it.
            KeyEvent::Replaced(entry) if written.as_ref().is_some_and(|session| session.is_of_file(entry)) => {
                attributes().collect()
            }
            KeyEvent::Replaced(entry) => self.inodes.outdated_by(&change.key, name(), entry),
            KeyEvent::Removed => name().into_iter().chain(attributes()).collect(),
        }
    }

    /// Changes may be missed: nothing is believed for long from now on, and what was is forgotten.
    async fn lose_track(&self) {
        self.kernel.set_followed(false);
        let keys: Vec<Key> = self.inodes.keys();
        for name in keys.iter().filter_map(name_of) {
            self.have_forgotten(Forgotten::Name(name)).await;
        }
        // A descriptor needs no name, and would keep its cached length.
        for inode in self.inodes.with_readers() {
            self.have_forgotten(Forgotten::Attributes(inode)).await;
        }
        if self.kernel.has_readers() {
            self.have_forgotten(Forgotten::Listing).await;
        }
    }

    pub(super) async fn have_forgotten(&self, what: Forgotten) {
        if let Some(kernel) = self.kernel.kernel() {
            kernel.forget(what).await;
        }
    }
}
