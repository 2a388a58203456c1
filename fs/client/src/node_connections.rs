//! Connections to storage nodes, tracking of recent node failures, and chunk read streams.

mod chunk_stream;
mod failed_nodes;
mod latency_estimate;
mod master_contact;
mod node_pool;
mod node_space;
mod recent_failures;
mod target;

pub(crate) use chunk_stream::{ChunkFailure, ChunkStream, ExpectedCell, NextCell, ReceivedCell};
pub(crate) use failed_nodes::FailedNodes;
pub(crate) use latency_estimate::LatencyEstimate;
pub(crate) use master_contact::MasterContact;
pub(crate) use node_pool::{NodeConnections, NodePool};
pub(crate) use node_space::NodeSpace;
pub(crate) use target::{PlannedTarget, TargetFailure, WriteTarget, with_transfer_plan};
