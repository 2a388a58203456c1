//! Detection of nodes that are much slower than their peers. The master measures the nodes itself, so no client can
//! cause a node to be marked, and a marked node needs no client traffic to show that it has recovered.

mod monitor;
mod peer_group;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use monitor::SlownessMonitor;
