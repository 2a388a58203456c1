//! The parts of the elected master that most managers and jobs need.

use std::sync::Arc;

use crate::cluster::nodes::Nodes;
use crate::state::cluster_clock::ClusterClock;
use crate::state::ledger::Ledger;
use crate::state::serials::Serials;

/// Shared handles, valid for one election.
#[derive(Clone)]
pub(crate) struct Context {
    pub ledger: Ledger,
    pub clock: Arc<ClusterClock>,
    pub nodes: Arc<Nodes>,
    pub serials: Arc<Serials>,
}
