//! The planner of an elected master, with simulated nodes and servers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::wire::{
    DiskInfo, GetStatusResponse, HostFault, Label, ListedDisk, MasterStep, MasterStepKind, NodeInfo, ReportHostRequest,
};
use tokio::time::advance;

use super::layout_job::SETTLE_TIME;
use super::planner::{FAILURE_GRACE, REGISTRATION_GRACE};
use super::testing::cluster;
use super::{ChunkCounts, LayoutJob};
use crate::cluster::cluster_settings::SettingsManager;
use crate::cluster::nodes::Intent;
use crate::fakes::TestCluster;
use crate::state::job::Job;

const GIB: u64 = 1 << 30;

/// Returns the first byte of the id of the node on disk `number` of `host`, which is a letter.
fn seed(host: &str, number: u8) -> u8 {
    (host.as_bytes()[0] - b'a') * 10 + number
}

/// Registers a node as a server would.
async fn join(world: &TestCluster, host: &str, number: u8) -> NodeInfo {
    let info = NodeInfo {
        name: format!("{host}-disk{number}"),
        locality: vec![Label { key: "host".to_owned(), value: host.to_owned() }],
        ..world.nodes.add_at(seed(host, number), &format!("{host}:701{number}"))
    };
    world.leader.nodes.join(None, info.clone()).await.unwrap();
    world.poll_nodes().await;
    info
}

/// Returns the report of a server that has chosen the layout 4+2, and has a drive for each of its `disks`.
fn report(host: &str, hosts: &str, disks: u8) -> ReportHostRequest {
    let listed = |number: u8| ListedDisk {
        node_name: format!("{host}-disk{number}"),
        node: NodeId::from_bytes([seed(host, number); 16]).to_wire(),
        disk: Some(DiskInfo {
            number: number.into(),
            drive: number.into(),
            is_drive_known: true,
            sharers: 1,
            path: format!("/mnt/{number}"),
            device: format!("/dev/sd{number}"),
            serial: format!("S{number}"),
            ..DiskInfo::default()
        }),
    };
    ReportHostRequest {
        host: host.to_owned(),
        hosts: hosts.chars().map(String::from).collect(),
        disks: (1..=disks).map(listed).collect(),
        chosen_layout: "4+2".to_owned(),
        ..ReportHostRequest::default()
    }
}

async fn world_with(disks: &[(&str, u8)]) -> TestCluster {
    let world = TestCluster::new(0).await;
    for (host, count) in disks {
        for number in 1..=*count {
            join(&world, host, number).await;
        }
    }
    world
}

/// Changes the layout as `cairn server retire` would.
async fn set_layout(world: &TestCluster, layout: &str) {
    let change = layout.parse::<ChunkCounts>().unwrap().automatic_setting();
    SettingsManager::new(world.leader.context.clone()).apply(&change).await.unwrap();
}

fn layout_job(world: &TestCluster) -> LayoutJob {
    LayoutJob::new(world.leader.context.clone(), Arc::clone(&world.leader.planner))
}

/// Runs the job after these `reports`, and returns the default layout.
async fn layout_after(world: &TestCluster, job: &mut LayoutJob, reports: &[ReportHostRequest]) -> String {
    world.poll_nodes().await;
    for report in reports {
        world.leader.planner.report(report.clone()).await.unwrap();
    }
    // The first round may only record that the layout is automatic.
    for _ in 0..2 {
        job.work().await.unwrap();
    }
    ChunkCounts::from(world.leader.status().await.unwrap().default_layout.unwrap()).to_string()
}

fn planned(world: &TestCluster, disks: &str) -> GetStatusResponse {
    let mut status = cluster(disks);
    world.leader.planner.add_to(&mut status);
    status
}

fn step(world: &TestCluster, disks: &str) -> Option<(MasterStepKind, bool)> {
    planned(world, disks).plan.unwrap().step.map(|step: MasterStep| (step.kind(), step.is_due))
}

fn location(world: &TestCluster, node: usize) -> Option<[String; 3]> {
    world.leader.nodes.infos().swap_remove(node).disk.map(|disk| [disk.path, disk.device, disk.serial])
}

