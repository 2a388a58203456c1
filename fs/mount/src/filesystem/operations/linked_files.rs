//! Passes changes on between the copies that `link` has made of an unfinished file. Unpackers create all names first, and
//! then write the data and set the attributes through one of them.
//!
//! A group is *finished* once it has data and no writer. A member then leaves it with its next change.

mod copying;
mod table;

use std::sync::Arc;

use cairn_client::Anchor;
use cairn_proto::records::{Key, KeyEntry, UserAttributeChange};
use tokio::sync::OwnedMutexGuard;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::posix::{AttributeChange, FileAttributes, FsError, Inode, while_caller_waits};
use crate::filesystem::writing::WriteSession;
use table::{Group, Member};

pub(super) use table::LinkTable;

impl FileSystem {
    /// Fails if the mount cannot remember another link without forgetting one that a program may be about to fill.
    pub(super) fn check_link_limit(&self) -> Result<(), FsError> {
        let may_be_filled =
            |group: &Group| !group.has_data && group.linker.is_none_or(|id| self.callers.process_of(id).is_some());
        if self.links.lock().make_space(|group| self.is_written(group) || may_be_filled(group)) {
            return Ok(());
        }
        Err(FsError::NotPermitted { what: "more hard links to empty or open files until their programs have exited" })
    }

    /// Records that the thread `caller` has made `copy` of `source`, the file of `inode`. `writer` was writing it then.
    pub(super) async fn record_link(
        &self,
        (inode, caller): (Inode, u32),
        [source, copy]: [(Key, KeyEntry); 2],
        writer: Option<Arc<WriteSession>>,
    ) -> Result<(), FsError> {
        self.leave_finished_group(inode, Some(caller));
        let linker = self.callers.process_of(caller);
        self.links.lock().add(source, copy).linker = linker;
        // Another thread may have closed the source during the link.
        let Some(session) = writer else { return Ok(()) };
        self.copy_to_links(&session).await
    }

    /// Makes the file of `inode` independent if its group is finished, and otherwise returns its number. It stays for a
    /// `caller` of the process that linked it: unsquashfs sets the attributes after the close.
    pub(super) fn leave_finished_group(&self, inode: Inode, caller: Option<u32>) -> Option<u64> {
        let file = self.linked_file(inode)?;
        let mut links = self.links.lock();
        let group = links.group(file)?;
        let is_finished = group.has_data && !self.is_written(group);
        if is_finished && caller.is_none_or(|caller| self.callers.process_of(caller) != group.linker) {
            links.remove(file);
            return None;
        }
        Some(file)
    }

    /// Forgets the file of `inode`, which has neither a name nor a writer.
    pub(super) fn leave_group(&self, inode: Inode) {
        if let Some(file) = self.linked_file(inode) {
            self.links.lock().remove(file);
        }
    }

    /// Passes on what the release of a writable handle has committed, or forgets an unlinked file.
    pub(super) async fn release_links(&self, session: &WriteSession) {
        if session.file_attributes().has_name {
            if let Err(error) = self.commit_links(session).await {
                session.fail(&error);
            }
        } else if let Some(stored) = session.stored().filter(|_| !session.has_writers()) {
            self.links.lock().remove(stored.file);
        }
    }

    /// Works like [`FileSystem::change`] for the thread `caller`, and also changes the file's links.
    pub(crate) async fn change_with_links(
        &self,
        (inode, caller): (Inode, u32),
        change: AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        let linked = self.leave_finished_group(inode, change.size_bytes.is_none().then_some(caller));
        let changed = self.change(inode, change).await?;
        match (linked, change.size_bytes) {
            (Some(file), None) => {
                let change = AttributeChange { handle: None, ..change };
                Box::pin(self.for_each_link(file, |link| self.change(link, change))).await?;
            }
            // A truncation by name may have committed.
            (Some(file), Some(_)) if change.handle.is_none() => Box::pin(self.copy_file_to_links(file, None)).await?,
            _ => {}
        }
        Ok(changed)
    }

    /// Works like [`FileSystem::change_user_attributes`] for the thread `caller`, and also changes the file's links.
    pub(crate) async fn change_user_attributes_with_links(
        &self,
        (inode, caller): (Inode, u32),
        change: &UserAttributeChange,
    ) -> Result<(), FsError> {
        let linked = self.leave_finished_group(inode, Some(caller));
        self.change_user_attributes(inode, change).await?;
        let Some(file) = linked else { return Ok(()) };
        Box::pin(self.for_each_link(file, |link| self.change_user_attributes(link, change))).await
    }

    async fn for_each_link<T, F: Future<Output = Result<T, FsError>>>(
        &self,
        file: u64,
        change: impl Fn(Inode) -> F,
    ) -> Result<(), FsError> {
        let _turn = self.turn_of_group(file).await;
        let others = self.links.lock().others(file, u64::MAX);
        for member in others {
            let Some((key, entry)) = self.locate_unchanged(&member).await? else { continue };
            let inode = self.inodes.count_listed(&key, entry)?.inode;
            let changed = change(inode).await.map(drop);
            self.inodes.forget(inode, 1);
            self.expire_attributes(inode).await;
            changed?;
        }
        Ok(())
    }

    /// Makes the kernel drop the attributes of `inode` before this request returns.
    async fn expire_attributes(&self, inode: Inode) {
        self.kernel.entry_changed();
        if let Some(kernel) = self.kernel.kernel() {
            kernel.drop_pages(inode, u64::MAX).await;
        }
    }

    /// Returns the current key and entry of a member, or `None` if it is deleted.
    async fn locate(&self, member: &Member) -> Result<Option<(Key, KeyEntry)>, FsError> {
        let file = member.entry.file;
        let under = |key: Key| async move {
            let found = while_caller_waits(self.store.stamped_entry(&key)).await?;
            Ok::<_, FsError>(found.filter(|found| found.entry.file == file).map(|found| (key, found.entry)))
        };
        if let Some(found) = under(member.key.clone()).await? {
            return Ok(Some(found));
        }
        let followed = while_caller_waits(self.store.follow_key(&member.key, Anchor::File(file))).await?;
        let Some(key) = followed.key.filter(|_| followed.exists) else { return Ok(None) };
        under(key).await
    }

    /// Works like [`Self::locate`], but makes a member independent that has other data than the group knows of.
    async fn locate_unchanged(&self, member: &Member) -> Result<Option<(Key, KeyEntry)>, FsError> {
        let found = self.locate(member).await?;
        if found.as_ref().is_some_and(|(_, entry)| !member.is_at(entry)) {
            self.links.lock().remove(member.entry.file);
            return Ok(None);
        }
        Ok(found)
    }

    async fn turn_of_group(&self, file: u64) -> Option<OwnedMutexGuard<()>> {
        let turn = Arc::clone(&self.links.lock().group(file)?.turn);
        Some(turn.lock_owned().await)
    }

    /// Returns the file number of `inode`, unless the mount has no links.
    fn linked_file(&self, inode: Inode) -> Option<u64> {
        if self.links.lock().is_empty() {
            return None;
        }
        match self.inodes.get(inode)? {
            InodeFile::Committed { entry, .. } => Some(entry.file),
            InodeFile::Session(session) => session.stored().map(|entry| entry.file),
        }
    }

    fn is_written(&self, group: &mut Group) -> bool {
        group.writers.retain(|number| self.sessions.get(*number).is_some_and(|session| session.has_writers()));
        !group.writers.is_empty()
    }
}
