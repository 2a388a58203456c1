//! Follows the directories that other clients have renamed or removed. A directory is identified by its marker.

use cairn_client::{Anchor, FollowedKey, FoundDirectory, FoundName};
use cairn_proto::records::Key;

use super::FileSystem;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::{DirectoryPath, DirectoryRecord, DirectoryStamp, DirectoryState, Suspect, Turn};
use crate::filesystem::posix::{FsError, Inode, while_caller_waits};
use crate::filesystem::store::BlobStore;

impl<S: BlobStore> FileSystem<S> {
    /// Returns the number of the marker of `directory`, if it has one.
    pub(super) fn marker_number(&self, directory: Inode) -> Option<u64> {
        Some(self.directories.get(directory).ok()?.marker?.entry.file)
    }

    /// Returns the anchor for a new entry of `parent`.
    pub(super) fn anchor_in(&self, parent: Inode) -> Option<Anchor> {
        self.marker_number(parent).map(Anchor::Directory)
    }

    /// Updates the path of a directory that is detached or a suspect. The caller must hold no path.
    pub(super) async fn update_path(&self, inode: Inode) -> Result<(), FsError> {
        if inode == Inode::ROOT {
            return Ok(());
        }
        if self.directories.get(inode)?.state == DirectoryState::Detached {
            let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
            self.current_directory(inode).await?;
        } else if self.suspects.contains(Suspect::Inode(inode)) {
            let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
            self.follow_directory(inode).await?;
        }
        Ok(())
    }

    /// Moves a directory to the current path of its marker. Returns true if it has moved.
    pub(super) async fn follow_directory(&self, inode: Inode) -> Result<bool, FsError> {
        let path = || self.directories.path(inode).ok();
        let known = path();
        self.follow_marker(inode).await?;
        Ok(path() != known)
    }

    /// Finds out what became of a directory if `found`, which the store has under its name, is something else. A
    /// replaced directory does not count as removed, because only ESTALE makes the kernel look its name up again.
    pub(super) async fn trace_directory(
        &self,
        (inode, record): (Inode, &DirectoryRecord),
        found: &FoundName,
    ) -> Result<(), FsError> {
        if (record.state == DirectoryState::Detached || record.is_replaced_by(found.directory))
            && self.follow_marker(inode).await?
            && found.directory.is_none()
            && found.file.is_none()
        {
            self.directories.mark_removed(inode);
            self.invalidate_later(self.directory_invalidations(record.path.as_str(), inode));
        }
        Ok(())
    }

    /// Moves a known directory to `path` if the store has reported its marker there.
    pub(super) fn fetch_directory(&self, path: &DirectoryPath, found: FoundDirectory, stamp: DirectoryStamp) {
        let known = found.marker.and_then(|marker| self.directories.known_elsewhere(path.as_str(), marker.entry.file));
        if let Some(inode) = known {
            self.move_directory(inode, path, stamp);
        }
    }

    /// Moves a directory to the current path of its marker. Returns true if the marker is deleted.
    async fn follow_marker(&self, inode: Inode) -> Result<bool, FsError> {
        let (stamp, record) = (self.directories.stamp(), self.directories.get(inode).ok());
        let Some((key, marker)) = record.and_then(|record| record.path.marker().zip(record.marker)) else {
            return Ok(false);
        };
        let followed =
            while_caller_waits(self.store.cluster().follow_key(&key, Anchor::File(marker.entry.file))).await?;
        if let Some(FollowedKey { key: Some(current), exists: true, .. }) = &followed
            && current.as_str().ends_with('/')
        {
            self.move_directory(inode, &DirectoryPath::of_marker(current), stamp);
        }
        Ok(followed.is_some_and(|followed| !followed.exists))
    }

    fn move_directory(&self, inode: Inode, to: &DirectoryPath, stamp: DirectoryStamp) {
        let Some((from, directories)) = self.directories.relocate(inode, to, stamp) else { return };
        let Some(marker) = from.marker() else { return };
        self.kernel.names_changed();
        let moved = |key: &Key| self.checked_key(&from.moved(key.as_str(), to)).ok();
        let anchors: Vec<Anchor> = directories.iter().filter_map(|inode| self.anchor_in(*inode)).collect();
        for session in self.sessions.below(&marker) {
            // The store does not have a new file, so no lookup would bring its session along.
            let known = session.name();
            if let Some(anchor) = session.anchor().filter(|anchor| anchors.contains(anchor))
                && known.key.as_str().starts_with(from.as_str())
            {
                let followed = FollowedKey::new(moved(&known.key), true);
                if self.sessions.relocate(&session, (&known, anchor), &followed) && !session.name().is_displaced {
                    self.inodes.relocate(session.inode(), &session.key());
                }
            }
            self.suspects.add(Suspect::Session(session.number()));
        }
        let new_parent = self.entry_of_directory(to.as_str()).map(|(parent, _)| parent);
        let old_name = self.entry_of_directory(from.as_str()).map(|(parent, name)| {
            // During a rename the kernel cannot move a cached name to another parent, so that name must go.
            if Some(parent) == new_parent {
                Invalidation::DirectoryName(parent, name)
            } else {
                Invalidation::name(parent, name)
            }
        });
        let old_name = old_name.filter(|_| self.directories.inode_at(from.as_str()).is_none());
        // The watch reports the files under their old keys, which no longer lead to the kernel's names.
        let files = self.inodes.keys_below(&marker).into_iter().filter_map(|key| self.name_invalidation(&moved(&key)?));
        let attributes = directories.into_iter().map(Invalidation::Attributes);
        self.invalidate_later(old_name.into_iter().chain(attributes).chain(files).collect());
    }
}
