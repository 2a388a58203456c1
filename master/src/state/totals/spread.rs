//! Classifies segments by the number of failure domains that they can lose.

use cairn_proto::records::{Pool, Segment};

use crate::state::host::Locality;

/// A layout and its tolerance on a set of nodes. It depends only on the pool and labels of these nodes, so it stays the
/// same when other nodes join, fail or leave. A cluster has few distinct spreads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Spread {
    pub pool: Pool,
    pub chunks: u8,
    pub code: u8,
    /// The number of whole domains that can be lost, for each level of the labels, widest first.
    tolerances: Vec<u8>,
}

impl Spread {
    /// Returns the spread of a segment whose non-empty chunks are on nodes with the labels `holders`.
    pub(super) fn of(segment: &Segment, pool: Pool, mut holders: Vec<&Locality>) -> Self {
        let byte = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
        let (code, depth) = (segment.layout.code as usize, holders.iter().map(|labels| labels.len()).max());
        holders.sort_unstable();
        let tolerance = |length: usize| {
            let domains = holders.chunk_by(|one, other| one.iter().take(length).eq(other.iter().take(length)));
            byte(Self::tolerated_domains(domains.map(<[_]>::len).collect(), code))
        };
        let tolerances = (1..=depth.unwrap_or(0)).map(tolerance).collect();
        Self { pool, chunks: byte(segment.chunks.len()), code: byte(code), tolerances }
    }

    /// Returns how many domains a segment with `code` code chunks can lose, given its number of chunks in each.
    pub(crate) fn tolerated_domains(mut shares: Vec<usize>, code: usize) -> usize {
        shares.sort_unstable();
        let spare = shares.into_iter().rev().scan(code, |spare, share| {
            *spare = spare.checked_sub(share)?;
            Some(())
        });
        spare.count()
    }

    /// Returns the number of domains that can be lost at `level`. Levels below the labels divide no domain.
    pub(crate) fn tolerance(&self, level: usize) -> usize {
        self.tolerances.get(level).or(self.tolerances.last()).copied().map_or(0, usize::from)
    }

    /// The last byte is no tolerance, so no encoding is a prefix of another. A named pool comes first, between zeros.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let pool = if self.pool.is_default() { String::new() } else { format!("\0{}\0", self.pool) };
        [pool.as_bytes(), &[self.chunks, self.code], self.tolerances.as_slice(), &[u8::MAX]].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (pool, rest) = match bytes {
            [0, named @ ..] => {
                let (name, rest) = named.split_at(named.iter().position(|byte| *byte == 0)?);
                (std::str::from_utf8(name).ok()?.parse().ok()?, &rest[1..])
            }
            _ => (Pool::DEFAULT, bytes),
        };
        let [chunks, code, tolerances @ .., u8::MAX] = rest else { return None };
        Some(Self { pool, chunks: *chunks, code: *code, tolerances: tolerances.to_vec() })
    }
}
