//! The handler for READ.

use std::io::IoSlice;

use fuser::{FileHandle, INodeNo, ReplyData};

use super::Adapter;
use super::replies::errno;
use crate::fuse::metrics::READ_BYTES;

impl Adapter {
    /// Reads for the page cache, or for the thread `direct_caller`, whose read bypasses it.
    pub(super) fn read_bytes(
        &self,
        (inode, handle): (INodeNo, FileHandle),
        direct_caller: Option<u32>,
        (offset, size): (u64, u32),
        reply: ReplyData,
    ) {
        let files = self.files.clone();
        let operation = async move {
            let Some(caller) = direct_caller else {
                return files.read_for_pages(handle.0, offset, size as usize).await;
            };
            files.yield_before_direct_read(handle.0, caller, offset.saturating_add(size.into())).await;
            files.read_directly(handle.0, offset, size as usize).await
        };
        self.runner.run(Self::on_inode("read", inode), operation, move |read| match read {
            Ok(pieces) => {
                READ_BYTES.inc_by(pieces.iter().map(|piece| piece.len() as u64).sum());
                reply.data_vectored(&pieces.iter().map(|piece| IoSlice::new(piece)).collect::<Vec<_>>());
            }
            Err(error) => reply.error(errno(&error)),
        });
    }
}
