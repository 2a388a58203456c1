//! Translates FUSE requests into file system operations.

mod busy_files;
mod commands;
mod directory_guard;
mod entries;
mod extended_attributes;
mod file_io;
mod handshake;
mod listing;
mod locks;
mod open_mode;
mod reads;
mod replies;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use cairn_proto::records::FileKind;
use fuser::{
    CopyFileRangeFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem, Generation, INodeNo, IoctlFlags,
    KernelConfig, LockOwner, LockType, Mode, OpenFlags, Owner, PollEvents, PollNotifier, RenameFlags, ReplyAttr,
    ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyPoll, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request, RequestId,
    SecurityContext, SetAttr, StatxMask, TimeOrNow, Whence, WriteFlags, XattrFlags,
};
use tokio::sync::watch;

use super::directory_nodes::{DirectoryNodes, Naming};
use super::kernel_timeout::KernelTimeout;
use super::last_requests::LastRequests;
use super::options::ShownAttributes;
use super::relay::Connections;
use super::request_runner::{RequestLabel, RequestRunner};
use crate::filesystem::{
    self, AttributeChange, CopyRange, FileAttributes, FileSystem, FsError, Inode, LockFamily, LockRange, PayloadBuffer,
    Unlock,
};
use directory_guard::NameUse;
use entries::reply_entry;
use file_io::WriteRequest;
use handshake::negotiate;
use locks::{LockRequest, split};
use open_mode::open_mode;
use replies::{
    attributes, errno, open_flags, reply_attributes, reply_directory_change, reply_empty, reply_space, time_to_live,
};

pub(super) use locks::LockWaits;

/// The kernel's open flag `__FMODE_EXEC`.
const OPENED_FOR_EXECVE: i32 = 0x20;

/// The `fuser` request handler for a [`FileSystem`].
#[derive(Clone)]
pub(super) struct Adapter {
    pub(super) files: Arc<FileSystem>,
    pub(super) nodes: Arc<DirectoryNodes>,
    pub(super) runner: RequestRunner,
    pub(super) ended: watch::Sender<bool>,
    pub(super) shows_extended_attributes: bool,
    pub(super) shown: ShownAttributes,
    /// Whether the mount has `allow_other`.
    pub(super) allows_others: bool,
    pub(super) last_requests: Arc<LastRequests>,
    /// The response to [`DESCRIBE`](super::description::DESCRIBE).
    pub(super) description: Arc<OnceLock<Vec<u8>>>,
    /// The commands that use the cluster through this mount. `None` if it shows a past state.
    pub(super) commands: Option<Arc<Connections>>,
    pub(super) lock_waits: Arc<LockWaits>,
    pub(super) payloads: Arc<PayloadBuffer>,
    pub(super) kernel_timeout: KernelTimeout,
    /// Whether the kernel supports `mmap` on handles that bypass the page cache.
    pub(super) supports_direct_mmap: bool,
}

impl Adapter {
    fn on_inode(operation: &'static str, inode: INodeNo) -> RequestLabel {
        RequestLabel::new(operation, format!("inode {}", inode_of(inode)))
    }

    fn on_name(operation: &'static str, name: &OsStr) -> RequestLabel {
        RequestLabel::new(operation, name.display().to_string())
    }

    fn run_empty(
        &self,
        subject: RequestLabel,
        operation: impl Future<Output = Result<(), FsError>> + Send + 'static,
        reply: ReplyEmpty,
    ) {
        self.runner.run(subject, operation, move |result| reply_empty(result, reply));
    }

    /// Runs a request that creates the entry `name` in `parent`.
    fn run_for_entry<F: Future<Output = Result<FileAttributes, FsError>> + Send + 'static>(
        &self,
        (label, request): (&'static str, &Request),
        (parent, name): (INodeNo, &OsStr),
        reply: ReplyEntry,
        operation: impl FnOnce(Arc<FileSystem>, Inode, OsString) -> F,
    ) {
        let (operation, adapter) =
            (operation(self.files.clone(), self.nodes.inode(parent), name.to_owned()), self.clone());
        self.runner.run(
            Self::on_name(label, name).by(request.pid()).changing(request.pid(), request.uid()),
            operation,
            move |found| reply_entry(found.map(|file| adapter.entry(parent, file, Naming::Final)), reply),
        );
    }

