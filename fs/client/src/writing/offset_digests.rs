use cairn_codec::{Digest, HashedRow};

/// The digests that a part would have at several offsets in a larger blob. A row's digest depends on its position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetDigests(pub Vec<(u64, Digest)>);

impl OffsetDigests {
    /// Returns the digests of an empty part at `offsets`.
    pub fn new(offsets: impl IntoIterator<Item = u64>) -> Self {
        Self(offsets.into_iter().map(|offset| (offset, Digest::ZERO)).collect())
    }

    /// Adds the part's row with the number `index`.
    pub fn add_row(&mut self, row: &HashedRow, index: u64, row_size: u64) {
        for (offset, digest) in &mut self.0 {
            digest.add(&row.digest_at(*offset / row_size + index));
        }
    }

    /// Returns the digest at `offset`, if it was computed.
    pub fn at(&self, offset: u64) -> Option<Digest> {
        self.0.iter().find(|(known, _)| *known == offset).map(|(_, digest)| *digest)
    }
}
