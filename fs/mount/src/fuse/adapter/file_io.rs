use bytes::Bytes;
use fuser::{Errno, FileHandle, INodeNo, OpenFlags, ReplyData, ReplyWrite, WriteFlags};
use nix::libc::{O_APPEND, O_DSYNC};

use super::Adapter;
use super::replies::errno;
use crate::filesystem::{BlobStore, CopyRange, FsError};
use crate::fuse::metrics::{READ_BYTES, WRITTEN_BYTES};

/// The largest write that runs directly on the FUSE thread, provided that it does not have to wait.
const INLINE_WRITE_LIMIT_BYTES: usize = 64 << 10;

/// Handlers for reading, writing and copying file data.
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
        let respond = self.fail_session_on_error(handle, move |written: Result<(), FsError>| match written {
            Ok(()) => {
                WRITTEN_BYTES.inc_by(length as u64);
                reply.written(u32::try_from(length).expect("the length of a WRITE request fits in u32"));
            }
            Err(error) => reply.error(errno(&error)),
        });
        let subject = Self::on_inode("write", inode);
        if length <= INLINE_WRITE_LIMIT_BYTES {
            self.runner.run(subject, operation, respond);
        } else {
            self.runner.run_in_task(subject, operation, respond);
        }
    }

    /// Copies a file by sharing its rows. Otherwise replies EOPNOTSUPP, so that the kernel copies the data itself.
    pub(super) fn copy_bytes(&self, inode: INodeNo, range: CopyRange, drops_privileges: bool, reply: ReplyWrite) {
        let files = self.files.clone();
        // The reply has only 32 bits for the length.
        let range = CopyRange { length: range.length.min(u64::from(u32::MAX)), ..range };
        let operation = async move { files.copy(range, drops_privileges).await };
        self.run_for_writer(
            (Self::on_inode("copy_file_range", inode), FileHandle(range.to)),
            operation,
            move |copied| match copied {
                Ok(Some(copied)) => {
                    reply.written(u32::try_from(copied).expect("the requested length was capped at u32::MAX"));
                }
                Ok(None) => reply.error(Errno::EOPNOTSUPP),
                Err(error) => reply.error(errno(&error)),
            },
        );
    }
}

/// The offset and the decoded flags of a WRITE request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteRequest {
    /// The offset to write at, or `None` to append.
    offset: Option<u64>,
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
