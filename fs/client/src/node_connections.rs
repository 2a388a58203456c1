//! Connections to storage nodes, tracking of recent node failures, and chunk read streams.

mod chunk_stream;
mod estimates;
mod failed_nodes;
mod master_contact;
mod node_pool;
mod target;

pub(crate) use chunk_stream::{
    ChunkFailure, ChunkStream, ExpectedCell, NextCell, ReceivedCell, cell_id, chunk_request,
};
pub(crate) use estimates::{LatencyEstimate, NodeSpace};
pub(crate) use failed_nodes::FailedNodes;
pub(crate) use master_contact::MasterContact;
pub(crate) use node_pool::{NodeConnections, NodePool};
pub(crate) use target::{PlannedTarget, TargetFailure, WriteTarget, with_transfer_plan};
