use std::sync::Arc;
use std::time::Duration;

use fuser::{FileHandle, Generation, INodeNo, OpenFlags, ReplyDirectory, ReplyDirectoryPlus, ReplyOpen, Request};

use super::Adapter;
use super::directory_guard::NameUse;
use super::replies::{attributes, errno, kind, listing_flags};
use crate::filesystem::{DirectoryEntry, FsError, ListingUse};
use crate::fuse::directory_nodes::Naming;

/// Handlers for OPENDIR, READDIR and READDIRPLUS.
impl Adapter {
    pub(super) fn open_listing(&self, thread: u32, inode: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        // `find`, `du`, `tar` and `rm -r` read all names before the first `stat`, so the kernel cannot predict it. They
        // pass this flag, which `opendir` does not.
        let (directory, walks) = (self.nodes.inode(inode), flags.0 & nix::libc::O_NOFOLLOW != 0);
        let usage = if walks { ListingUse::Attributes } else { self.files.expected_use(directory, thread) };
        let may_cache = !self.nodes.is_shared(directory) && !self.guards_listing();
        let opened = self.files.open_listing(directory, may_cache, usage);
        reply.opened(FileHandle(opened.handle), listing_flags(&opened));
    }

    /// Returns the next entries that the user of `request` may see, or none at the end of the directory.
    fn read_entries(
        &self,
        request: &Request,
        handle: FileHandle,
        mut position: u64,
        with_attributes: bool,
    ) -> impl Future<Output = Result<Vec<Arc<DirectoryEntry>>, FsError>> + use<> {
        let (files, guard) = (self.files.clone(), self.guards_listing().then(|| self.guard(request)));
        async move {
            let Some(mut guard) = guard else { return files.read_entries(handle.0, position, with_attributes).await };
            let mut visible = Vec::new();
            while visible.is_empty() {
                let entries = Box::pin(files.read_entries(handle.0, position, with_attributes)).await?;
                let Some(last) = entries.last() else { break };
                position = last.next_position;
                for entry in entries {
                    if guard.allows(entry.name.as_ref(), NameUse::List).await? {
                        visible.push(entry);
                    }
                }
            }
            Ok(visible)
        }
    }

    pub(super) fn list(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        position: u64,
        mut reply: ReplyDirectory,
    ) {
        let (operation, known) = (self.read_entries(request, handle, position, false), self.files.clone());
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
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        position: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let (operation, adapter) = (self.read_entries(request, handle, position, true), self.clone());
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
                    let ttl = if adapter.guards_name(entry.name.as_ref()) { Duration::ZERO } else { ttl };
                    let is_full = reply.add(entry.next_position, &entry.name, &ttl, &attr, Generation(0));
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
