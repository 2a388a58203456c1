//! Builds the status of a cluster for unit tests.

use cairn_proto::wire::{GetStatusResponse, Label, MasterState, MasterStatus, NodeInfo, NodeState};

use super::server_disks::{DRIVE_LABEL, ServerDisk, master_name};

/// Builds a status with one disk for each word, such as `a1`. Marks follow: `*` has a master, `!` is dead, `-` drains,
/// `~` is in maintenance, and `=` is on the drive of disk 1.
pub(super) fn cluster(words: &str) -> GetStatusResponse {
    let mut status = GetStatusResponse::default();
    for word in words.split_whitespace() {
        let (host, number) = (&word[..1], &word[1..2]);
        let label = |key: &str, value: &str| Label { key: key.to_owned(), value: value.to_owned() };
        let mut marks = [('-', NodeState::Draining), ('~', NodeState::Maintenance)].into_iter();
        let intended = marks.find(|(mark, _)| word.contains(*mark)).map_or(NodeState::Active, |(_, state)| state);
        let (name, drive) = (format!("{host}-disk{number}"), word.contains('=').then(|| label(DRIVE_LABEL, "disk1")));
        status.nodes.push(NodeInfo {
            name: name.clone(),
            address: format!("{host}:701{number}"),
            locality: [label("host", host)].into_iter().chain(drive).collect(),
            state: if word.contains('!') { NodeState::Dead } else { intended }.into(),
            intended_state: intended.into(),
            ..NodeInfo::default()
        });
        if word.contains('*') {
            add(&mut status, &name);
        }
    }
    status
}

/// Adds a master on the disk of `node`.
pub(super) fn add(status: &mut GetStatusResponse, node: &str) {
    let disk =
        ServerDisk::all(status).into_iter().find(|disk| disk.node.name == node).expect("the node is a server's disk");
    let master = MasterStatus {
        id: status.masters.last().map_or(1, |master| master.id + 1),
        name: master_name(disk.host, disk.number, node).to_owned(),
        address: format!("{}:700{}", disk.host, disk.number),
        state: if disk.node.state() == NodeState::Dead { MasterState::Unreachable } else { MasterState::Active }.into(),
        voter: true,
        ..MasterStatus::default()
    };
    status.masters.push(master);
}
