mod manual;

use cairn_proto::wire::{
    ClusterPlan, Device, DiskInfo, DiskRoom, DiskTolerance, FileBackupStatus, GetStatusResponse, HostBackups,
    HostFault, Layout, MasterState, MasterStatus, MasterStep, MasterStepKind, NodeInfo, NodeState, OfflineDevice,
    OlderState, RedundancyCount, Tolerance, ToleratedDomain,
};
use cairn_proto::wire::{Fact, LinkFault, LinkResult, UnknownFact};

use super::Requirement::{FullRedundancy, OpenFilesRestored, Writes};
use super::{Health, Level, ProblemKind, Requirement};

const GIB: u64 = 1 << 30;

/// Returns the status of a healthy cluster with three masters, six nodes and layout 4+2.
fn healthy() -> GetStatusResponse {
    let master = |number| MasterStatus {
        name: format!("m{number}"),
        state: MasterState::Active.into(),
        voter: true,
        ..MasterStatus::default()
    };
    let node = |number| NodeInfo {
        name: format!("n{number}"),
        state: NodeState::Active.into(),
        devices: vec![Device { limit_bytes: GIB, ..Device::default() }],
        ..NodeInfo::default()
    };
    GetStatusResponse {
        masters: (1..=3).map(master).collect(),
        nodes: (1..=6).map(node).collect(),
        writable_nodes: 6,
        free_bytes: 4 * GIB,
        total_bytes: 4 * GIB,
        redundancy: vec![RedundancyCount { spare_chunks: 2, blobs: 5 }],
        default_layout: Some(Layout { data: 4, code: 2, cell_size_bytes: 65_536, stripe_size_bytes: 1 << 26 }),
        ..GetStatusResponse::default()
    }
}

fn stop_nodes(status: &mut GetStatusResponse, count: usize, state: NodeState) {
    for node in &mut status.nodes[..count] {
        node.state = state.into();
        status.writable_nodes -= 1;
        status.unwritable_nodes.push(format!("{} (stopped)", node.name));
    }
}

fn set_free_bytes(status: &mut GetStatusResponse, bytes: u64) {
    for node in &mut status.nodes {
        node.devices[0].used_bytes = GIB - bytes;
    }
    status.free_bytes = 4 * bytes;
}

/// A change to the healthy cluster, the problems that it causes, and the weakest requirement that it blocks.
type Case = (fn(&mut GetStatusResponse), &'static [&'static str], Option<Requirement>);

#[track_caller]
fn check(level: Level, cases: &[Case]) {
    for (number, (change, kinds, blocked)) in cases.iter().enumerate() {
        let mut status = healthy();
        change(&mut status);
        let health = Health::of(&status);
        let found: Vec<_> = health.problems.iter().map(|problem| problem.kind.name()).collect();
        let unmet =
            [Writes, OpenFilesRestored, FullRedundancy].into_iter().find(|need| health.blocker(*need).is_some());
        assert_eq!((health.level(), found.as_slice(), unmet), (level, *kinds, *blocked), "case {number}");
        assert!(health.problems.iter().all(|problem| ProblemKind::ALL.contains(&problem.kind)));
    }
}

#[test]
fn healthy_states_report_no_problem() {
    check(
        Level::Healthy,
        &[
            (|_| {}, &[], None),
            (|status| status.expected_masters = 3, &[], None),
            // Files that were written as 4+1.
            (|status| status.redundancy[0].spare_chunks = 1, &[], None),
            (|status| status.unreported_sessions = 1, &[], Some(OpenFilesRestored)),
        ],
    );
}

