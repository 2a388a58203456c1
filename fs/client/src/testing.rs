//! In-process fake cluster with fault injection, reached over in-memory connections.

mod fake_cluster;
mod fake_master;
mod fake_node;
mod pipes;

pub(crate) use fake_cluster::{FakeCluster, bytes, find, holes, key, options_for, put, put_with_losses, read_all};
pub(crate) use fake_master::{FakeMaster, MasterFault, StreamEnd, WatchScript};
pub(crate) use fake_node::{FakeNode, NodeFault};
pub(crate) use pipes::listen;
