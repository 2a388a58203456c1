//! The requests that give the kernel an entry or move one, and the node ids and cache timeouts in their replies.

use std::ffi::OsStr;
use std::time::{Duration, Instant};

use cairn_client::DirectoryChange;
use fuser::{Errno, FileAttr, Generation, INodeNo, RenameFlags, ReplyEmpty, ReplyEntry, Request};

use super::Adapter;
use super::directory_guard::{DirectoryGuard, NameUse};
use super::replies::{attributes, errno, reply_directory_change, time_to_live};
use crate::filesystem::{FileAttributes, FsError};
use crate::fuse::directory_nodes::{Effect, MOVE_TIMEOUT, Naming};
use crate::fuse::request_runner::RequestLabel;

/// A name in a reply.
pub(super) struct Entry {
    pub(super) attributes: FileAttr,
    pub(super) attributes_ttl: Duration,
    pub(super) name_ttl: Duration,
}

impl Adapter {
    /// Looks a name up, unless a directory of its key excludes the user. No cached result may replace that refusal, so
    /// the check is a step of its own.
    pub(super) fn look_up_if_allowed(&self, request: &Request, (parent, name): (INodeNo, &OsStr), reply: ReplyEntry) {
        let caller = request.pid();
        if !self.guards_name(name) {
            return self.look_up_when_admitted((parent, name), caller, reply);
        }
        let (adapter, mut guard, name, checked) = (self.clone(), self.guard(request), name.to_owned(), name.to_owned());
        let subject = Self::on_name("check_directories", &name);
        let operation = async move { guard.allows(&checked, NameUse::LookUp).await };
        self.runner.run(subject, operation, move |allowed| match allowed {
            Ok(true) => adapter.look_up_when_admitted((parent, &name), caller, reply),
            Ok(false) => reply.error(Errno::EACCES),
            Err(error) => reply.error(errno(&error)),
        });
    }

    pub(super) fn look_up(&self, (parent, name): (INodeNo, &OsStr), caller: u32, reply: ReplyEntry) {
        let (files, adapter, directory) = (self.files.clone(), self.clone(), self.nodes.inode(parent));
        let (subject, name) = (Self::on_name("lookup", name).by(caller), name.to_owned());
        let asked = name.clone();
        let operation = async move { files.lookup_in(directory, &asked, caller).await };
        self.runner.run(subject, operation, move |found| {
            let files = &adapter.files;
            let found = found.or_else(|error| files.recover_lookup((directory, &name), caller, error));
            let entry = found.map(|file| {
                let may_retry = file.inode.is_directory() && files.kernel_would_retry(caller);
                let entry = adapter.entry(parent, file, if may_retry { Naming::Lookup(caller) } else { Naming::Final });
                if files.may_cache_name(caller, file.inode) && !adapter.guards_name(&name) {
                    entry
                } else {
                    Entry { name_ttl: Duration::ZERO, ..entry }
                }
            });
            reply_entry(entry, reply);
        });
    }

    pub(super) fn rename_entry(
        &self,
        (subject, mut guard): (RequestLabel, DirectoryGuard),
        (old_node, old_name): (INodeNo, &OsStr),
        (new_node, new_name): (INodeNo, &OsStr),
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        let (files, nodes) = (self.files.clone(), self.nodes.clone());
        let (old_name, new_name) = (old_name.to_owned(), new_name.to_owned());
        let is_guarded = self.guards_name(&new_name);
        let operation = async move {
            guard.check(&old_name, NameUse::Remove).await?;
            guard.check(&new_name, NameUse::Remove).await?;
            if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
                return Err(FsError::InvalidArgument { why: "exchanging two names is not supported" });
            }
            let (from, to) = ((nodes.inode(old_node), &*old_name), (nodes.inode(new_node), &*new_name));
            let directory = if old_node == new_node { None } else { files.subdirectory_named(from).await };
            let renamed = files.rename_in(from, to, !flags.is_empty()).await?;
            if nodes.is_shared(to.0) || is_guarded {
                // The entry keeps the timeout that it had under its old name.
                files.expire_entry(to);
            }
            Ok((renamed, directory))
        };
        let nodes = self.nodes.clone();
        self.runner.run(subject, operation, move |renamed| {
            if let Ok((DirectoryChange::Done, Some(directory))) = renamed {
                nodes.rename(directory, old_node, new_node);
            }
            reply_directory_change(renamed.map(|(change, _)| change), reply);
        });
    }

    /// Returns the entry of `file` in `parent`. A directory's node gets one more lookup.
    pub(super) fn entry(&self, parent: INodeNo, file: FileAttributes, naming: Naming) -> Entry {
        let (mut shown, mut effect) = (self.shown.apply_to(file), Effect::None);
        if file.inode.is_directory() {
            let chosen = self.nodes.count(parent, file.inode, naming, Instant::now());
            (shown, effect) = (self.nodes.attributes(chosen.node, shown), chosen.effect);
        }
        if let Effect::Shares { retrying } = effect {
            self.files.expire_directory(file.inode);
            if let Some(thread) = retrying {
                self.files.record_retry(thread);
            }
        }
        let attributes_ttl = time_to_live(&shown);
        let name_ttl = match effect {
            Effect::Moves => MOVE_TIMEOUT,
            _ if self.nodes.is_shared(self.nodes.inode(parent)) => Duration::ZERO,
            _ => attributes_ttl,
        };
        Entry { attributes: attributes(&shown), attributes_ttl, name_ttl }
    }
}

pub(super) fn reply_entry(entry: Result<Entry, FsError>, reply: ReplyEntry) {
    match entry {
        Ok(entry) => reply.entry_with_ttls(&entry.attributes_ttl, &entry.name_ttl, &entry.attributes, Generation(0)),
        Err(error) => reply.error(errno(&error)),
    }
}