#[test]
fn degraded_states_accept_writes() {
    const REDUNDANCY: Option<Requirement> = Some(FullRedundancy);
    check(
        Level::Degraded,
        &[
            (|status| stop_nodes(status, 1, NodeState::Dead), &["new_files_degraded", "nodes_down"], REDUNDANCY),
            (|status| stop_nodes(status, 1, NodeState::Suspect), &["new_files_degraded", "nodes_down"], REDUNDANCY),
            (
                |status| stop_nodes(status, 1, NodeState::Maintenance),
                &["new_files_degraded", "nodes_in_maintenance"],
                REDUNDANCY,
            ),
            (|status| status.masters[2].state = MasterState::Unreachable.into(), &["masters_down"], REDUNDANCY),
            (|status| status.masters[2].damaged = true, &["master_damaged"], REDUNDANCY),
            (|status| status.masters[2].lag.get_or_insert_default().entries = 9000, &["master_behind"], REDUNDANCY),
            (|status| status.masters[2].lapsed = true, &["master_outdated"], REDUNDANCY),
            (|status| status.clocks.get_or_insert_default().corrected_ms = -7_200_000, &["clock_stepped"], None),
            (|status| status.masters.truncate(1), &["single_master"], None),
            (|status| status.masters.truncate(2), &["two_masters"], None),
            (|status| status.masters[2].voter = false, &["two_masters", "masters_joining"], REDUNDANCY),
            (|status| status.expected_masters = 5, &["masters_joining"], REDUNDANCY),
            (|status| status.pending_repairs = 1, &["repairs_pending"], REDUNDANCY),
            (|status| status.poorly_spread_segments = 1, &["poor_spread"], REDUNDANCY),
            (|status| status.tolerance.get_or_insert_default().exposed_files = 1, &["files_exposed"], REDUNDANCY),
            (
                |status| status.tolerance.get_or_insert_default().exposes_new_files = true,
                &["files_exposed"],
                REDUNDANCY,
            ),
            (|status| status.tolerance.get_or_insert_default().counting = true, &["redundancy_unknown"], REDUNDANCY),
            (|status| status.counting_repairs = true, &["redundancy_unknown"], REDUNDANCY),
            (|status| status.nodes[0].offline_devices.push(OfflineDevice::default()), &["devices_offline"], REDUNDANCY),
            (
                |status| {
                    status.requires_encryption = true;
                    status.masters[0].set_encryption(cairn_proto::wire::Encryption::None);
                },
                &["unencrypted"],
                None,
            ),
            (|status| status.nodes[0].devices[0].lacks_inodes = true, &["inodes_low"], None),
            (|status| status.nodes[0].devices[0].write_error = "full".to_owned(), &["writes_failing"], None),
            (|status| status.nodes[0].scrub_failing = true, &["scrub_failing"], REDUNDANCY),
            (|status| status.nodes[0].slow = "200 ms".to_owned(), &["slow_nodes"], None),
            (|status| status.sibling_rights.get_or_insert_default().count = 1, &["rights_reach_siblings"], None),
            (|status| status.snapshots.get_or_insert_default().missed.push("full".into()), &["snapshot_missed"], None),
            (|status| status.refuses_clients = true, &["recovery_unfinished"], None),
            (|status| status.host_faults.push(HostFault::default()), &["server_fault"], None),
            (
                |status| status.file_backups.push(FileBackupStatus { overdue: true, ..FileBackupStatus::default() }),
                &["backup_overdue"],
                None,
            ),
            (
                |status| status.backups.push(HostBackups { overdue: true, ..HostBackups::default() }),
                &["backup_overdue"],
                None,
            ),
            (
                |status| status.host_faults.push(HostFault { is_certificate: true, ..HostFault::default() }),
                &["certificate_expiring"],
                None,
            ),
            (
                |status| {
                    let tolerance = status.plan.get_or_insert_default().tolerance.get_or_insert_default();
                    tolerance.endangering_nodes.push("n1".to_owned());
                },
                &["shared_drive"],
                None,
            ),
            (|status| status.restoring_writes = 1, &["open_files_restoring"], Some(OpenFilesRestored)),
            (|status| status.degraded_writes = 1, &["open_files_degraded"], REDUNDANCY),
            (|status| status.unreviewed_nodes = vec!["n1".to_owned()], &["recovery_unfinished"], None),
            (|status| set_free_bytes(status, GIB / 20), &["nearly_full"], None),
            (
                |status| status.masters[0].room = Some(DiskRoom { warning_bytes: 1, ..DiskRoom::default() }),
                &["master_disk_low"],
                None,
            ),
            (
                |status| {
                    status.default_layout.as_mut().unwrap().code = 0;
                    status.redundancy[0].spare_chunks = 0;
                },
                &["no_code_chunks"],
                None,
            ),
        ],
    );
}

#[test]
fn unknown_facts_and_faulty_links_block() {
    fn add_unknown(status: &mut GetStatusResponse) {
        let unknown = UnknownFact { fact: Fact::Links.into(), of: "a".to_owned() };
        status.evidence.get_or_insert_default().unknown.push(unknown);
    }
    fn add_fault(status: &mut GetStatusResponse, error: &str) {
        let result = Some(LinkResult { error: error.to_owned(), round_trip_ms: 0 });
        status.evidence.get_or_insert_default().link_faults.push(LinkFault { result, ..LinkFault::default() });
    }
    check(
        Level::Degraded,
        &[
            (add_unknown, &["facts_unknown"], Some(FullRedundancy)),
            (|status| add_fault(status, "refused"), &["links_down"], Some(FullRedundancy)),
            (|status| add_fault(status, ""), &["links_slow"], Some(FullRedundancy)),
        ],
    );
}

