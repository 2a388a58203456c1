//! In-process fake cluster with fault injection, reached over real connections.

mod fake_cluster;
mod fake_master;
mod fake_node;

pub(crate) use fake_cluster::{FakeCluster, bytes, find, holes, key, put, put_with_losses, read_all};
pub(crate) use fake_master::{FakeMaster, MasterFault, StreamEnd, WatchScript};
pub(crate) use fake_node::{FakeNode, NodeFault};
