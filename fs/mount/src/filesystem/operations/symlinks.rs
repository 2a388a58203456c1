//! Symbolic links. A link is a blob whose contents are the target. It never has a write session.

use std::ffi::OsStr;

use bytes::Bytes;
use cairn_client::{Anchoring, BlobCommit, FileChange, Precondition};
use cairn_codec::{Digest, row_digest};
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, LINK_TARGET_LIMIT_BYTES};

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::posix::{FileAttributes, FsError, Inode, new_attributes, while_caller_waits};
use crate::filesystem::store::{BlobStore, OpenBlob, OpenSegment};

impl<S: BlobStore> FileSystem<S> {
    /// Creates and commits the symbolic link `name` in `parent`, and increments its lookup count. Fails if it exists.
    pub async fn make_symlink(
        &self,
        entry: (Inode, &OsStr),
        target: &[u8],
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        check_target(target)?;
        if !while_caller_waits(self.store.allows_links_and_user_attributes()).await? {
            tracing::warn!("symbolic links need support from all masters; start and upgrade them");
            return Err(FsError::NotPermitted { what: "a symbolic link" });
        }
        let attributes = new_attributes(0, owner.0, owner.1).into_symlink();
        self.create_entry(entry, 0, |key, anchoring| self.commit_symlink(key, anchoring, target, attributes)).await
    }

    async fn commit_symlink(
        &self,
        key: Key,
        anchoring: Anchoring,
        target: &[u8],
        attributes: Attributes,
    ) -> Result<KeyEntry, FsError> {
        // A precondition would lock the key, so that other callers got EEXIST before the link exists.
        let begin = self.store.begin_anchored(&key, None, Precondition::None, self.options.layout);
        // After an error, dropping the segment aborts it.
        let mut segment = while_caller_waits(begin).await?;
        let (mut digest, mut rows, size_bytes) = (Digest::ZERO, 0, target.len() as u64);
        for row in target.chunks(segment.layout().row_size_bytes()) {
            digest.add(&row_digest(rows, row));
            segment.write_row(rows, Bytes::copy_from_slice(row)).await?;
            rows += 1;
        }
        let extents = vec![Extent { segment: segment.id(), first_row: 0, rows, length_bytes: size_bytes }];
        let commit = BlobCommit { extents, size_bytes, digest, ..BlobCommit::of_new_empty_key(key, attributes) };
        let file = FileChange { number: segment.new_file(), ..FileChange::default() };
        let sealed = segment.seal(&commit).await?;
        let commit = BlobCommit { sealed: Some(sealed.clone()), ..commit };
        let committed = while_caller_waits(self.store.commit_anchored(commit, file, None, anchoring)).await;
        if committed.is_err() {
            self.store.discard(&sealed).await;
        }
        committed
    }

    /// Returns the target of the symbolic link `inode`. It never changes, because a new link gets a new file number.
    pub async fn read_symlink(&self, inode: Inode) -> Result<Bytes, FsError> {
        let (key, entry) = match self.inodes.get(inode) {
            Some(InodeFile::Committed { key, entry }) if entry.attributes.is_symlink() => (key, entry),
            _ => return Err(FsError::InvalidArgument { why: "not a symbolic link" }),
        };
        let blob = match self.store.open(&key).await?.filter(|blob| blob.entry().file == entry.file) {
            Some(blob) => blob,
            // The kernel repeats a path walk only once after ESTALE, which is too little for a link that is replaced
            // repeatedly.
            None => self.store.open_former(entry).await?.ok_or(FsError::LookAgain)?,
        };
        Ok(blob.read(0, LINK_TARGET_LIMIT_BYTES).await?)
    }
}

fn check_target(target: &[u8]) -> Result<(), FsError> {
    if target.is_empty() || target.contains(&0) {
        return Err(FsError::InvalidArgument { why: "the target of a link must not be empty or contain NUL" });
    }
    if target.len() > LINK_TARGET_LIMIT_BYTES {
        return Err(FsError::NameTooLong { length_bytes: target.len(), limit_bytes: LINK_TARGET_LIMIT_BYTES });
    }
    Ok(())
}