#[test]
fn distant_master_gets_no_advice_to_start_it() {
    let message = |error: &str| {
        let mut status = healthy();
        status.masters[2].state = MasterState::Unreachable.into();
        "m3:7001".clone_into(&mut status.masters[2].address);
        let result = Some(LinkResult { error: error.to_owned(), round_trip_ms: 2_800 });
        let fault = LinkFault { host: "m1".to_owned(), target: "m3:7001".to_owned(), result };
        status.evidence.get_or_insert_default().link_faults.push(fault);
        let mut problems = Health::of(&status).problems.into_iter();
        problems.find(|problem| problem.kind == ProblemKind::MastersDown).unwrap().message
    };
    let (distant, stopped) = (message(""), message("refused"));
    assert!(distant.contains("m3 (runs, but answers too late)") && !distant.contains("start"), "{distant}");
    assert!(!stopped.contains("too late") && stopped.contains("start them"), "{stopped}");
}

#[test]
fn planned_stop_gets_no_advice_to_remove_the_node() {
    let advises_removal = |intended: NodeState| {
        let mut status = healthy();
        stop_nodes(&mut status, 1, NodeState::Dead);
        status.nodes[0].intended_state = intended.into();
        Health::of(&status).problems.iter().any(|problem| problem.message.contains("remove"))
    };
    assert!(advises_removal(NodeState::Active) && !advises_removal(NodeState::Maintenance));
}

#[test]
fn critical_states_report_their_problems() {
    check(
        Level::Critical,
        &[
            (
                |status| status.masters.iter_mut().for_each(|it| it.damaged = true),
                &["metadata_damaged"],
                Some(FullRedundancy),
            ),
            (|status| stop_nodes(status, 2, NodeState::Dead), &["too_few_nodes", "nodes_down"], Some(Writes)),
            // Less than a cell is free on each node.
            (|status| set_free_bytes(status, 1000), &["nodes_full"], Some(Writes)),
            // All nodes refuse writes although a few cells would fit.
            (
                |status| {
                    set_free_bytes(status, 500_000);
                    (status.writable_nodes, status.free_bytes) = (0, 0);
                },
                &["nodes_full"],
                Some(Writes),
            ),
            (|status| status.shortage = "m1 is full".to_owned(), &["masters_full"], Some(Writes)),
            (|status| status.older_state = Some(OlderState::default()), &["older_state"], Some(Writes)),
            (|status| status.lost_blobs = 1, &["files_lost"], Some(FullRedundancy)),
            (|status| status.redundancy[0].spare_chunks = 0, &["no_spare_chunk"], None),
        ],
    );
}

#[test]
fn blocker_reports_write_failure_before_lost_files() {
    let mut status = GetStatusResponse { lost_blobs: 1, lost_keys: vec!["private".to_owned()], ..healthy() };
    stop_nodes(&mut status, 2, NodeState::Dead);
    let health = Health::of(&status);
    assert_eq!(
        health.blocker(FullRedundancy).unwrap(),
        "too few writable nodes: 4 available, and the layout needs 5; not writable: n1 (stopped), n2 (stopped); \
         return them to service, or add nodes"
    );
    assert!(health.messages().all(|message| !message.contains("private")));
}

/// Returns the text for these numbers of disks and masters. `host` is whether the masters survive a tolerated host.
fn may_fail(disks: u32, masters: u32, host: Option<bool>, change: fn(&mut DiskTolerance)) -> String {
    let domain = host.map(|includes_masters| ToleratedDomain { label: "host".to_owned(), includes_masters });
    let mut tolerance = DiskTolerance { disks, masters, domains: Vec::from_iter(domain), ..DiskTolerance::default() };
    change(&mut tolerance);
    let plan = Some(ClusterPlan { tolerance: Some(tolerance), ..ClusterPlan::default() });
    let status = GetStatusResponse { tolerance: Some(Tolerance::default()), plan, ..healthy() };
    Health::of(&status).may_fail(&status).text("; ")
}

