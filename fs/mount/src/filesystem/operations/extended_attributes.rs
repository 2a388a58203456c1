//! Extended attributes: those that programs store, and the read-only `user.cairn.*` that describe a blob.

use std::num::NonZeroUsize;
use std::sync::Arc;

use cairn_client::{Anchoring, ClientError, UserAttributeError};
use cairn_proto::records::{ChangeTime, Key, StampedEntry, UserAttributeChange, UserAttributeFault, UserAttributes};
use lru::LruCache;
use parking_lot::Mutex;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::names::Turn;
use crate::filesystem::posix::{FsError, Inode, check_caller, stale_if_key_changed, while_caller_waits};
use crate::filesystem::store::{Blob, Placement};
use crate::filesystem::writing::{SessionState, WriteSession};

/// Maximum number of files in the cache. Each has at most 4 KiB of names and values.
const FILES_LIMIT: NonZeroUsize = NonZeroUsize::new(256).unwrap();
/// The names of all supported extended attributes.
pub(crate) const EXTENDED_ATTRIBUTES: [&str; 4] = [UUID, LAYOUT, NODES, HEALTH];
const UUID: &str = "user.cairn.uuid";
const LAYOUT: &str = "user.cairn.layout";
const NODES: &str = "user.cairn.nodes";
const HEALTH: &str = "user.cairn.health";

/// The place where the extended attributes of an inode are kept.
enum AttributeOwner {
    /// The key-value service, because the root directory has no key.
    Root,
    /// The entry of the directory's marker, which may not exist yet.
    Subdirectory,
    /// The entry of a key, as long as it has this file number.
    Key(Key, u64),
    /// A write session, or else the entry of its last commit.
    Session(Arc<WriteSession>),
}

impl FileSystem {
    /// Returns the stored extended attributes of `inode`. Fails with [`FsError::LookAgain`] if its key has another file.
    pub(crate) async fn user_attributes(&self, inode: Inode) -> Result<UserAttributes, FsError> {
        self.names.at_current_key(inode, || self.user_attributes_at_known_key(inode)).await
    }

    async fn user_attributes_at_known_key(&self, inode: Inode) -> Result<UserAttributes, FsError> {
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        match self.attribute_owner(inode).await? {
            AttributeOwner::Root => while_caller_waits(self.store.root_user_attributes()).await,
            AttributeOwner::Subdirectory => {
                let record = self.names.current_directory(inode).await?;
                match record.path.marker().zip(record.marker) {
                    Some((key, marker)) => self.user_attributes_of(&key, &marker).await,
                    None => Ok(UserAttributes::default()),
                }
            }
            AttributeOwner::Key(key, file) => self.stored_user_attributes(&key, file).await,
            AttributeOwner::Session(session) => self.session_user_attributes(&mut *session.lock().await).await,
        }
    }

    /// Changes the extended attributes of `inode`. The change is durable on return, unless the file has uncommitted
    /// data, with which it is then committed.
    pub(crate) async fn change_user_attributes(
        &self,
        inode: Inode,
        change: &UserAttributeChange,
    ) -> Result<(), FsError> {
        self.names.at_current_key(inode, || self.change_user_attributes_at_known_key(inode, change)).await
    }

    async fn change_user_attributes_at_known_key(
        &self,
        inode: Inode,
        change: &UserAttributeChange,
    ) -> Result<(), FsError> {
        let _held = self.names.hold_inode(inode, Turn::BeforeRenames).await?;
        match self.attribute_owner(inode).await? {
            AttributeOwner::Subdirectory => {
                // The masters would ignore a modification time that is older than the marker's new change time.
                self.names.directories.publish_time(inode);
                while_caller_waits(self.names.touches.flush()).await?;
                let (key, marker) = self.names.ensure_marker(inode, Anchoring::default()).await?;
                let changed = self.change_stored_user_attributes(&key, marker.entry.file, change).await;
                self.names.directories.outdate(key.as_str(), |_| true);
                changed.map(drop)
            }
            AttributeOwner::Root => {
                let _turn = self.names.lock_root().await;
                let current = while_caller_waits(self.store.root_user_attributes()).await?;
                let changed = current.with_change(change).map_err(error_of)?;
                while_caller_waits(self.store.set_root_user_attributes(&changed)).await
            }
            AttributeOwner::Key(key, file) => self.change_stored_user_attributes(&key, file, change).await.map(drop),
            AttributeOwner::Session(session) => self.change_session_user_attributes(&session, change).await,
        }
    }

