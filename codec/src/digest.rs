//! Order-independent set digests: sums of BLAKE3 hashes that support adding and removing members.

use std::fmt;
use std::ops::Range;

use crate::CellId;

/// BLAKE3 contexts for domain separation, so that a cell digest never equals a row digest.
const CELL_CONTEXT: &str = "cairn v1 cell digest";
const ROW_CONTEXT: &str = "cairn v1 row digest";

const LIMB_BYTES: usize = 8;

/// A sum modulo 2^256 of BLAKE3 outputs, each read as a little-endian number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Digest([u8; 32]);

impl Digest {
    /// The digest of the empty set.
    pub const ZERO: Self = Self([0; 32]);

    /// Creates a digest from its 32 bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the digest's 32 bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Adds a member, or all members of another set.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, |left, right, carry| {
            let (sum, first) = left.overflowing_add(right);
            let (sum, second) = sum.overflowing_add(u64::from(carry));
            (sum, first || second)
        });
    }

    /// Removes a member that was added earlier.
    pub fn remove(&mut self, other: &Self) {
        self.combine(other, |left, right, borrow| {
            let (difference, first) = left.overflowing_sub(right);
            let (difference, second) = difference.overflowing_sub(u64::from(borrow));
            (difference, first || second)
        });
    }

    /// Applies `step` to each 64-bit limb, least significant first. The final carry is discarded (modulo 2^256).
    fn combine(&mut self, other: &Self, step: impl Fn(u64, u64, bool) -> (u64, bool)) {
        let mut carry = false;
        let (own_limbs, _) = self.0.as_chunks_mut::<LIMB_BYTES>();
        let (other_limbs, _) = other.0.as_chunks::<LIMB_BYTES>();
        for (own, other) in own_limbs.iter_mut().zip(other_limbs) {
            let (limb, carried) = step(u64::from_le_bytes(*own), u64::from_le_bytes(*other), carry);
            *own = limb.to_le_bytes();
            carry = carried;
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Digest({self})")
    }
}

/// Returns a cell's contribution to the digest of its chunk.
pub fn cell_digest(id: &CellId, payload_len: u32, crc: u32) -> Digest {
    let mut hasher = blake3::Hasher::new_derive_key(CELL_CONTEXT);
    hasher.update(&id.segment);
    hasher.update(&id.stripe.to_be_bytes());
    hasher.update(&id.row.to_be_bytes());
    hasher.update(&[id.chunk]);
    hasher.update(&payload_len.to_be_bytes());
    hasher.update(&crc.to_be_bytes());
    Digest(*hasher.finalize().as_bytes())
}

/// Returns a row's contribution to the digest of its blob. `row` is the row's index within the blob.
pub fn row_digest(row: u64, user_bytes: &[u8]) -> Digest {
    HashedRow::new(user_bytes).finish(row)
}

/// The hashed bytes of a row. Computing the row's digest at any index is then cheap.
#[derive(Clone, Debug)]
pub struct HashedRow(blake3::Hasher);

impl HashedRow {
    /// Hashes the bytes of a row.
    pub fn new(user_bytes: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key(ROW_CONTEXT);
        hasher.update(user_bytes);
        Self(hasher)
    }

    /// Returns [`row_digest`] of the bytes at index `row`.
    pub fn digest_at(&self, row: u64) -> Digest {
        self.clone().finish(row)
    }

    /// Returns the sum of the digests of the same bytes at each of `rows`.
    pub fn digest_over(&self, rows: Range<u64>) -> Digest {
        let mut sum = Digest::ZERO;
        rows.for_each(|row| sum.add(&self.digest_at(row)));
        sum
    }

    fn finish(mut self, row: u64) -> Digest {
        // Hash the row index last: as a prefix it would misalign the data with BLAKE3's blocks.
        self.0.update(&row.to_be_bytes());
        Digest(*self.0.finalize().as_bytes())
    }
}
