//! Test doubles for the master's unit tests.

mod key_client;
mod node_service;
mod nodes;
mod world;

pub(crate) use key_client::{FILE_BYTES, KeyClient};
pub(crate) use node_service::FakeNodeService;
pub(crate) use nodes::FakeNodes;
pub(crate) use world::{TestCluster, inline_commit_request, refusal, settings, written};

use std::sync::Arc;

use crate::state::ledger::Ledger;
use crate::store::{CLUSTER_KEY, Command, Epoch, MemoryStore, RECORD_FORMAT, Store};
use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId};
use cairn_proto::records::Node;
use cairn_proto::wire::NodeState;

/// Returns an in-memory store that has a cluster id and is elected in epoch 1.
pub(crate) async fn elected_store() -> Arc<MemoryStore> {
    let store = Arc::new(MemoryStore::elected());
    let mut command = Command::new();
    command.put(CLUSTER_KEY, [&[RECORD_FORMAT], ClusterId::generate().as_bytes().as_slice()].concat());
    store.commit(Epoch(1), command).await.expect("epoch 1 is current");
    store
}

/// Returns `full` if `CAIRN_FULL=1` is set, and `quick` otherwise.
pub(crate) fn sized<T>(quick: T, full: T) -> T {
    if std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1") { full } else { quick }
}

/// Returns a ledger on an empty in-memory store.
pub(crate) fn ledger() -> Ledger {
    Ledger::new(Arc::new(MemoryStore::elected()), Epoch(1))
}

/// Returns the record of an active node.
pub(crate) fn node_record() -> Node {
    Node {
        id: NodeId::generate(),
        incarnation: IncarnationId::generate(),
        boot: BootId::generate(),
        name: "node-1".to_owned(),
        address: "127.0.0.1:7101".to_owned(),
        locality: Vec::new(),
        devices: Vec::new(),
        state: NodeState::Active,
        intended_state: NodeState::Active,
        maintenance: None,
        drained_from_bytes: 0,
        pool: cairn_proto::records::Pool::DEFAULT,
        next_pool: None,
        configured_pool: None,
    }
}
