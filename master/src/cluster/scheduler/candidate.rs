use cairn_proto::ids::NodeId;
use cairn_proto::records::Pool;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A writable node that the scheduler may place chunks on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The node's id.
    pub node: NodeId,
    /// The node's pool.
    pub pool: Pool,
    /// Space that is neither used nor reserved.
    pub free_bytes: u64,
    /// The largest free space on a single device. A chunk must fit on one device.
    pub largest_free_bytes: u64,
    /// Total capacity.
    pub limit_bytes: u64,
    /// Locality labels, widest failure domain first.
    pub locality: Vec<(String, String)>,
    /// Whether the node is slow or behind a cut link. It is then chosen only if the spread needs it.
    pub avoided: bool,
}

impl Candidate {
    /// Returns true if a chunk of `bytes` fits on one of the node's devices.
    pub(crate) fn fits_chunk(&self, bytes: u64) -> bool {
        self.largest_free_bytes >= bytes
    }

    /// Returns the labels that identify the node's failure domain at `level`, where 0 is the widest. Nodes that lack a
    /// level's label share one domain.
    pub(crate) fn domain(&self, level: usize) -> &[(String, String)] {
        &self.locality[..self.locality.len().min(level + 1)]
    }

    /// Subtracts a planned chunk from the free space.
    pub(crate) fn fill(&mut self, bytes: u64) {
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
        self.largest_free_bytes = self.largest_free_bytes.min(self.free_bytes);
    }
}

/// The policy for choosing among nodes that give an equal spread over failure domains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Score {
    /// Prefers the fullest node with enough free space, which leaves other nodes empty.
    BestFit,
    /// Prefers the emptiest node. This balances quickly, but sends every write to a newly added node.
    WorstFit,
    /// Prefers emptier nodes in steps of one eighth of their capacity, and picks randomly within a step. This balances
    /// gradually.
    #[default]
    Hybrid,
}

/// Number of fill levels that [`Score::Hybrid`] distinguishes.
const HYBRID_STEPS: u128 = 8;
/// Number of fill levels that the other policies distinguish.
const FINE_STEPS: u128 = 1 << 20;

impl Score {
    /// Returns a candidate's rank. Lower ranks are preferred.
    pub(super) fn rank(self, candidate: &Candidate) -> u64 {
        let free = |steps: u128| {
            let part = u128::from(candidate.free_bytes) * steps / u128::from(candidate.limit_bytes.max(1));
            u64::try_from(part.min(steps)).expect("at most 2^20 steps")
        };
        match self {
            Self::BestFit => free(FINE_STEPS),
            Self::WorstFit => u64::MAX - free(FINE_STEPS),
            Self::Hybrid => u64::MAX - free(HYBRID_STEPS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Score};
    use cairn_proto::ids::NodeId;
    use cairn_proto::records::Pool;

    fn with_free(free_bytes: u64) -> Candidate {
        let (node, largest_free_bytes) = (NodeId::generate(), free_bytes);
        Candidate {
            node,
            pool: Pool::DEFAULT,
            free_bytes,
            largest_free_bytes,
            limit_bytes: 1000,
            locality: Vec::new(),
            avoided: false,
        }
    }

    #[test]
    fn scores_rank_nodes_by_free_space() {
        let (full, empty) = (with_free(100), with_free(900));
        assert!(Score::BestFit.rank(&full) < Score::BestFit.rank(&empty));
        assert!(Score::WorstFit.rank(&empty) < Score::WorstFit.rank(&full));
        assert!(Score::Hybrid.rank(&empty) < Score::Hybrid.rank(&full));
    }

    #[test]
    fn chunk_must_fit_on_one_device() {
        let mut candidate = Candidate { largest_free_bytes: 60, ..with_free(100) };
        assert!(candidate.fits_chunk(60) && !candidate.fits_chunk(61));
        candidate.fill(50);
        assert!(candidate.fits_chunk(50) && !candidate.fits_chunk(51));
    }

    #[test]
    fn hybrid_ranks_nearly_equal_nodes_the_same() {
        assert_eq!(Score::Hybrid.rank(&with_free(880)), Score::Hybrid.rank(&with_free(990)));
        assert_ne!(Score::WorstFit.rank(&with_free(880)), Score::WorstFit.rank(&with_free(990)));
    }
}
