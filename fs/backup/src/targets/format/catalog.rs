//! The lines that locate the pieces of each copy. Their fields have fixed widths, so the lines sort as text.

use std::fmt;
use std::ops::Range;

use super::cipher::OVERHEAD_BYTES;
use super::names::PackId;
use crate::list::saved_file::SavedFile;

/// Maximum size of a piece. Pieces end at its multiples, so a file that grows keeps its earlier ones.
pub(crate) const PIECE_BYTES: u32 = 4 << 20;
/// The length of the result of [`copy_name`].
pub(crate) const COPY_NAME_LENGTH: usize = 53;
/// The length of the copy and the offset at the start of a line.
pub(crate) const POSITION_LENGTH: usize = COPY_NAME_LENGTH + 17;

/// A range of a file's contents, and its place in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The hash of the contents, which is also the context of their message.
    pub(crate) hash: blake3::Hash,
    pub(crate) pack: PackId,
    pub(crate) at: u32,
    pub(crate) size: u32,
}

/// A piece, and its offset in a copy. Bytes that no extent covers are a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) piece: Piece,
}

/// Returns the name of a file's copy. It includes the digest, because a client chooses the ids of its blobs.
pub(crate) fn copy_name(file: &SavedFile) -> String {
    format!("{}-{:0<16.16}", file.uuid, file.fingerprint().digest)
}

impl Piece {
    /// Returns the range of the message in the pack.
    pub(crate) fn stored(&self) -> Range<u64> {
        u64::from(self.at)..u64::from(self.at) + self.stored_bytes()
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        u64::from(self.size) + OVERHEAD_BYTES as u64
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [hash, pack, at, size] = *text.split(' ').collect::<Vec<_>>() else { return None };
        let (at, size) = (u32::from_str_radix(at, 16).ok()?, u32::from_str_radix(size, 16).ok()?);
        (size <= PIECE_BYTES).then_some(Self { hash: hash.parse().ok()?, pack: pack.parse().ok()?, at, size })
    }
}

impl fmt::Display for Piece {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {} {:08x} {:08x}", self.hash, self.pack, self.at, self.size)
    }
}

impl Extent {
    pub(crate) fn line(&self, copy: &str) -> String {
        format!("{copy} {:016x} {}", self.offset, self.piece)
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (offset, piece) = line.get(COPY_NAME_LENGTH + 1..)?.split_once(' ')?;
        Some(Self { offset: u64::from_str_radix(offset, 16).ok()?, piece: Piece::parse(piece)? })
    }
}

#[test]
fn extent_round_trips_through_its_line() {
    let copy = copy_name(&SavedFile::example("k", cairn_proto::ids::BlobId::generate()));
    let pack = "0000000007-0000000000000009-00000000000000ab-00000010".parse().unwrap();
    let extent = Extent { offset: 1 << 40, piece: Piece { hash: blake3::hash(b""), pack, at: 5, size: 6 } };
    let line = extent.line(&copy);
    assert_eq!((Extent::parse(&line), copy.len()), (Some(extent), COPY_NAME_LENGTH));
    assert_eq!(Piece::parse(&line[POSITION_LENGTH + 1..]), Some(extent.piece));
}
