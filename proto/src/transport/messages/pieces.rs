use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::MIN_SHARED_BYTES;

/// A queue of byte buffers that reads as one [`Buf`].
#[derive(Debug, Default)]
pub struct Pieces {
    queue: VecDeque<Piece>,
    length: usize,
    /// Original size of the largest buffer from which a slice was handed out.
    pub(super) pinned_bytes: usize,
}

/// The unread part of one buffer; never empty.
#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    original_bytes: usize,
}

impl Pieces {
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let piece = self.queue.pop_front()?;
        self.length -= piece.bytes.len();
        Some(piece.bytes)
    }

    /// Appends `bytes` without copying them.
    pub fn push(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.length += bytes.len();
            self.queue.push_back(Piece { original_bytes: bytes.len(), bytes });
        }
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.queue.front().map_or(&[], |piece| &piece.bytes)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, piece) in slices.iter_mut().zip(&self.queue) {
            *slice = IoSlice::new(&piece.bytes);
        }
        slices.len().min(self.queue.len())
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "cannot advance by {count} bytes: only {} remain", self.length);
        self.length -= count;
        while let Some(first) = self.queue.front_mut() {
            if count < first.bytes.len() {
                return first.bytes.advance(count);
            }
            count -= first.bytes.len();
            self.queue.pop_front();
        }
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        if let Some(first) = self.queue.front()
            && (MIN_SHARED_BYTES..=first.bytes.len()).contains(&length)
        {
            let bytes = first.bytes.slice(..length);
            self.pinned_bytes = self.pinned_bytes.max(first.original_bytes);
            self.advance(length);
            return bytes;
        }
        assert!(length <= self.length, "cannot copy {length} bytes: only {} remain", self.length);
        let mut bytes = BytesMut::with_capacity(length);
        bytes.put(self.take(length));
        bytes.freeze()
    }
}
