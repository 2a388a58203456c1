use std::collections::BTreeSet;

use cairn_proto::wire::{DiskInfo, GetStatusResponse};

use super::{Step, next_step};
use crate::cluster::plan::server_disks::ServerDisk;
use crate::cluster::plan::testing::{add, cluster};

/// Applies all steps, and returns them as `+a2` or `-a1`.
fn settle(status: &mut GetStatusResponse) -> String {
    let mut steps = Vec::new();
    while let Some(step) = next_step(status) {
        assert!(steps.len() < 20, "the plan does not end: {steps:?}");
        steps.push(match step {
            Step::Add(node) => {
                add(status, &node);
                format!("+{}", node.replace("-disk", ""))
            }
            Step::Remove(id) | Step::RemoveFailed(id) => {
                let index = status.masters.iter().position(|master| master.id == id).unwrap();
                format!("-{}", status.masters.remove(index).address.replace(":700", ""))
            }
        });
    }
    steps.join(" ")
}

#[test]
fn masters_follow_the_disks() {
    for (case, disks, steps) in [
        ("two disks", "a1* b1", ""),
        ("two working disks", "a1* a2 a3!", ""),
        ("one host", "a1* a2 a3 a4", "+a2 +a3"),
        ("two hosts", "a1 a2 b1* b2", "+a1 +b2"),
        ("shared drive", "a1* a2= a3 a4", "+a3 +a4"),
        ("new drive", "a1* a2*= a3* a4", "+a4 -a2"),
        ("growth", "a1* a2* a3* b1 b2 c1", "+b1 -a3 +c1 -a2"),
        ("fourth host", "a1 b1* c1* d1*", ""),
        ("dead disk", "a1*! a2* a3* a4", "-a1 +a4"),
        ("dead disk without a spare", "a1*! a2* a3*", ""),
        ("dead host", "a1*! a2! b1* b2 c1*", ""),
        ("dead host with a spare", "a1*! b1* c1* d1", "-a1 +d1"),
        ("planned stop", "a1*!~ b1* c1* d1", ""),
        ("retired host", "a1*- a2- b1* b2 c1*", "+b2 -a1"),
        ("retired dead host", "a1*!- b1* b2 c1*", "-a1 +b2"),
        ("two retired disks", "a1*- a2*- a3* a4 a5", "+a4 -a1 +a5 -a2"),
        ("three retired disks", "a1*- a2*- a3*- a4 a5 a6", "+a4 -a1 +a5 -a2 +a6 -a3"),
        ("retired only master", "a1*- b1", "+b1 -a1"),
        ("retirement during an outage", "a1*- b1*!~ c1* d1", ""),
    ] {
        assert_eq!(settle(&mut cluster(disks)), steps, "{case}");
    }
}

#[test]
fn masters_move_to_the_disks_that_are_meant_for_them() {
    // `h` marks a disk that is not.
    for (disks, steps) in [
        ("a1*h a2h a3 a4 a5", "+a3 +a4 +a5 -a1"),
        ("a1* a2 b1*h b2 c1*h c2h", "+b2 -b1"),
        ("a1* a2 a3 b1*h c1*h", ""),
        ("a1*h a2", ""),
    ] {
        let mut status = cluster(disks);
        for (node, word) in status.nodes.iter_mut().zip(disks.split(' ')) {
            let number = word[1..2].parse().unwrap();
            let avoids_master = word.ends_with('h');
            node.disk = Some(DiskInfo { number, drive: number, avoids_master, ..DiskInfo::default() });
        }
        assert_eq!(settle(&mut status), steps, "{disks}");
    }
}

#[test]
fn masters_spread_over_sites_and_then_over_racks() {
    for (disks, sites, steps) in [
        ("a1* b1* c1* d1", "dc=x dc=x dc=x dc=y", "+d1 -c1"),
        ("a1* b1* c1* d1 e1", "dc=x dc=x dc=x dc=y dc=z", "+d1 -c1 +e1 -b1"),
        ("a1* b1* c1* d1", "dc=x dc=y dc=y dc=x", ""),
        ("a1* a2 b1 c1", "dc=x dc=x dc=y dc=y", "+b1 +c1"),
        ("a1* b1* c1* d1", "dc=x,rack=1 dc=x,rack=1 dc=y,rack=1 dc=x,rack=2", "+d1 -b1"),
        ("a1* b1* c1*! d1", "dc=x dc=y dc=z dc=x", "-c1 +d1"),
    ] {
        let mut status = cluster(disks);
        for (node, site) in status.nodes.iter_mut().zip(sites.split(' ')) {
            node.locality.splice(..0, cairn_proto::values::labels(site).unwrap());
        }
        assert_eq!(settle(&mut status), steps, "{disks} at {sites}");
    }
}

#[test]
fn predecessor_stays_until_its_successor_votes() {
    let mut status = cluster("a1*- b1* c1* d1*");
    status.masters[3].voter = false;
    assert_eq!(next_step(&status), None);
}

#[test]
fn master_of_a_removed_node_moves() {
    let mut status = cluster("a1* a2* a3* a4");
    status.nodes.remove(1);
    assert_eq!(settle(&mut status), "+a4 -a2");
}

#[test]
fn separately_run_masters_stay() {
    let mut status = cluster("a1* a2 b1* c1* d1* e1*!");
    status.masters[3..].iter_mut().for_each(|master| master.name.insert_str(0, "master-"));
    assert_eq!(next_step(&status), None);
}

proptest::proptest! {
    #[test]
    fn plan_ends_with_the_widest_spread(marks in proptest::collection::vec("\\*?=?-?", 1..10)) {
        let names = "a1* a2 a3 b1 b2 a4 c1 c2 d1".split(' ');
        let words: Vec<String> = names.zip(marks).map(|(name, marks)| format!("{name}{marks}")).collect();
        let mut status = cluster(&words.join(" "));
        settle(&mut status);
        let mut disks = ServerDisk::all(&status);
        disks.retain(|disk| !disk.is_leaving());
        let hosts = |disks: &[ServerDisk<'_>]| disks.iter().map(|disk| disk.host).collect::<BTreeSet<_>>().len();
        let (disk_count, host_count) = (disks.len(), hosts(&disks));
        disks.retain(|disk| status.masters.iter().any(|master| disk.holds(master)));
        assert!(!status.masters.is_empty());
        assert!(disk_count == 0 || disks.len() == status.masters.len());
        assert!(disk_count < 3 || (disks.len(), hosts(&disks)) == (3, host_count.min(3)));
    }
}