    /// Runs a request that changes or commits the bytes of `handle`. An error, a timeout included, fails the handle's
    /// write session before the program gets it.
    fn run_for_writer<T: Send + 'static>(
        &self,
        (subject, handle): (RequestLabel, FileHandle),
        operation: impl Future<Output = Result<T, FsError>> + Send + 'static,
        respond: impl FnOnce(Result<T, FsError>) + Send + 'static,
    ) {
        self.runner.run(subject, operation, self.fail_session_on_error(handle, respond));
    }

    fn fail_session_on_error<T, A: FnOnce(Result<T, FsError>) + Send + 'static>(
        &self,
        handle: FileHandle,
        respond: A,
    ) -> impl FnOnce(Result<T, FsError>) + Send + use<T, A> {
        let files = self.files.clone();
        move |result| {
            // The operation of a killed program continues, and stores the data that earlier writes have accepted.
            if let Some(error) = result.as_ref().err().filter(|error| **error != FsError::Abandoned) {
                files.fail_writer(handle.0, error);
            }
            respond(result);
        }
    }
}

impl Filesystem for Adapter {
    fn init(&mut self, _request: &Request, config: &mut KernelConfig) -> io::Result<()> {
        self.supports_direct_mmap = negotiate(config, self.kernel_timeout);
        Ok(())
    }

    fn destroy(&self) {
        self.ended.send_replace(true);
    }

    fn interrupt(&self, _: &Request, interrupted: RequestId) -> Result<(), Errno> {
        self.lock_waits.interrupt(interrupted);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.look_up_if_allowed(request, (parent, name), reply);
    }

    fn forget(&self, _request: &Request, inode: INodeNo, lookups: u64) {
        self.files.forget(self.nodes.forget(inode, lookups), lookups);
    }

    fn getattr(&self, request: &Request, inode: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        if let Some(root) = self.runner.connection.provisional_root(&self.files, request.uid()) {
            return reply_attributes(Ok(self.shown.apply_to(root)), reply);
        }
        let (files, nodes, shown, caller) = (self.files.clone(), self.nodes.clone(), self.shown, request.pid());
        let guard = (nodes.inode(inode) == Inode::ROOT).then(|| self.guard(request));
        let operation = async move {
            let handle = handle.map(|handle| handle.0);
            files.commit_before_length(nodes.inode(inode), caller, handle).await;
            let mut file = files.attributes_through(nodes.inode(inode), caller, handle).await?;
            if let Some(mut guard) = guard {
                file = Box::pin(guard.root()).await?;
            }
            Ok(nodes.attributes(inode, shown.apply_to(file)))
        };
        self.runner
            .run(Self::on_inode("getattr", inode).by(caller), operation, move |found| reply_attributes(found, reply));
    }

    fn statx(&self, _: &Request, _: INodeNo, _: Option<FileHandle>, _: StatxMask, reply: ReplyStatx) {
        // The kernel falls back to GETATTR. The library's default does the same, but logs a warning.
        reply.error(Errno::ENOSYS);
    }

    fn tmpfile(
        &self,
        _: &Request,
        _: INodeNo,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply.error(Errno::ENOSYS);
    }

