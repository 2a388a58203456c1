//! A pack: the messages of its pieces, an index of them, and the length of the index.
//!
//! Only the index has a header, so the target cannot see where a piece ends.

use bytes::Bytes;

use super::catalog::Piece;
use super::cipher::{Key, Keys, OVERHEAD_BYTES};
use super::names::PackId;
use crate::targets::store::Damage;

/// Size at which a pack is complete.
pub(crate) const PACK_BYTES: u32 = 16 << 20;
const MAX_PIECES: usize = 8192;
/// The size of the length at the end.
pub(crate) const TRAILER_BYTES: u64 = 4;
/// An entry of the index has the hash and the size of a piece.
const ENTRY_BYTES: usize = 36;

/// A pack that is being filled.
pub(crate) struct PackBuilder {
    pub(crate) id: PackId,
    messages: Vec<Bytes>,
    index: Vec<u8>,
    length: u32,
}

impl PackBuilder {
    pub(crate) fn new(id: PackId) -> Self {
        Self { id, messages: Vec::new(), index: Vec::new(), length: 0 }
    }

    /// Adds the message of a piece.
    pub(crate) fn add(&mut self, hash: blake3::Hash, message: Vec<u8>) -> Piece {
        let stored = u32::try_from(message.len()).expect("a piece is small");
        let size = u32::try_from(message.len() - OVERHEAD_BYTES).expect("a piece is small");
        let piece = Piece { hash, pack: self.id, at: self.length, size };
        self.index.extend(hash.as_bytes().iter().chain(&size.to_be_bytes()));
        self.messages.push(message.into());
        self.length += stored;
        piece
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.length >= PACK_BYTES || self.messages.len() >= MAX_PIECES
    }

    /// Returns the bytes of the object.
    pub(crate) fn finish(mut self, key: &Key) -> Vec<Bytes> {
        let mut index = key.seal_object(&self.id.object(), &self.index);
        index.extend(u32::try_from(index.len()).expect("an index is small").to_be_bytes());
        self.messages.push(index.into());
        self.messages
    }
}

/// Returns the size of the index and the trailer together, given the end of a pack.
pub(crate) fn tail_bytes(end: &[u8]) -> Option<u64> {
    Some(u64::from(u32::from_be_bytes(*end.last_chunk()?)) + TRAILER_BYTES)
}

/// Returns the key and the pieces of a pack of `size` bytes. `end` must include the index.
pub(crate) fn read_index<'a>(
    keys: &'a Keys,
    pack: PackId,
    size: u64,
    end: &[u8],
) -> Result<(&'a Key, Vec<Piece>), Damage> {
    let altered = || Damage::Altered(pack.object());
    let tail = tail_bytes(end).ok_or_else(altered)?;
    let start = usize::try_from(tail).ok().and_then(|tail| end.len().checked_sub(tail)).ok_or_else(altered)?;
    let (key, index) = keys.open_object(&pack.object(), &end[start..end.len() - size_of::<u32>()])?;
    let (mut pieces, mut at) = (Vec::new(), 0);
    for [hash @ .., a, b, c, d] in index.as_chunks::<ENTRY_BYTES>().0 {
        let (hash, size) = (blake3::Hash::from_bytes(*hash), u32::from_be_bytes([*a, *b, *c, *d]));
        let piece = Piece { hash, pack, at: u32::try_from(at).map_err(|_| altered())?, size };
        at = piece.stored().end;
        pieces.push(piece);
    }
    if at + tail == size { Ok((key, pieces)) } else { Err(altered()) }
}

/// Authenticates every byte of a pack.
pub(crate) fn check(keys: &Keys, pack: PackId, object: &[u8]) -> Result<(), Damage> {
    let (key, pieces) = read_index(keys, pack, object.len() as u64, object)?;
    pieces.iter().try_for_each(|piece| {
        let message = &object[piece.at as usize..][..piece.size as usize + OVERHEAD_BYTES];
        key.open_piece(&piece.hash, message).map(drop).ok_or_else(|| Damage::Altered(pack.object()))
    })
}

#[test]
fn any_change_of_a_pack_is_detected() {
    for keys in [Keys::new(vec![vec![1; 32]]), Keys::none()] {
        let id = "0000000007-0000000000000009-00000000000000ab-00000000".parse().unwrap();
        let mut builder = PackBuilder::new(id);
        let pieces = [&b"one"[..], b"second"].map(|plain| {
            let hash = blake3::hash(plain);
            builder.add(hash, keys.first().seal_piece(&hash, super::cipher::Draft::of(plain)))
        });
        let object = builder.finish(keys.first()).concat();
        assert_eq!(read_index(&keys, id, object.len() as u64, &object).map(|(_, pieces)| pieces), Ok(pieces.to_vec()));
        assert_eq!(check(&keys, id, &object), Ok(()));
        assert!(check(&keys, PackId { index: 1, ..id }, &object).is_err());
        for position in 0..object.len() {
            let mut flipped = object.clone();
            flipped[position] ^= 1;
            for changed in [&flipped[..], &object[..position], &object[position + 1..]] {
                assert!(check(&keys, id, changed).is_err(), "{position}");
            }
        }
    }
}