    /// Returns the names of the attributes `user.cairn.*` that have a value for `inode`. Programs fail if they cannot
    /// read a listed one.
    pub(crate) fn computed_attribute_names(&self, inode: Inode) -> Vec<&'static str> {
        // The kernel allows no attribute in the namespace `user` on a link or a special file.
        let file = self.inodes.attributes(inode).ok().filter(|file| file.attributes.is_regular());
        file.map_or_default(|file| computed_names(file.size_bytes > file.hole_bytes))
    }

    async fn attribute_owner(&self, inode: Inode) -> Result<AttributeOwner, FsError> {
        if inode.is_directory() {
            return Ok(if inode == Inode::ROOT { AttributeOwner::Root } else { AttributeOwner::Subdirectory });
        }
        Ok(match self.files.current_inode_file(inode).await.ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) => AttributeOwner::Session(session),
            // The inode may show an older version of a file that is being written.
            InodeFile::Committed { key, entry } => match self.sessions.bound(&key) {
                Some(session) if session.is_of_file(&entry) => AttributeOwner::Session(session),
                _ => AttributeOwner::Key(key, entry.file),
            },
        })
    }

    async fn stored_user_attributes(&self, key: &Key, file: u64) -> Result<UserAttributes, FsError> {
        // Unlike the attributes themselves, the entry can be read without the read right, and is usually cached.
        let current =
            self.names.entry(key).await?.filter(|current| current.entry.file == file).ok_or(FsError::LookAgain)?;
        self.user_attributes_of(key, &current).await
    }

    async fn user_attributes_of(&self, key: &Key, current: &StampedEntry) -> Result<UserAttributes, FsError> {
        let file = current.entry.file;
        if !current.has_user_attributes {
            return Ok(UserAttributes::default());
        }
        if let Some(cached) = self.user_attribute_cache.get(current) {
            return Ok(cached);
        }
        let found = while_caller_waits(self.store.user_attributes(key)).await?;
        let (found, attributes) = found.filter(|(found, _)| found.entry.file == file).ok_or(FsError::LookAgain)?;
        self.user_attribute_cache.insert(&found, attributes.clone());
        Ok(attributes)
    }

    async fn session_user_attributes(&self, state: &mut SessionState) -> Result<UserAttributes, FsError> {
        // A failed session has discarded its changes.
        match (state.pending_user_attributes().filter(|_| state.check().is_ok()), state.last_commit()) {
            (Some(pending), _) => Ok(pending.clone()),
            (None, Some((key, file))) => self.stored_user_attributes(&key, file).await,
            (None, None) => Ok(UserAttributes::default()),
        }
    }

    async fn change_stored_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, FsError> {
        let request = async {
            match self.store.change_user_attributes(key, file, change).await {
                Ok(changed) => Ok(Ok(changed)),
                Err(UserAttributeError::Fault(fault)) => Ok(Err(fault)),
                Err(UserAttributeError::Client(error)) => Err(error),
                Err(error) => Err(ClientError::Protocol { peer: "the store".to_owned(), why: error.to_string() }),
            }
        };
        let changed = while_caller_waits(request).await;
        // The kernel invalidates the inode's attributes itself, but replies in flight still have the old change time.
        self.kernel.entry_changed();
        changed.map_err(stale_if_key_changed)?.map_err(error_of)
    }

    async fn change_session_user_attributes(
        &self,
        session: &WriteSession,
        change: &UserAttributeChange,
    ) -> Result<(), FsError> {
        let mut state = session.lock().await;
        let will_commit = state.check().is_ok() && !state.is_clean() && session.was_opened() && !session.has_ended();
        if will_commit {
            let current = self.session_user_attributes(&mut state).await?;
            let changed = current.with_change(change).map_err(error_of)?;
            check_caller()?;
            state.set_pending_user_attributes(current, changed);
            return Ok(());
        }
        let Some((key, file)) = state.last_commit() else { return state.check().and(Err(FsError::LookAgain)) };
        let changed = self.change_stored_user_attributes(&key, file, change).await?;
        state.note_user_attribute_change(&changed);
        Ok(())
    }

    /// Returns an extended attribute of the file's last commit.
    pub(crate) async fn extended_attribute(&self, inode: Inode, name: &str) -> Result<String, FsError> {
        if inode.is_directory() || !EXTENDED_ATTRIBUTES.contains(&name) {
            return Err(FsError::NoAttribute);
        }
        let last_commit = match self.inodes.get(inode).ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) => session.lock().await.last_commit(),
            InodeFile::Committed { key, entry } => Some((key, entry.file)),
        };
        let (key, file) = last_commit.ok_or(FsError::NoAttribute)?;
        // Never cached, because the state of the nodes can change at any time.
        let found = self.store.open(&key).await?.filter(|found| found.entry().file == file);
        found.and_then(|found| computed_value(name, found.as_ref())).ok_or(FsError::NoAttribute)
    }
}