#[tokio::test(start_paused = true)]
async fn new_master_waits_for_all_listed_disks_but_not_for_long() {
    let world = TestCluster::new(0).await;
    world.leader.planner.report(report("a", "ab", 3)).await.unwrap();
    assert_eq!(step(&world, "a1* a2 a3"), Some((MasterStepKind::Add, false)));
    advance(REGISTRATION_GRACE).await;
    assert_eq!(step(&world, "a1* a2 a3"), Some((MasterStepKind::Add, true)));
    assert_eq!(step(&world, "a1* a2 a3 b1"), Some((MasterStepKind::Add, false)));
    world.leader.planner.report(report("b", "ab", 1)).await.unwrap();
    assert_eq!(step(&world, "a1* a2 a3 b1"), Some((MasterStepKind::Add, true)));
}

#[tokio::test(start_paused = true)]
async fn failed_master_is_removed_only_after_an_uninterrupted_wait() {
    const FAILED: &str = "a1*! a2* a3* a4";
    let world = TestCluster::new(0).await;
    assert_eq!(step(&world, FAILED), Some((MasterStepKind::RemoveFailed, false)));
    advance(FAILURE_GRACE).await;
    assert_eq!(step(&world, FAILED), Some((MasterStepKind::RemoveFailed, true)));
    assert_eq!(step(&world, "a1* a2* a3* a4"), None);
    assert_eq!(step(&world, FAILED), Some((MasterStepKind::RemoveFailed, false)));
}

#[tokio::test(start_paused = true)]
async fn layout_follows_the_disks_once_all_servers_report() {
    let world = world_with(&[("a", 2), ("b", 2), ("c", 2)]).await;
    let (mut job, mut reports) = (layout_job(&world), ["a", "b", "c"].map(|host| report(host, "abc", 2)));
    assert_eq!(layout_after(&world, &mut job, &reports[..2]).await, "4+2", "the server of c may plan for itself");
    reports[2] = report("c", "abc", 3);
    assert_eq!(layout_after(&world, &mut job, &reports).await, "4+2", "a disk has yet to register");
    join(&world, "c", 3).await;
    assert_eq!(layout_after(&world, &mut job, &reports).await, "3+2");
    set_layout(&world, "2+2").await;
    assert_eq!(layout_after(&world, &mut job, &reports).await, "2+2", "a retirement keeps its layout");
}

#[tokio::test(start_paused = true)]
async fn layout_stays_narrow_between_the_drains_of_a_retirement() {
    let world = world_with(&[("a", 1), ("b", 1), ("c", 1), ("d", 1)]).await;
    let drained = NodeId::from_wire(&join(&world, "a", 2).await.id).unwrap();
    let reports = [("a", 2), ("b", 1), ("c", 1), ("d", 1)].map(|(host, disks)| report(host, "abcd", disks));
    let mut job = layout_job(&world);
    layout_after(&world, &mut job, &reports).await;
    set_layout(&world, "1+2").await;
    world.leader.nodes.set_intent(drained, Intent::Draining { bytes: 0 }).await.unwrap();
    assert_eq!(layout_after(&world, &mut job, &reports).await, "1+2");
    world.leader.nodes.set_intent(drained, Intent::Active).await.unwrap();
    assert_eq!(layout_after(&world, &mut job, &reports).await, "2+2");
}

#[tokio::test(start_paused = true)]
async fn retired_host_that_is_still_listed_only_delays_a_wider_layout() {
    let world = world_with(&[("b", 1), ("c", 1), ("d", 1), ("e", 1)]).await;
    let (mut job, reports) = (layout_job(&world), ["b", "c", "d", "e"].map(|host| report(host, "abcde", 1)));
    set_layout(&world, "1+2").await;
    assert_eq!(layout_after(&world, &mut job, &reports).await, "1+2");
    advance(SETTLE_TIME).await;
    assert_eq!(layout_after(&world, &mut job, &reports).await, "2+2");
}