    fn setattr(
        &self,
        request: &Request,
        inode: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _drops_privileges: bool,
        reply: ReplyAttr,
    ) {
        if let Some(handle) = handle {
            self.files.callers.record_write(handle.0, request.pid());
        }
        let SetAttr { mode, uid, gid, size, mtime, .. } = changes;
        // Programs such as `cp -p` set the owner that they see, which would take the file from its stored owner.
        let is_shown = |id, shown| self.files.options.inherits_owner && Some(id) == shown;
        let uid = uid.filter(|uid| !is_shown(*uid, self.shown.uid));
        let gid = gid.filter(|gid| !is_shown(*gid, self.shown.gid));
        let mode = mode.map(permissions);
        let mtime = mtime.map(|time| match time {
            TimeOrNow::SpecificTime(time) => time,
            TimeOrNow::Now => SystemTime::now(),
        });
        let change = AttributeChange { mode, uid, gid, mtime, size_bytes: size, handle: handle.map(|handle| handle.0) };
        let (files, nodes, shown, caller) = (self.files.clone(), self.nodes.clone(), self.shown, request.pid());
        let operation = async move {
            let mut file = files.change_with_links((nodes.inode(inode), caller), change).await?;
            // Only a GETATTR checks the directories above the root.
            file.is_committed &= file.inode != Inode::ROOT;
            Ok(nodes.attributes(inode, shown.apply_to(file)))
        };
        let (subject, respond) =
            (Self::on_inode("setattr", inode).changing(request.pid(), request.uid()), move |found| {
                reply_attributes(found, reply);
            });
        match handle.filter(|_| size.is_some()) {
            Some(handle) => {
                let operation = self.with_file_locked(handle, Box::pin(operation));
                self.run_for_writer((subject.by_writer(request.pid()), handle), operation, respond);
            }
            None => self.runner.run(subject.by(request.pid()), operation, respond),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _umask: Mode,
        _rdev: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let owner = self.files.owner_in(self.nodes.inode(parent), owner.uid, owner.gid);
        self.run_for_entry(("mknod", request), (parent, name), reply, |files, parent, name| async move {
            let kind = match kind {
                FileType::RegularFile => FileKind::Regular,
                FileType::NamedPipe => FileKind::Fifo,
                FileType::Socket => FileKind::Socket,
                _ => return Err(FsError::NotPermitted { what: "a device file" }),
            };
            files.make_node((parent, &name), kind, permissions(mode), owner).await
        });
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let owner = self.files.owner_in(self.nodes.inode(parent), owner.uid, owner.gid);
        self.run_for_entry(("mkdir", request), (parent, name), reply, |files, parent, name| async move {
            files.make_directory(parent, &name, permissions(mode), owner).await
        });
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let owner = self.files.owner_in(self.nodes.inode(parent), owner.uid, owner.gid);
        let target = target.as_os_str().as_bytes().to_vec();
        self.run_for_entry(("symlink", request), (parent, name), reply, |files, parent, name| async move {
            files.make_symlink((parent, &name), &target, owner).await
        });
    }

    fn link(&self, request: &Request, source: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let source = (inode_of(source), request.pid());
        self.run_for_entry(("link", request), (parent, name), reply, |files, parent, name| async move {
            files.link_as_copy(source, (parent, &name)).await
        });
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (files, parent, name) = (self.files.clone(), self.nodes.inode(parent), name.to_owned());
        let subject = Self::on_name("rmdir", &name).changing(request.pid(), request.uid());
        let operation = async move { files.remove_directory(parent, &name).await };
        self.runner.run(subject, operation, move |removed| reply_directory_change(removed, reply));
    }

    fn readlink(&self, request: &Request, inode: INodeNo, reply: ReplyData) {
        let (files, caller) = (self.files.clone(), request.pid());
        let operation = async move { files.read_symlink(inode_of(inode), caller).await };
        self.runner.run(Self::on_inode("readlink", inode).by(caller), operation, move |target| match target {
            Ok(target) => reply.data(&target),
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (files, parent, name) = (self.files.clone(), self.nodes.inode(parent), name.to_owned());
        let subject = Self::on_name("unlink", &name).changing(request.pid(), request.uid());
        let mut guard = self.guard(request);
        let operation = async move {
            guard.check(&name, NameUse::Remove).await?;
            files.unlink_in(parent, &name).await
        };
        self.run_empty(subject, operation, reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let subject = RequestLabel::new("rename", format!("{} to {}", name.display(), new_name.display()));
        let subject = subject.changing(request.pid(), request.uid());
        self.rename_entry((subject, self.guard(request)), (parent, name), (new_parent, new_name), flags, reply);
    }

    fn open(&self, request: &Request, inode: INodeNo, flags: OpenFlags, _drops_privileges: bool, reply: ReplyOpen) {
        let (files, mode) = (self.files.clone(), open_mode(flags, self.supports_direct_mmap, request.pid()));
        let operation = async move {
            match flags.0 & OPENED_FOR_EXECVE {
                0 => files.open(inode_of(inode), mode).await,
                _ => Box::pin(files.open_executable(inode_of(inode), mode)).await,
            }
        };
        let callers = self.files.callers.clone();
        let subject = Self::on_inode("open", inode).until_killed(request.pid());
        let subject = if mode.writes || mode.truncates { subject.opening(mode.caller, request.uid()) } else { subject };
        self.runner.run(subject, operation, move |opened| match opened {
            Ok(opened) => {
                if mode.writes || mode.truncates {
                    callers.record_open((inode_of(inode), opened.handle), mode.caller);
                }
                reply.opened(FileHandle(opened.handle), open_flags(opened.pages));
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _drops_privileges: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let owner = self.files.owner_in(self.nodes.inode(parent), owner.uid, owner.gid);
        let mode_of_open = open_mode(flags, self.supports_direct_mmap, request.pid());
        let (files, parent, name) = (self.files.clone(), self.nodes.inode(parent), name.to_owned());
        let (subject, shown) =
            (Self::on_name("create", &name).by(request.pid()).opening(request.pid(), request.uid()), self.shown);
        let is_guarded = self.guards_name(&name);
        let operation = async move { files.create_in((parent, &name), permissions(mode), owner, mode_of_open).await };
        let callers = self.files.callers.clone();
        self.runner.run(subject, operation, move |created| match created {
            Ok(created) => {
                callers.record_open((created.file.inode, created.opened.handle), mode_of_open.caller);
                reply.created(
                    &if is_guarded { Duration::ZERO } else { time_to_live(&created.file) },
                    &attributes(&shown.apply_to(created.file)),
                    Generation(0),
                    FileHandle(created.opened.handle),
                    open_flags(created.opened.pages),
                );
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn read(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        // The kernel names an owner only if the read bypasses the page cache.
        self.read_bytes((inode, handle), lock_owner.map(|_| request.pid()), (offset, size), reply);
    }

    fn write(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // Writeback of a mapped page can use any handle, and its thread is unknown.
        let is_mapped = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let thread = if is_mapped { 0 } else { request.pid() };
        self.files.callers.record_write(handle.0, thread);
        self.write_bytes((inode, handle), thread, WriteRequest::new(offset, write_flags, flags), data, reply);
    }

    fn flush(&self, request: &Request, inode: INodeNo, handle: FileHandle, process: LockOwner, reply: ReplyEmpty) {
        let files = self.files.clone();
        let respond = move |closed: Result<(), FsError>| {
            files.close_local_locks(inode_of(inode), handle.0, process.0);
            reply_empty(closed, reply);
        };
        let (files, pid) = (self.files.clone(), request.pid());
        let unlocks = files.shares_locks() && files.note_close(handle.0, process.0);
        let commits = self.files.callers.may_have_written(handle.0, pid);
        let last_requests = self.last_requests.clone();
        let commits = self.files.callers.record_close(handle.0) || commits;
        if !commits && !unlocks && !files.leaves_empty_file(handle.0) {
            return respond(Ok(()));
        }
        let operation = async move {
            let mut flushed = if commits { files.flush(handle.0, pid).await } else { Ok(()) };
            if flushed.is_ok() {
                flushed = last_requests.close(&files, (inode_of(inode), handle.0), pid).await;
            }
            if !unlocks {
                return flushed;
            }
            // Locks are released after the commit, so that the next holder sees the committed data.
            let unlocked = split(Box::pin(files.release_lock(handle.0, Unlock::at_close(process.0)))).await;
            flushed.and(unlocked?.map_err(|refusal| FsError::Internal { why: refusal.to_string() }))
        };
        self.run_for_writer((Self::on_inode("flush", inode).by_writer(pid), handle), operation, respond);
    }

    fn fsync(&self, request: &Request, inode: INodeNo, handle: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        let files = self.files.clone();
        let operation = self.with_file_locked(handle, Box::pin(async move { files.sync(handle.0).await }));
        self.run_for_writer((Self::on_inode("fsync", inode).by_writer(request.pid()), handle), operation, |synced| {
            reply_empty(synced, reply);
        });
    }

    fn release(
        &self,
        _request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.files.callers.record_release(handle.0);
        let files = self.files.clone();
        let operation = async move { files.release(handle.0).await };
        self.run_empty(Self::on_inode("release", inode).by_kernel(), operation, reply);
    }

    fn opendir(&self, request: &Request, inode: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.open_listing(request.pid(), inode, flags, reply);
    }

    fn readdir(&self, request: &Request, inode: INodeNo, handle: FileHandle, position: u64, reply: ReplyDirectory) {
        self.list(request, inode, handle, position, reply);
    }

    fn readdirplus(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        position: u64,
        reply: ReplyDirectoryPlus,
    ) {
        self.list_with_attributes(request, inode, handle, position, reply);
    }

    fn releasedir(&self, _: &Request, _inode: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.disconnect_command(handle);
        reply_empty(self.files.release_directory(handle.0), reply);
    }

    fn fsyncdir(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let (files, directory) = (self.files.clone(), self.nodes.inode(inode));
        self.run_empty(Self::on_inode("fsyncdir", inode), async move { files.sync_directory(directory).await }, reply);
    }

    fn statfs(&self, _request: &Request, inode: INodeNo, reply: ReplyStatfs) {
        let files = self.files.clone();
        let operation = async move { files.space().await };
        self.runner.run(Self::on_inode("statfs", inode), operation, move |found| reply_space(found, reply));
    }

    fn setxattr(
        &self,
        request: &Request,
        inode: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _position: u32,
        _drops_privileges: bool,
        reply: ReplyEmpty,
    ) {
        self.set_extended_attribute((inode, request.pid()), name, value, flags.bits(), reply);
    }

    fn getxattr(&self, _: &Request, inode: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        self.extended_attribute(inode, name, size, reply);
    }

    fn listxattr(&self, _: &Request, inode: INodeNo, size: u32, reply: ReplyXattr) {
        self.extended_attribute_names(inode, size, reply);
    }

    fn removexattr(&self, request: &Request, inode: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        if self.admits_changes_of_command(request, inode, name) {
            return reply.ok();
        }
        self.remove_extended_attribute((inode, request.pid()), name, reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        self.allocate((inode, handle), request.pid(), offset..offset.saturating_add(length), mode.bits(), reply);
    }

    fn getlk(
        &self,
        _request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        operation: LockType,
        reply: ReplyLock,
    ) {
        let (owner, range) = (lock_owner(LockFamily::Fcntl, owner), LockRange { first, last });
        self.get_lock(LockRequest { inode, handle: handle.0, owner, range, operation, pid: 0 }, reply);
    }

    fn setlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        operation: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let (owner, range) = (lock_owner(LockFamily::Fcntl, owner), LockRange { first, last });
        let lock = LockRequest { inode, handle: handle.0, owner, range, operation, pid };
        self.set_lock(request, lock, waits, reply);
    }

    fn flock(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        operation: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let (owner, range) = (lock_owner(LockFamily::Flock, owner), LockRange::WHOLE_FILE);
        let lock = LockRequest { inode, handle: handle.0, owner, range, operation, pid };
        self.set_lock(request, lock, waits, reply);
    }

    fn lseek(&self, _: &Request, inode: INodeNo, handle: FileHandle, offset: u64, whence: Whence, reply: ReplyLseek) {
        self.seek((inode, handle), offset, whence, reply);
    }

    fn copy_file_range(
        &self,
        request: &Request,
        _inode_in: INodeNo,
        handle_in: FileHandle,
        offset_in: u64,
        inode_out: INodeNo,
        handle_out: FileHandle,
        offset_out: u64,
        length: u64,
        _flags: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        self.files.callers.record_write(handle_out.0, request.pid());
        let range =
            CopyRange { from: handle_in.0, from_offset: offset_in, to: handle_out.0, to_offset: offset_out, length };
        self.copy_bytes(inode_out, request.pid(), range, request.uid() != Some(0), reply);
    }

    fn ioctl(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: IoctlFlags,
        code: u32,
        input: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        self.serve_command(request, (inode, handle), code, input, reply);
    }

    fn poll(&self, _: &Request, _: INodeNo, _: FileHandle, _: PollEvents, _: Option<PollNotifier>, reply: ReplyPoll) {
        reply.error(Errno::ENOSYS);
    }
}

const fn lock_owner(family: LockFamily, owner: LockOwner) -> filesystem::LockOwner {
    filesystem::LockOwner { family, id: owner.0 }
}

/// Converts the node id of a file. [`DirectoryNodes::inode`] also converts that of a directory.
const fn inode_of(number: INodeNo) -> Inode {
    Inode::from_raw(number.0)
}

fn permissions(mode: Mode) -> u32 {
    mode.bits().into()
}
