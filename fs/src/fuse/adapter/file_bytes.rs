use bytes::Bytes;
use fuser::{Errno, FileHandle, INodeNo, OpenFlags, ReplyData, ReplyWrite, WriteFlags};
use nix::libc::{O_APPEND, O_DSYNC};

use super::Adapter;
use super::answers::errno;
use crate::filesystem::{BlobStore, CopyRange, FsError};
use crate::fuse::measures::{READ_BYTES, WRITTEN_BYTES};

/// Writes up to this are done on the thread that read them, if nothing is in their way.
const INLINE_WRITE_LIMIT_BYTES: usize = 64 << 10;

/// Requests on the bytes of an open file.
impl<S: BlobStore> Adapter<S> {
    pub(super) fn read_bytes(&self, inode: INodeNo, handle: FileHandle, offset: u64, size: u32, reply: ReplyData) {
        let files = self.files.clone();
        let operation = async move { files.read(handle.0, offset, size as usize).await };
        self.runner.run(Self::on_inode("read", inode), operation, move |read| match read {
            Ok(bytes) => {
                READ_BYTES.inc_by(bytes.len() as u64);
                reply.data(&bytes);
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    pub(super) fn write_bytes(
        &self,
        (inode, handle): (INodeNo, FileHandle),
        request: WriteRequest,
        data: &[u8],
        reply: ReplyWrite,
    ) {
        let files = self.files.clone();
        let length = data.len();
        let data = Bytes::copy_from_slice(data);
        let operation = async move {
            files.write(handle.0, request.offset, data, request.drops_privileges).await?;
            if request.is_synchronous { files.sync(handle.0).await } else { Ok(()) }
        };
        let answer = self.failing_writer(handle, move |written: Result<(), FsError>| match written {
            Ok(()) => {
                WRITTEN_BYTES.inc_by(length as u64);
                reply.written(u32::try_from(length).expect("a request is shorter than its limit"));
            }
            Err(error) => reply.error(errno(&error)),
        });
        let subject = Self::on_inode("write", inode);
        if length <= INLINE_WRITE_LIMIT_BYTES {
            self.runner.run(subject, operation, answer);
        } else {
            self.runner.run_in_task(subject, operation, answer);
        }
    }

    /// Where bytes would have to move, the kernel is told to do that itself.
    pub(super) fn copy_bytes(&self, inode: INodeNo, range: CopyRange, drops_privileges: bool, reply: ReplyWrite) {
        let files = self.files.clone();
        // An answer has 32 bits for its length.
        let range = CopyRange { length: range.length.min(u64::from(u32::MAX)), ..range };
        let operation = async move { files.copy(range, drops_privileges).await };
        self.run_for_writer(
            (Self::on_inode("copy_file_range", inode), FileHandle(range.to)),
            operation,
            move |copied| match copied {
                Ok(Some(copied)) => reply.written(u32::try_from(copied).expect("no more than was asked for")),
                Ok(None) => reply.error(Errno::EOPNOTSUPP),
                Err(error) => reply.error(errno(&error)),
            },
        );
    }
}

/// What the flags of a WRITE request mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteRequest {
    /// `None` appends.
    offset: Option<u64>,
    drops_privileges: bool,
    /// The write must be committed before it returns. The kernel sends no FSYNC after a write that bypasses its pages.
    is_synchronous: bool,
}

impl WriteRequest {
    pub(super) fn new(offset: u64, write_flags: WriteFlags, flags: OpenFlags) -> Self {
        // The descriptor's flags do not apply to pages that a program changed in a mapping.
        let is_mapped = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let has = |flag: i32| !is_mapped && flags.0 & flag != 0;
        Self {
            offset: (!has(O_APPEND)).then_some(offset),
            drops_privileges: write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID),
            // `O_SYNC` includes this bit.
            is_synchronous: has(O_DSYNC),
        }
    }
}

#[cfg(test)]
mod tests {
    use fuser::{OpenFlags, WriteFlags};
    use nix::libc::{O_APPEND, O_DSYNC, O_RDWR, O_SYNC};

    use super::WriteRequest;

    #[test]
    fn only_writes_of_a_descriptor_that_appends_go_to_the_end() {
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
