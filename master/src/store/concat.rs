use bytes::{Bytes, BytesMut};

/// Concatenates two byte strings.
pub(super) fn concat(front: &[u8], back: &[u8]) -> Bytes {
    let mut concat = BytesMut::with_capacity(front.len() + back.len());
    concat.extend_from_slice(front);
    concat.extend_from_slice(back);
    concat.freeze()
}