#[test]
fn may_fail_states_the_tolerance_of_the_plan() {
    assert_eq!(may_fail(0, 0, None, |_| {}), "nothing: the loss of a disk loses data");
    assert_eq!(may_fail(0, 0, None, |it| it.keeps_files = true), "nothing: the loss of a disk stops the masters");
    assert_eq!(
        may_fail(2, 0, None, |it| it.stops_writes = true),
        "2 disks without a master, but no host; writes need 5 working disks"
    );
    assert_eq!(may_fail(1, 1, Some(false), |_| {}), "one host without a master, or 1 disk");
    assert_eq!(may_fail(0, 0, Some(false), |it| it.essential_host.push('a')), "one host other than a");
    assert_eq!(may_fail(2, 1, Some(true), |_| {}), "any one host, or 2 disks (at most 1 with a master)");
    assert!(may_fail(1, 1, None, |it| it.unidentified_hosts.push("a".to_owned())).contains("drives of a are unknown"));
}

#[test]
fn cluster_on_one_disk_is_not_redundant() {
    let unmet = |change: fn(&mut Layout, &mut DiskTolerance)| {
        let mut status = healthy();
        let disks = status.plan.get_or_insert_default().tolerance.get_or_insert_default();
        change(status.default_layout.get_or_insert_default(), disks);
        [FullRedundancy, Requirement::DiskTolerance].map(|need| Health::of(&status).blocker(need).is_some())
    };
    assert_eq!(unmet(|layout, _| layout.code = 0), [false, true]);
    assert_eq!(unmet(|_, disks| disks.endangering_nodes.push("n1".to_owned())), [false, true]);
    // Only the masters share a drive.
    assert_eq!(
        unmet(|_, disks| (disks.endangering_nodes, disks.keeps_files) = (vec!["n1".to_owned()], true)),
        [false; 2]
    );
    // A file has its own layout without code chunks.
    assert_eq!(unmet(|_, _| {}), [false; 2]);
}

#[test]
fn may_fail_is_unknown_without_a_plan_or_full_redundancy() {
    let mut status = GetStatusResponse { tolerance: Some(Tolerance { nodes: 2, ..Tolerance::default() }), ..healthy() };
    let text = |status: &GetStatusResponse| Health::of(status).may_fail(status).text("; ");
    assert_eq!(text(&status), "unknown");
    status.plan.get_or_insert_default().tolerance.get_or_insert_default().disks = 2;
    status.lost_blobs = 1;
    assert_eq!(text(&status), "unknown until the cluster is fully redundant");
}

#[test]
fn tolerance_names_the_full_disks_that_writes_cannot_use() {
    let mut status = GetStatusResponse { tolerance: Some(Tolerance::default()), ..healthy() };
    status.default_layout.get_or_insert_default().data = 3;
    status.plan.get_or_insert_default().tolerance.get_or_insert_default().disks = 2;
    (status.nodes[3].devices[0].limit_bytes, status.writable_nodes) = (0, 5);
    let text = Health::of(&status).may_fail(&status).text("; ");
    assert!(text.contains("writes need 4 working disks with free space; full: n4"), "{text}");
}

#[test]
fn cluster_is_not_redundant_until_its_masters_have_spread() {
    let step = MasterStep { kind: MasterStepKind::Add.into(), node: "c-disk1".to_owned(), ..MasterStep::default() };
    let plan = Some(ClusterPlan { step: Some(step), ..ClusterPlan::default() });
    let blocker = Health::of(&GetStatusResponse { plan, ..healthy() }).blocker(FullRedundancy);
    assert!(blocker.unwrap().contains("start a master on c-disk1"));
}

#[test]
fn failed_node_is_named_with_its_disk() {
    let mut status = healthy();
    stop_nodes(&mut status, 1, NodeState::Dead);
    let [path, device, serial] = ["/mnt/2", "/dev/sdb", "Z1"].map(str::to_owned);
    status.nodes[0].disk = Some(DiskInfo { path, device, serial, ..DiskInfo::default() });
    assert!(Health::of(&status).messages().any(|message| message.contains("n1 (/mnt/2 on /dev/sdb, serial Z1);")));
}

#[test]
fn many_faults_have_few_messages() {
    let fault =
        HostFault { host: "a".to_owned(), subject: "s3".to_owned(), cause: "x\n".to_owned(), ..Default::default() };
    let health = Health::of(&GetStatusResponse { host_faults: vec![fault; 30], ..healthy() });
    let messages: Vec<&str> = health.messages().collect();
    assert_eq!((messages.len(), messages[0]), (9, r"host a, s3: x\n"));
}

#[test]
fn moves_without_space_get_no_advice_to_wait() {
    let limiting_domains = vec!["host c".to_owned()];
    let status = GetStatusResponse { poorly_spread_segments: 2, unmovable_segments: 1, limiting_domains, ..healthy() };
    let message = Health::of(&status).blocker(FullRedundancy).unwrap();
    assert!(message.contains("add disks to host c") && !message.contains("until"), "{message}");
}

