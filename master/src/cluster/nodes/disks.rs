//! The disks on which servers run their nodes. They are replicated, so that the status still names a disk that is dead.

use bytes::Bytes;
use cairn_proto::records::Node;
use cairn_proto::wire::{DiskInfo, ListedDisk, NodeState};

use super::manager::Nodes;
use crate::state::failure::{Failure, StateError};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

#[derive(Clone, PartialEq, prost::Message)]
struct DiskRecord {
    /// The node's boot id at the report. A later process may run elsewhere, under a server that does not report.
    #[prost(bytes = "bytes", tag = "1")]
    boot: Bytes,
    #[prost(message, optional, tag = "2")]
    disk: Option<DiskInfo>,
}

impl DiskRecord {
    fn read(state: State<'_>, node: &Node) -> Result<Self, StateError> {
        Ok(state.message::<Self>(&keys::node_disk(node.id))?.map_or_default(|found| found.record))
    }
}

impl Nodes {
    /// Adds the recorded disks to the table after an election.
    pub(crate) fn load_disks(&self) -> Result<(), Failure> {
        let view = self.ledger.view()?;
        for node in self.pick_registered::<_, Vec<Node>>(|member| member.node.clone()) {
            let record = DiskRecord::read(State(view.as_ref()), &node)?;
            if record.boot == node.boot.to_wire() {
                self.table.update(node.id, |member| member.disk = record.disk);
            }
        }
        Ok(())
    }

    /// Records the disks that the server of `host` has `listed`. Writes only what has changed.
    pub(crate) async fn record_disks(&self, host: &str, listed: &[ListedDisk]) -> Result<(), Failure> {
        let _guard = self.record_lock.lock().await;
        let nodes: Vec<Node> = self.table.filter_map(|member| {
            let is_on_host = member.node.address.rsplit_once(':').is_some_and(|(own, _)| own == host);
            (is_on_host && member.node.intended_state != NodeState::Removed).then(|| member.node.clone())
        });
        let plan = |session: &mut StoreSession| {
            let mut disks = Vec::new();
            for node in &nodes {
                let stored = DiskRecord::read(State(session), node)?;
                let disk = disk_of(node, stored.disk.as_ref(), listed);
                let record = DiskRecord { boot: node.boot.to_wire(), disk };
                if record.disk.is_some() && record != stored {
                    session.put(keys::node_disk(node.id), encode(&record));
                }
                disks.push(record.disk);
            }
            Ok(disks)
        };
        let disks = self.ledger.transact(plan).await?.result;
        for (node, disk) in nodes.iter().zip(disks) {
            self.table.update(node.id, |member| member.disk = disk);
        }
        Ok(())
    }
}

/// Returns the disk of `node`. A disk that the server has not found keeps its `former` serial number. It loses its
/// device and machine, and its path unless it is still expected there, because they may now lead to a good disk.
fn disk_of(node: &Node, former: Option<&DiskInfo>, listed: &[ListedDisk]) -> Option<DiskInfo> {
    let id = node.id.to_wire();
    if let Some(found) = listed.iter().find(|listed| listed.node == id) {
        return found.disk.clone();
    }
    let expected = listed.iter().find(|listed| listed.node.is_empty() && listed.node_name == node.name);
    let expected = expected.and_then(|listed| listed.disk.as_ref());
    let path = expected.map_or_default(|disk| disk.path.clone());
    let (device, machine, storage) = Default::default();
    Some(DiskInfo { path, device, machine, storage, ..former.or(expected)?.clone() })
}
