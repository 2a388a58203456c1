use std::ops::Range;

use fuser::{Errno, FileHandle, INodeNo, ReplyEmpty, ReplyLseek};
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE, SEEK_DATA, SEEK_HOLE};

use super::Adapter;
use super::replies::errno;
use crate::client::ClientError;
use crate::filesystem::{BlobStore, FsError, SeekTarget};

/// Handlers for `fallocate` and `lseek`.
impl<S: BlobStore> Adapter<S> {
    /// Reserves or zeroes a range. Programs try a mode or a size and fall back to writing, so neither EOPNOTSUPP nor a
    /// lack of space fails the write session.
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
                let is_punched = files.punch(handle.0, range, keeps_size).await?;
                return Ok(if is_punched { Ok(()) } else { Err(Errno::EOPNOTSUPP) });
            }
            match files.reserve(handle.0, range.start, range.end - range.start, keeps_size).await {
                Err(error @ FsError::Store(ClientError::NoSpace { .. })) => {
                    tracing::warn!(inode = inode.0, reason = %error, "cannot reserve space");
                    Ok(Err(errno(&error)))
                }
                reserved => reserved.map(Ok),
            }
        };
        self.run_for_writer((Self::on_inode("fallocate", inode), handle), operation, move |done| {
            match done.unwrap_or_else(|error| Err(errno(&error))) {
                Ok(()) => reply.ok(),
                Err(code) => reply.error(code),
            }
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