#[test]
fn json_fields_are_stable() {
    assert_eq!(
        serde_json::to_string(&Health::without_status("why")).unwrap(),
        r#"{"level":"critical","problems":[{"kind":"no_master","level":"critical","message":"TEXT"}]}"#
            .replace("TEXT", &format!("the elected master is unavailable: why; {}", super::NO_MASTER_ADVICE))
    );
}

#[test]
fn node_that_returned_without_its_data_blocks_full_redundancy_at_once() {
    let mut status = healthy();
    status.nodes.push(status.nodes[0].clone());
    let health = Health::of(&status);
    assert!(health.blocker(Writes).is_none() && health.blocker(FullRedundancy).is_some());
}

#[test]
fn aged_count_of_the_history_does_not_hide_a_lack_of_space() {
    let mut status = healthy();
    status.history.get_or_insert_default().reclaimable_bytes = status.free_bytes - GIB / 10;
    assert!(!Health::of(&status).has(ProblemKind::NearlyFull));
    status.counts_age_s = Some(5);
    assert!(Health::of(&status).has(ProblemKind::NearlyFull));
}

#[test]
fn advice_for_a_lack_of_space_names_noncurrent_versions() {
    for writable_nodes in [healthy().writable_nodes, 0] {
        let mut status = healthy();
        (status.free_bytes, status.writable_nodes) = (0, writable_nodes);
        for bytes in [0, GIB] {
            status.versioning.get_or_insert_default().noncurrent_bytes = bytes;
            let health = Health::of(&status);
            let advice = health.messages().find(|message| message.contains("delete files")).unwrap();
            assert_eq!(advice.contains("cairn versions -r"), bytes > 0, "{advice}");
        }
    }
}

#[test]
fn advice_for_too_few_masters_covers_cairn_server() {
    for count in [1, 2] {
        let mut status = healthy();
        status.masters.truncate(count);
        assert!(Health::of(&status).messages().any(|message| message.contains("cairn server adds masters")));
    }
}

#[test]
fn advice_fits_the_state() {
    let advice = |change: fn(&mut GetStatusResponse)| {
        let mut status = healthy();
        change(&mut status);
        Health::of(&status).messages().collect::<Vec<_>>().join("\n")
    };
    let text = advice(|it| (it.masters[0].lapsed, it.masters[0].id) = (true, 7));
    assert!(text.contains("one master at a time: run cairn master remove 7"), "{text}");
    let text = advice(|it| it.history.get_or_insert_default().lost_snapshot_blobs = 1);
    assert!(text.contains("a backup from when such a file was current"), "{text}");
    let text = advice(|it| it.nodes.push(NodeInfo { state: NodeState::Dead.into(), ..it.nodes[0].clone() }));
    assert!(text.starts_with("replaced nodes: n1") && !text.contains("replace-disk"), "{text}");
    let text = advice(|it| it.redundancy[0].spare_chunks = 0);
    assert!(text.contains("cairn recode") && !text.contains("heal status"), "{text}");
    let text = advice(|it| (it.redundancy[0].spare_chunks, it.pending_repairs) = (0, 1));
    assert!(!text.contains("cairn recode"), "{text}");
}

#[test]
fn cut_links_precede_the_problems_that_they_cause() {
    let mut status = healthy();
    stop_nodes(&mut status, 2, NodeState::Dead);
    let result = Some(LinkResult { error: "timed out".to_owned(), ..LinkResult::default() });
    let fault = LinkFault { host: "a".to_owned(), target: "b:7011".to_owned(), result };
    status.evidence.get_or_insert_default().link_faults.push(fault);
    let health = Health::of(&status);
    assert_eq!((health.problems[0].kind, health.level()), (ProblemKind::LinksDown, Level::Critical));
}

#[test]
fn advice_for_repairs_names_the_command_that_ends_a_drain() {
    for (disk, command) in [(Some(DiskInfo::default()), "cairn server retire n1 n2 --yes"), (None, "cairn node remove")]
    {
        let mut status = healthy();
        for (id, node) in (1..).zip(&mut status.nodes[..2]) {
            (node.id, node.disk) = (vec![id].into(), disk.clone());
            node.set_intended_state(NodeState::Draining);
        }
        status.pending_repairs = 3;
        let health = Health::of(&status);
        assert!(health.messages().any(|it| it.contains("missing chunk") && it.contains(command)), "{health:?}");
    }
}
