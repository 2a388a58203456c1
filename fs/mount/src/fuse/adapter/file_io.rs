//! Handlers for writing, copying, allocating and seeking.

use std::ops::Range;

use fuser::{
    Errno, FileHandle, INodeNo, OpenFlags, ReplyCopyFileRange, ReplyEmpty, ReplyLseek, ReplyWrite, Whence, WriteFlags,
};
use futures_util::FutureExt;
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE, O_APPEND, O_DSYNC};

use super::replies::errno;
use super::{Adapter, inode_of};
use crate::filesystem::{CopyRange, FsError, SeekTarget};
use crate::fuse::metrics::WRITTEN_BYTES;

/// The largest write that runs directly on the FUSE thread, provided that it does not have to wait.
const INLINE_WRITE_LIMIT_BYTES: usize = 64 << 10;

/// The offset and the decoded flags of a WRITE request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteRequest {
    /// The offset to write at, or `None` to append.
    offset: Option<u64>,
    /// Whether the kernel is writing back pages that a program changed in a mapping.
    is_mapped: bool,
    drops_privileges: bool,
    /// Whether the write must be committed before it returns. The kernel sends no FSYNC after a write that bypasses the
    /// page cache.
    is_synchronous: bool,
}

impl WriteRequest {
    pub(super) fn new(offset: u64, write_flags: WriteFlags, flags: OpenFlags) -> Self {
        // The descriptor's flags do not apply to pages that a program changed in a mapping.
        let is_mapped = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let has = |flag: i32| !is_mapped && flags.0 & flag != 0;
        Self {
            offset: (!has(O_APPEND)).then_some(offset),
            is_mapped,
            drops_privileges: write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID),
            // `O_SYNC` includes this bit.
            is_synchronous: has(O_DSYNC),
        }
    }
}

impl Adapter {
    pub(super) fn write_bytes(
        &self,
        (inode, handle): (INodeNo, FileHandle),
        pid: u32,
        request: WriteRequest,
        data: &[u8],
        reply: ReplyWrite,
    ) {
        let files = self.files.clone();
        let length = data.len();
        let data = self.payloads.accept(data);
        let operation = match request.offset.filter(|_| request.is_mapped) {
            Some(offset) => {
                self.last_requests.clone().write_back(files, (inode_of(inode), handle.0), offset, data).boxed()
            }
            None => Box::pin(async move {
                files.write(handle.0, request.offset, data, request.drops_privileges).await?;
                if request.is_synchronous { files.sync(handle.0).await } else { Ok(()) }
            }),
        };
        let operation = self.with_file_locked(handle, operation);
        let respond = self.fail_session_on_error(handle, move |written: Result<(), FsError>| match written {
            Ok(()) => {
                WRITTEN_BYTES.inc_by(length as u64);
                reply.written(u32::try_from(length).expect("the length of a WRITE request fits in u32"));
            }
            Err(error) => reply.error(errno(&error)),
        });
        let subject = Self::on_inode("write", inode).by_writer(pid);
        // The thread that writes back a page need not have changed it.
        let subject = if request.is_mapped { subject } else { subject.changing(pid, None) };
        if length <= INLINE_WRITE_LIMIT_BYTES {
            self.runner.run(subject, operation, respond);
        } else {
            self.runner.run_in_task(subject, operation, respond);
        }
    }

    /// Copies a range by sharing its rows. Otherwise replies EOPNOTSUPP, so that the kernel copies the data itself.
    pub(super) fn copy_bytes(
        &self,
        inode: INodeNo,
        pid: u32,
        range: CopyRange,
        drops_privileges: bool,
        reply: ReplyCopyFileRange,
    ) {
        if self.files.is_guest(range.from) {
            // The kernel would end the copy at the length of another version. Programs fall back to `read`.
            return reply.error(Errno::EINVAL);
        }
        let files = self.files.clone();
        // The reply to an older kernel has only 32 bits for the length.
        let range = CopyRange { length: range.length.min(u64::from(u32::MAX)), ..range };
        let operation = Box::pin(async move { files.copy(range, drops_privileges).await });
        let operation = self.with_file_locked(FileHandle(range.to), operation);
        self.run_for_writer(
            (Self::on_inode("copy_file_range", inode).by_writer(pid).changing(pid, None), FileHandle(range.to)),
            operation,
            move |copied| match copied {
                Ok(Some(copied)) => reply.copied(copied),
                Ok(None) => reply.error(Errno::EOPNOTSUPP),
                Err(error) => reply.error(errno(&error)),
            },
        );
    }

    /// Reserves or zeroes a range. Programs try the modes and fall back to writing, so EOPNOTSUPP does not fail the
    /// file.
    pub(super) fn allocate(
        &self,
        (inode, handle): (INodeNo, FileHandle),
        pid: u32,
        range: Range<u64>,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let zeroes = match mode & !FALLOC_FL_KEEP_SIZE {
            0 => false,
            FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE => true,
            _ => return reply.error(Errno::EOPNOTSUPP),
        };
        self.files.callers.record_write(handle.0, pid);
        let (files, keeps_size) = (self.files.clone(), mode & FALLOC_FL_KEEP_SIZE != 0);
        let operation = async move {
            if zeroes {
                return files.punch(handle.0, range, keeps_size).await;
            }
            files.reserve(handle.0, range.start, range.end - range.start, keeps_size).await.map(|()| true)
        };
        let operation = self.with_file_locked(handle, Box::pin(operation));
        self.run_for_writer(
            (Self::on_inode("fallocate", inode).by_writer(pid).changing(pid, None), handle),
            operation,
            move |done| match done {
                Ok(true) => reply.ok(),
                Ok(false) => reply.error(Errno::EOPNOTSUPP),
                Err(error) => reply.error(errno(&error)),
            },
        );
    }

    /// Searches for data or a hole. The kernel handles the other kinds of `whence` itself.
    pub(super) fn seek(&self, (inode, handle): (INodeNo, FileHandle), offset: u64, whence: Whence, reply: ReplyLseek) {
        let target = match whence {
            Whence::Data => SeekTarget::Data,
            Whence::Hole => SeekTarget::Hole,
        };
        let files = self.files.clone();
        let operation = async move { files.seek(handle.0, offset, target).await };
        self.runner.run(Self::on_inode("lseek", inode), operation, move |found| match found {
            Ok(Some(position)) => reply.offset(position),
            Ok(None) => reply.error(Errno::ENXIO),
            Err(error) => reply.error(errno(&error)),
        });
    }
}

#[cfg(test)]
mod tests {
    use fuser::{OpenFlags, WriteFlags};
    use nix::libc::{O_APPEND, O_DSYNC, O_RDWR, O_SYNC};

    use super::WriteRequest;

    #[test]
    fn o_append_applies_only_to_unmapped_writes() {
        let offset = |write_flags, flags| WriteRequest::new(7, write_flags, OpenFlags(flags | O_RDWR)).offset;
        assert_eq!(offset(WriteFlags::empty(), O_APPEND), None);
        assert_eq!(offset(WriteFlags::empty(), 0), Some(7));
        assert_eq!(offset(WriteFlags::FUSE_WRITE_CACHE, O_APPEND), Some(7));
    }

    #[test]
    fn both_sync_flags_make_a_write_synchronous() {
        let is_synchronous = |flags| WriteRequest::new(0, WriteFlags::empty(), OpenFlags(flags)).is_synchronous;
        assert!(is_synchronous(O_SYNC) && is_synchronous(O_DSYNC) && !is_synchronous(O_RDWR));
    }
}
