use std::ffi::OsStr;

use cairn_proto::records::FileKind;
use fuser::{FileHandle, Generation, INodeNo, RenameFlags, ReplyCreate, ReplyEmpty, ReplyEntry};

use super::Adapter;
use super::replies::{attributes, errno, open_flags, reply_directory_change, reply_entry, time_to_live};
use crate::filesystem::{BlobStore, FsError, Inode, OpenMode};
use crate::fuse::request_runner::RequestLabel;

/// Handlers for looking up, creating, deleting and renaming files and directories.
impl<S: BlobStore> Adapter<S> {
    pub(super) fn lookup_name(&self, caller: u32, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (files, name, shown) = (self.files.clone(), name.to_owned(), self.shown);
        let subject = Self::on_name("lookup", &name);
        let operation =
            async move { files.lookup_in(inode(parent), &name, caller).await.map(|file| shown.apply_to(file)) };
        self.runner.run(subject, operation, move |found| reply_entry(found, reply));
    }

    pub(super) fn make_file(&self, parent: INodeNo, name: &OsStr, mode: u32, owner: (u32, u32), reply: ReplyEntry) {
        let (files, name, shown) = (self.files.clone(), name.to_owned(), self.shown);
        let subject = Self::on_name("mknod", &name);
        let operation = async move {
            let kind = FileKind::of_mode(mode);
            if !kind.is_special() && mode & nix::libc::S_IFMT != nix::libc::S_IFREG {
                return Err(FsError::NotPermitted { what: "a device file" });
            }
            files.make_node((inode(parent), &name), kind, mode, owner).await.map(|file| shown.apply_to(file))
        };
        self.runner.run(subject, operation, move |made| reply_entry(made, reply));
    }

    pub(super) fn link_name(&self, source: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (files, name, shown) = (self.files.clone(), name.to_owned(), self.shown);
        let subject = Self::on_name("link", &name);
        let operation = async move {
            files.link_as_copy(inode(source), (inode(parent), &name)).await.map(|file| shown.apply_to(file))
        };
        self.runner.run(subject, operation, move |made| reply_entry(made, reply));
    }

    pub(super) fn make_directory(
        &self,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        owner: (u32, u32),
        reply: ReplyEntry,
    ) {
        let (files, name, shown) = (self.files.clone(), name.to_owned(), self.shown);
        let subject = Self::on_name("mkdir", &name);
        let operation = async move {
            files.make_directory(inode(parent), &name, mode, owner).await.map(|file| shown.apply_to(file))
        };
        self.runner.run(subject, operation, move |made| reply_entry(made, reply));
    }

    pub(super) fn remove_directory(&self, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (files, name) = (self.files.clone(), name.to_owned());
        let subject = Self::on_name("rmdir", &name);
        let operation = async move { files.remove_directory(inode(parent), &name).await };
        self.runner.run(subject, operation, move |removed| reply_directory_change(removed, reply));
    }

    pub(super) fn create_file(
        &self,
        parent: INodeNo,
        name: &OsStr,
        (mode, owner): (u32, (u32, u32)),
        mode_of_open: OpenMode,
        reply: ReplyCreate,
    ) {
        let (files, name) = (self.files.clone(), name.to_owned());
        let (subject, shown) = (Self::on_name("create", &name), self.shown);
        let operation = async move { files.create_in((inode(parent), &name), mode, owner, mode_of_open).await };
        let writers_by_handle = self.writers_by_handle.clone();
        self.runner.run(subject, operation, move |created| match created {
            Ok(created) => {
                writers_by_handle.record_open(created.opened.handle, mode_of_open.caller);
                reply.created(
                    &time_to_live(&created.file),
                    &attributes(&shown.apply_to(created.file)),
                    Generation(0),
                    FileHandle(created.opened.handle),
                    open_flags(created.opened.pages),
                );
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    pub(super) fn remove_name(&self, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (files, name) = (self.files.clone(), name.to_owned());
        let subject = Self::on_name("unlink", &name);
        let operation = async move { files.unlink_in(inode(parent), &name).await };
        self.run_empty(subject, operation, reply);
    }

    pub(super) fn rename_name(
        &self,
        (parent, name): (INodeNo, &OsStr),
        (new_parent, new_name): (INodeNo, &OsStr),
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        let (files, from, to) = (self.files.clone(), name.to_owned(), new_name.to_owned());
        let subject = RequestLabel { operation: "rename", on: format!("{} to {}", from.display(), to.display()) };
        let operation = async move {
            if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
                return Err(FsError::InvalidArgument { why: "exchanging two names is not supported" });
            }
            files.rename_in((inode(parent), &from), (inode(new_parent), &to), !flags.is_empty()).await
        };
        self.runner.run(subject, operation, move |renamed| reply_directory_change(renamed, reply));
    }
}

const fn inode(number: INodeNo) -> Inode {
    Inode::from_raw(number.0)
}
