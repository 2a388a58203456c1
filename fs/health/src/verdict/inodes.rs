//! Disks that accept no new data because their file systems have too few free inodes.

use cairn_proto::wire::{GetStatusResponse, NodeState};
use cairn_report::escape;

use super::checks::problem_with_names;
use super::problem::{Problem, ProblemKind};
use crate::disk::with_disk;

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let mut names = Vec::new();
    for node in status.nodes.iter().filter(|node| node.state() != NodeState::Dead) {
        names.extend(node.devices.iter().filter(|device| device.lacks_inodes).map(|device| match node.disk {
            Some(_) => with_disk(&node.name, node),
            None => format!("{} of {}", device.name, node.name),
        }));
    }
    for master in &status.masters {
        let room = master.room.as_ref().filter(|room| room.lacks_inodes);
        names.extend(room.map(|room| format!("master {} ({})", master.name, escape(&room.dir, &[]))));
    }
    Vec::from_iter(problem_with_names(
        ProblemKind::InodesLow,
        names.iter().map(String::as_str),
        "disks that accept no new data because they have too few free inodes",
        "du --inodes -x on their mount points shows the directories with the most files; delete the files of other \
         programs, or enlarge or replace the file systems",
    ))
}
