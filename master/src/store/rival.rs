//! The masters that continue another history of the metadata than this one.

use super::Member;

/// A running master with committed changes that this master lacks, and that no administrator has given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rival {
    pub(crate) member: Member,
    pub(crate) applied_index: u64,
    /// This master's cluster epoch at the comparison. The acceptance that raises it gives the rival up.
    pub(crate) cluster_epoch: u64,
    /// Whether the rival has left this history after its latest membership. Otherwise the rival may be a copy of a
    /// former group, which is about to stop.
    pub(crate) is_of_this_group: bool,
}