#[tokio::test(start_paused = true)]
async fn missing_disk_delays_a_needed_layout_and_a_fixed_layout_stays() {
    for (has_fixed_layout, expected) in [(false, "1+2"), (true, "4+2")] {
        let world = world_with(&[("a", 4), ("b", 1), ("c", 1)]).await;
        let first = ReportHostRequest { has_fixed_layout, ..report("a", "abc", 4) };
        let (mut job, reports) = (layout_job(&world), [first, report("b", "abc", 1), report("c", "abc", 2)]);
        assert_eq!(layout_after(&world, &mut job, &reports).await, "4+2");
        advance(SETTLE_TIME).await;
        assert_eq!(layout_after(&world, &mut job, &reports).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_disk_keeps_its_serial_number_but_never_points_at_another_disk() {
    let world = world_with(&[("a", 2)]).await;
    world.leader.planner.report(report("a", "a", 2)).await.unwrap();
    let world = world.elect_again().await;
    assert_eq!(location(&world, 0).unwrap(), ["/mnt/1", "/dev/sd1", "S1"]);

    // The mount points are swapped, and disk 1 is missing.
    let mut swapped = report("a", "a", 2);
    let missing = DiskInfo { number: 1, drive: 1, path: "/mnt/2".to_owned(), ..DiskInfo::default() };
    (swapped.disks[0].node, swapped.disks[0].disk) = (Bytes::new(), Some(missing));
    "/mnt/1".clone_into(&mut swapped.disks[1].disk.as_mut().unwrap().path);
    world.leader.planner.report(swapped.clone()).await.unwrap();
    assert_eq!(location(&world, 0).unwrap(), ["/mnt/2", "", "S1"]);
    assert_eq!(location(&world, 1).unwrap(), ["/mnt/1", "/dev/sd2", "S2"]);

    // A new disk takes its place.
    swapped.disks[0].node = NodeId::generate().to_wire();
    world.leader.planner.report(swapped).await.unwrap();
    assert_eq!(location(&world, 0).unwrap(), ["", "", "S1"]);
}

#[tokio::test(start_paused = true)]
async fn disk_of_an_earlier_process_is_not_shown() {
    let world = TestCluster::new(0).await;
    let node = join(&world, "a", 1).await;
    world.leader.planner.report(report("a", "a", 1)).await.unwrap();
    world.leader.nodes.join(None, NodeInfo { boot: BootId::generate().to_wire(), ..node }).await.unwrap();
    assert_eq!(location(&world, 0), None);
    assert_eq!(location(&world.elect_again_without_polling(), 0), None);
}

#[tokio::test(start_paused = true)]
async fn space_of_a_shared_file_system_counts_once() {
    let world = world_with(&[("a", 4)]).await;
    set_layout(&world, "2+2").await;
    let mut shared = report("a", "a", 4);
    shared.disks.iter_mut().for_each(|listed| listed.disk.as_mut().unwrap().sharers = 4);
    world.leader.planner.report(shared).await.unwrap();
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.total_bytes, status.free_bytes), (GIB / 2, GIB / 2));
}

#[tokio::test(start_paused = true)]
async fn faults_are_listed_until_their_report_expires() {
    let world = TestCluster::new(0).await;
    let faults = vec![HostFault { subject: "/mnt/1".to_owned(), ..HostFault::default() }];
    world.leader.planner.report(report("a", "b", 1)).await.unwrap_err();
    world.leader.planner.report(ReportHostRequest { faults, ..report("a", "a", 1) }).await.unwrap();
    assert_eq!(planned(&world, "a1*").host_faults[0].host, "a");
    advance(Duration::from_mins(1)).await;
    assert_eq!(planned(&world, "a1*").host_faults, []);
}

#[tokio::test(start_paused = true)]
async fn faults_outlast_an_election_until_their_host_reports_or_stays_silent() {
    let hosts = |world: &TestCluster| -> Vec<String> {
        planned(world, "a1*").host_faults.into_iter().map(|fault| fault.host).collect()
    };
    let world = TestCluster::new(0).await;
    for host in ["a", "b"] {
        let faults = vec![HostFault::default()];
        world.leader.planner.report(ReportHostRequest { faults, ..report(host, "ab", 1) }).await.unwrap();
    }
    let world = world.elect_again().await;
    assert_eq!(hosts(&world), ["a", "b"]);
    world.leader.planner.report(report("a", "ab", 1)).await.unwrap();
    assert_eq!(hosts(&world), ["b"]);
    let world = world.elect_again().await;
    assert_eq!(hosts(&world), ["b"]);
    advance(Duration::from_mins(1)).await;
    assert!(hosts(&world).is_empty());
}
