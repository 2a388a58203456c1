use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use fuser::{INodeNo, ReplyData, ReplyEntry};

use super::Adapter;
use super::replies::{errno, reply_entry};
use crate::filesystem::{BlobStore, Inode};

/// Handlers for SYMLINK and READLINK.
impl<S: BlobStore> Adapter<S> {
    pub(super) fn make_symlink(
        &self,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: (u32, u32),
        reply: ReplyEntry,
    ) {
        let (files, name, target, shown) = (self.files.clone(), name.to_owned(), target.to_owned(), self.shown);
        let subject = Self::on_name("symlink", &name);
        let operation = async move {
            let entry = (Inode::from_raw(parent.0), name.as_os_str());
            files.make_symlink(entry, target.as_os_str().as_bytes(), owner).await.map(|link| shown.apply_to(link))
        };
        self.runner.run(subject, operation, move |made| reply_entry(made, reply));
    }

    pub(super) fn read_symlink(&self, inode: INodeNo, reply: ReplyData) {
        let files = self.files.clone();
        let operation = async move { files.read_symlink(Inode::from_raw(inode.0)).await };
        self.runner.run(Self::on_inode("readlink", inode), operation, move |target| match target {
            Ok(target) => reply.data(&target),
            Err(error) => reply.error(errno(&error)),
        });
    }
}
