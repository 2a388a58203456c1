//! The directory itself. It is no key: what is set of it is kept beside the keys.

use cairn_proto::records::{Attributes, ChangeTime};
use nix::libc::S_ISGID;

use super::FileSystem;
use crate::filesystem::attributes::{AttributeChange, FileAttributes};
use crate::filesystem::blob_store::BlobStore;
use crate::filesystem::{FsError, Inode};

impl<S: BlobStore> FileSystem<S> {
    /// What `stat` shows of the directory.
    pub fn directory(&self) -> FileAttributes {
        let attributes = *self.directory.lock();
        FileAttributes {
            inode: Inode::ROOT,
            shown_inode: Inode::ROOT,
            size_bytes: 0,
            attributes,
            changed: ChangeTime::default(),
            has_name: true,
            is_committed: true,
            is_followed: false,
        }
    }

    /// Takes over what was set of the directory on earlier mounts.
    pub async fn recall_directory(&self) -> Result<(), FsError> {
        let _turn = self.directory_turn.lock().await;
        let kept = self.store.directory().await?;
        *self.directory.lock() = kept.over(self.given_directory());
        Ok(())
    }

    /// Changes it for this and all later mounts.
    pub(super) async fn change_directory(&self, change: &AttributeChange) -> Result<FileAttributes, FsError> {
        if change.size_bytes.is_some() {
            return Err(FsError::IsDirectory);
        }
        {
            let _turn = self.directory_turn.lock().await;
            let changed = self.store.directory().await?.changed_by(change);
            self.store.set_directory(changed).await?;
            *self.directory.lock() = changed.over(self.given_directory());
        }
        Ok(self.directory())
    }

    /// Owner and group of a file that is created by these.
    pub fn owner_of_new(&self, uid: u32, gid: u32) -> (u32, u32) {
        let directory = *self.directory.lock();
        (uid, if directory.mode & S_ISGID == 0 { gid } else { directory.gid })
    }

    fn given_directory(&self) -> Attributes {
        let options = &self.options;
        Attributes { mode: options.directory_mode, uid: options.uid, gid: options.gid, ..Attributes::default() }
    }
}
