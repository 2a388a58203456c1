use std::ops::Range;

use fuser::{Errno, FileHandle, INodeNo, ReplyEmpty, ReplyLseek};
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE, SEEK_DATA, SEEK_HOLE};

use super::Adapter;
use super::replies::errno;
use crate::filesystem::{BlobStore, SeekTarget};

/// Handlers for `fallocate` and `lseek`.
impl<S: BlobStore> Adapter<S> {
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
        self.writers_by_handle.record_write(handle.0, pid);
        let (files, keeps_size) = (self.files.clone(), mode & FALLOC_FL_KEEP_SIZE != 0);
        let operation = async move {
            if zeroes {
                return files.punch(handle.0, range, keeps_size).await;
            }
            files.reserve(handle.0, range.start, range.end - range.start, keeps_size).await.map(|()| true)
        };
        self.run_for_writer((Self::on_inode("fallocate", inode), handle), operation, move |done| match done {
            Ok(true) => reply.ok(),
            Ok(false) => reply.error(Errno::EOPNOTSUPP),
            Err(error) => reply.error(errno(&error)),
        });
    }

    /// Searches for data or a hole. The kernel handles the other kinds of `whence` itself.
    pub(super) fn seek(&self, (inode, handle): (INodeNo, FileHandle), offset: i64, whence: i32, reply: ReplyLseek) {
        let target = match whence {
            SEEK_DATA => SeekTarget::Data,
            SEEK_HOLE => SeekTarget::Hole,
            _ => return reply.error(Errno::EINVAL),
        };
        let Ok(offset) = u64::try_from(offset) else { return reply.error(Errno::ENXIO) };
        let files = self.files.clone();
        let operation = async move { files.seek(handle.0, offset, target).await };
        self.runner.run(Self::on_inode("lseek", inode), operation, move |found| match found {
            Ok(Some(position)) => reply.offset(position.cast_signed()),
            Ok(None) => reply.error(Errno::ENXIO),
            Err(error) => reply.error(errno(&error)),
        });
    }
}
