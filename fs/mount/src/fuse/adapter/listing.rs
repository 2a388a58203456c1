use std::time::Duration;

use fuser::{FileHandle, Generation, INodeNo, OpenFlags, ReplyDirectory, ReplyDirectoryPlus, ReplyOpen};

use super::Adapter;
use super::replies::{attributes, errno, kind, listing_flags};
use crate::filesystem::ListingUse;
use crate::fuse::directory_nodes::Naming;

/// Handlers for OPENDIR, READDIR and READDIRPLUS.
impl Adapter {
    pub(super) fn open_listing(&self, inode: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        // `find`, `du`, `tar` and `rm -r` read all names before the first `stat`, so the kernel cannot predict it. They
        // pass this flag, which `opendir` does not.
        let usage = if flags.0 & nix::libc::O_NOFOLLOW == 0 { ListingUse::Unknown } else { ListingUse::Attributes };
        let directory = self.nodes.inode(inode);
        let opened = self.files.open_listing(directory, !self.nodes.is_shared(directory), usage);
        reply.opened(FileHandle(opened.handle), listing_flags(&opened));
    }

    pub(super) fn list(&self, inode: INodeNo, handle: FileHandle, position: u64, mut reply: ReplyDirectory) {
        let (files, known) = (self.files.clone(), self.files.clone());
        let operation = async move { files.read_entries(handle.0, position, false).await };
        self.runner.run(Self::on_inode("readdir", inode), operation, move |read| match read {
            Ok(entries) => {
                for entry in entries {
                    let inode = INodeNo(entry.file.shown_inode.raw());
                    if reply.add(inode, entry.next_position, kind(&entry.file), &entry.name) {
                        break;
                    }
                    known.note_listed_name(&entry);
                }
                reply.ok();
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    pub(super) fn list_with_attributes(
        &self,
        inode: INodeNo,
        handle: FileHandle,
        position: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let (files, adapter) = (self.files.clone(), self.clone());
        let operation = async move { files.read_entries(handle.0, position, true).await };
        self.runner.run(Self::on_inode("readdirplus", inode), operation, move |read| match read {
            Ok(entries) => {
                for entry in entries {
                    // Count the lookup before replying, because the kernel may use the inode immediately.
                    let counted = adapter.files.count_listed_entry(&entry);
                    let added = counted.as_ref().ok().filter(|_| !entry.is_dot());
                    let added = added.map(|file| adapter.entry(inode, *file, Naming::Listing));
                    let (ttl, attr) = added.as_ref().map_or_else(
                        || (Duration::ZERO, attributes(&adapter.shown.apply_to(entry.file))),
                        |added| (added.name_ttl, added.attributes),
                    );
                    let is_full = reply.add(attr.ino, entry.next_position, &entry.name, &ttl, &attr, Generation(0));
                    if is_full && added.is_some() {
                        adapter.files.forget(adapter.nodes.forget(attr.ino, 1), 1);
                    }
                    if is_full || counted.is_err() {
                        break;
                    }
                }
                reply.ok();
            }
            Err(error) => reply.error(errno(&error)),
        });
    }
}
