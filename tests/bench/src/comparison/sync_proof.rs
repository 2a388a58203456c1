//! Evidence from `strace` that a system syncs data before `fsync` returns.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::system::System;

/// The syncs observed between a writer's `open` and the return of its `fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SyncProof {
    /// The traced system.
    pub system: System,
    /// Size of the written file.
    pub bytes: u64,
    /// Number of masters that synced, and total number of masters.
    pub masters: (usize, usize),
    /// Number of nodes that synced, and total number of nodes.
    pub nodes: (usize, usize),
    /// Whether the writer's `fsync` succeeded.
    pub writer: bool,
}

impl SyncProof {
    /// Creates a proof from the names of all daemons and the names of the daemons that synced.
    pub(super) fn new(
        system: System,
        bytes: u64,
        all: &BTreeSet<String>,
        synced: &BTreeSet<String>,
        writer: bool,
    ) -> Self {
        let count = |names: &BTreeSet<String>, kind: &str| names.iter().filter(|name| name.starts_with(kind)).count();
        let of_kind = |kind| (count(synced, kind), count(all, kind));
        Self { system, bytes, masters: of_kind("master-"), nodes: of_kind("node-"), writer }
    }

    /// Returns true if `fsync` succeeded, and a majority of masters and all required nodes synced.
    pub fn holds(&self) -> bool {
        let majority = self.masters.1 == 0 || self.masters.0 > self.masters.1 / 2;
        self.writer && majority && self.nodes.0 >= self.system.required_synced_nodes(self.bytes)
    }
}

impl fmt::Display for SyncProof {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (masters, all_masters) = self.masters;
        let (nodes, all_nodes) = self.nodes;
        if all_masters > 0 {
            write!(formatter, "masters {masters} of {all_masters}, ")?;
        }
        if all_nodes > 0 {
            write!(formatter, "nodes {nodes} of {all_nodes} ")?;
        } else {
            write!(formatter, "local `fsync` ")?;
        }
        formatter.write_str(if self.holds() { "(shown)" } else { "(NOT SHOWN)" })
    }
}

/// The sync proofs of all systems.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(transparent)]
pub struct SyncProofs(Vec<SyncProof>);

impl SyncProofs {
    pub(super) fn add(&mut self, proof: SyncProof) {
        self.0.push(proof);
    }

    pub(super) fn of(&self, system: System) -> impl Iterator<Item = &SyncProof> {
        self.0.iter().filter(move |proof| proof.system == system)
    }

    /// Returns true if `system` was shown to sync files of this size class. Small and large files use different write
    /// paths.
    pub(super) fn holds_for(&self, system: System, bytes: u64) -> bool {
        let same_way = |proof: &&SyncProof| (proof.bytes <= SMALL_BYTES) == (bytes <= SMALL_BYTES);
        self.of(system).filter(same_way).any(SyncProof::holds)
    }
}

/// Size of the small files, both in traces and in benchmark rows.
pub(super) const SMALL_BYTES: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::{SyncProof, SyncProofs};
    use crate::comparison::system::System;
    use std::collections::BTreeSet;

    fn names(masters: usize, nodes: usize) -> BTreeSet<String> {
        let masters = (1..=masters).map(|number| format!("master-{number}"));
        masters.chain((1..=nodes).map(|number| format!("node-{number}"))).chain(["mount".to_owned()]).collect()
    }

    fn cairn(bytes: u64, masters: usize, nodes: usize, writer: bool) -> SyncProof {
        SyncProof::new(System::Cairn, bytes, &names(3, 6), &names(masters, nodes), writer)
    }

    #[test]
    fn sync_proof_needs_a_master_majority_and_every_required_node() {
        assert!(cairn(8 << 20, 2, 5, true).holds());
        assert!(!cairn(8 << 20, 1, 6, true).holds());
        assert!(!cairn(8 << 20, 3, 4, true).holds());
        assert!(!cairn(8 << 20, 3, 6, false).holds());
        assert!(cairn(4096, 2, 0, true).holds(), "small files are stored inline by the masters");
        let bricks = SyncProof::new(System::Gluster, 4096, &names(0, 6), &names(0, 6), true);
        assert!(bricks.holds());
        assert_eq!(bricks.to_string(), "nodes 6 of 6 (shown)");
        assert!(SyncProof::new(System::Disk, 4096, &names(0, 0), &names(0, 0), true).holds());
    }

    #[test]
    fn small_file_proof_does_not_cover_large_files() {
        let mut proofs = SyncProofs::default();
        proofs.add(cairn(4096, 3, 0, true));
        assert!(proofs.holds_for(System::Cairn, 100));
        assert!(!proofs.holds_for(System::Cairn, 1 << 20));
        assert!(!proofs.holds_for(System::Gluster, 100));
    }
}