/// The extended attributes of recently read files. Every change raises a file's change time, so an entry is found only
/// while it is current, and nothing is invalidated. Programs send several requests per attribute.
pub(super) struct UserAttributeCache(Mutex<LruCache<u64, (ChangeTime, UserAttributes)>>);

impl UserAttributeCache {
    pub(super) fn new() -> Self {
        Self(Mutex::new(LruCache::new(FILES_LIMIT)))
    }

    /// Returns the attributes of the file at the change time of `current`.
    pub(super) fn get(&self, current: &StampedEntry) -> Option<UserAttributes> {
        let mut files = self.0.lock();
        files.get(&current.entry.file).filter(|(changed, _)| *changed == current.changed).map(|(_, all)| all.clone())
    }

    /// Caches the `attributes` that the store returned together with `found`.
    pub(super) fn insert(&self, found: &StampedEntry, attributes: UserAttributes) {
        self.0.lock().put(found.entry.file, (found.changed, attributes));
    }
}

/// Returns the error that ext4 reports for `fault`.
fn error_of(fault: UserAttributeFault) -> FsError {
    match fault {
        UserAttributeFault::Exists => FsError::Exists,
        UserAttributeFault::Missing => FsError::NoAttribute,
        UserAttributeFault::TooLarge => ClientError::NoSpace { why: fault.to_string() }.into(),
    }
}

/// Returns the names of a blob's attributes. A blob without stored data has no layout.
fn computed_names(has_data: bool) -> Vec<&'static str> {
    EXTENDED_ATTRIBUTES.into_iter().filter(|name| has_data || *name != LAYOUT).collect()
}

/// Returns the value of the attribute `name`, or `None` if the blob has no such attribute.
fn computed_value(name: &str, blob: &dyn Blob) -> Option<String> {
    match name {
        UUID => Some(blob.entry().blob.to_string()),
        LAYOUT => blob.layout().map(|layout| format!("{}+{}", layout.data(), layout.code())),
        NODES => Some(blob.placement().nodes.join(",")),
        HEALTH => Some(health(&blob.placement())),
        _ => None,
    }
}

fn health(placement: &Placement) -> String {
    match placement {
        Placement { chunks: 0, .. } => "kept by the masters".to_owned(),
        Placement { unreadable: 0, chunks: 1, .. } => "the only chunk can be read".to_owned(),
        Placement { chunks: 1, .. } => "the only chunk cannot be read".to_owned(),
        Placement { unreadable: 0, chunks, .. } => format!("all of {chunks} chunks can be read"),
        Placement { unreadable, chunks, .. } => format!("{unreadable} of {chunks} chunks cannot be read"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Placement, health};

    #[test]
    fn health_reports_unreadable_chunks() {
        let placement = |chunks, unreadable| Placement { nodes: Vec::new(), chunks, unreadable };
        assert_eq!(health(&placement(6, 0)), "all of 6 chunks can be read");
        assert_eq!(health(&placement(6, 2)), "2 of 6 chunks cannot be read");
        assert_eq!(health(&placement(1, 0)), "the only chunk can be read");
        assert_eq!(health(&placement(1, 1)), "the only chunk cannot be read");
        assert_eq!(health(&placement(0, 0)), "kept by the masters");
    }
}
