//! Health checks that derive a list of problems from a cluster's status.

use std::collections::HashSet;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{
    ClockStatus, Device, Encryption, GetStatusResponse, HistoryStatus, MasterState, MasterStatus, MasterStepKind,
    NodeInfo, NodeState,
};
use cairn_report::{duration, escape, plural, size, sort_by_name};

use super::drains::{drain_advice, is_leaving};
use super::lag::lagging_master;
use super::problem::{Problem, ProblemKind, Requirement};
use crate::disk::with_disk;
use crate::heal::{active_and_needed_nodes, default_nodes, default_place};
use crate::newer_masters::newer_masters_text;
use crate::warnings::{
    ADD_MASTER, low_disk_warnings, master_replacement, outdated_master_warnings, recovery_warnings, shortage,
};

/// Maximum number of full nodes that a note names.
const MAX_LISTED_FULL_NODES: usize = 8;
/// Percentage of free space below which a cluster is nearly full. The `CairnFillsUp` alert uses the same threshold.
pub(crate) const NEARLY_FULL_PERCENT: u64 = 10;
/// Maximum number of daemon names in one message.
const MAX_LISTED_NAMES: usize = 8;
/// Advice for a group of fewer than three masters.
const MORE_MASTERS: &str = "cairn server adds masters once it has three disks";
/// Advice for a disk of `cairn server` that does not return.
const REPLACE_DISK: &str = "If a disk is lost, mount an empty one and run cairn server replace-disk DISK on its host";

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let recovery = recovery_warnings(status).map(|message| Problem::new(ProblemKind::RecoveryUnfinished, message));
    let found = unreadable_files(status).into_iter().chain(write_problems(status)).chain(daemon_problems(status));
    let found = found.chain(hardware_problems(status)).chain(redundancy_problems(status));
    let mut found: Vec<Problem> = found.chain(recovery).chain(master_problems(status)).collect();
    found.extend(status.clocks.iter().flat_map(clock_problems));
    found.extend(damaged_masters(status));
    found.extend(status.masters.iter().filter_map(lagging_master));
    found.extend(unencrypted_daemons(status));
    found.extend(status.failing_jobs.iter().map(|failing| {
        let (job, time, next_step) = (&failing.job, duration(failing.failing_s), &failing.next_step);
        let message = format!("the job \"{job}\" has failed for {time} (cairn status shows the error); {next_step}");
        Problem::new(ProblemKind::JobFailing, message)
    }));
    found.extend(status.snapshots.as_ref().and_then(|snapshots| {
        let (count, subject) = (snapshots.missed.len() as u64, "missed snapshots (see cairn snapshot schedules)");
        problem_with_count(ProblemKind::SnapshotMissed, count, subject, snapshots.missed.first()?)
    }));
    if let Some(counting) = status.counting.filter(|counting| counting.redundancy) {
        let what = if counting.totals {
            format!("all files ({} read)", plural(counting.records, "record"))
        } else {
            "the files that lack chunks or cannot be read".to_owned()
        };
        let message = format!("the masters are still counting {what}; wait before you stop a node");
        found.push(Problem::new(ProblemKind::RedundancyUnknown, message));
    } else if status.tolerance.as_ref().is_some_and(|tolerance| tolerance.counting) {
        let message = "the masters are still checking which failures the files survive; wait before you stop a host";
        found.push(Problem::new(ProblemKind::RedundancyUnknown, message.to_owned()));
    } else if status.counting_repairs
        && !found.iter().any(|problem| problem.kind.blocks() == Some(Requirement::FullRedundancy))
    {
        let message = "the masters are still checking the nodes for missing chunks; wait before you stop a node";
        found.push(Problem::new(ProblemKind::RedundancyUnknown, message.to_owned()));
    }
    found
}

fn unencrypted_daemons(status: &GetStatusResponse) -> Option<Problem> {
    let masters = status.masters.iter().map(|master| (master.name.as_str(), master.encryption()));
    let daemons = masters.chain(status.nodes.iter().map(|node| (node.name.as_str(), node.encryption())));
    problem_with_names(
        ProblemKind::Unencrypted,
        daemons.filter(|(_, found)| status.requires_encryption && *found == Encryption::None).map(|(name, _)| name),
        "daemons that lack the required encryption",
        "replace their disks with encrypted ones, or run cairn settings set --encryption optional",
    )
}

/// Returns a problem whose message states `count`, or `None` if `count` is zero.
pub(super) fn problem_with_count(kind: ProblemKind, count: u64, subject: &str, advice: &str) -> Option<Problem> {
    (count > 0).then(|| Problem::new(kind, format!("{subject}: {count}; {advice}")))
}

/// Returns a problem whose message lists `names`, or `None` if there are no names.
pub(super) fn problem_with_names<'a>(
    kind: ProblemKind,
    names: impl Iterator<Item = &'a str>,
    subject: &str,
    advice: &str,
) -> Option<Problem> {
    name_list(names).map(|names| Problem::new(kind, format!("{subject}: {names}; {advice}")))
}

fn name_list<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names = sort_by_name(names, |name| name);
    let (shown, rest) = names.split_at(names.len().min(MAX_LISTED_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!shown.is_empty()).then(|| format!("{}{more}", shown.join(", ")))
}

/// Names the failure domains that limit the free space, if there are any.
pub(crate) fn space_limit(status: &GetStatusResponse) -> Option<String> {
    name_list(status.limiting_domains.iter().map(String::as_str)).map(|names| escape(&names, &[]).into_owned())
}

fn exposed_files(status: &GetStatusResponse) -> Option<Problem> {
    let tolerance = status.tolerance.as_ref()?;
    let files = match (tolerance.exposed_files, tolerance.exposed_versions, tolerance.exposes_new_files) {
        (0, 0, false) => return None,
        (0, 0, true) => "new files".to_owned(),
        (0, versions, _) => plural(versions, "former version"),
        (files, 0, _) => plural(files, "file"),
        (files, versions, _) => format!("{} and {}", plural(files, "file"), plural(versions, "former version")),
    };
    let message = format!(
        "one failure can make {files} unreadable, because the layout no longer fits the hosts and disks; run cairn \
         recode --exposed"
    );
    Some(Problem::new(ProblemKind::FilesExposed, message))
}

/// Once every file is readable again, lost former versions still keep their segments from being repaired.
fn repair_advice(status: &GetStatusResponse) -> String {
    let is_last_loss = |history: &HistoryStatus| status.lost_blobs + history.lost_snapshot_blobs == 0;
    let Some(history) = status.history.filter(|history| history.lost_versions > 0 && is_last_loss(history)) else {
        let drains = drain_advice(status).map_or_default(|advice| format!("; {advice}"));
        return format!("see cairn heal status{drains}");
    };
    format!(
        "see cairn heal status; {} cannot be read, so start any missing nodes. If their disks are lost, this ends when \
         those versions leave the history, within {}; to permanently drop all older versions sooner, run cairn \
         settings set --history TIME --yes",
        plural(history.lost_versions, "former version"),
        duration(history.period_ms / 1000)
    )
}

fn spread_advice(status: &GetStatusResponse) -> String {
    if status.unmovable_segments == 0 {
        return "do not stop a host until they have moved; see cairn heal status".to_owned();
    }
    let domains = space_limit(status).unwrap_or_else(|| "the other domains".to_owned());
    format!(
        "no writable node has space for their moves; do not stop a host; add disks to {domains}, or delete and purge \
         files"
    )
}

fn unreadable_files(status: &GetStatusResponse) -> Option<Problem> {
    let advice = "start any missing nodes; cairn fsck lists the files; if their disks are lost, replace them and run cairn \
                  backup restore BACKUP as an administrator; delete those that no backup has with cairn rm KEY";
    let has_versions = status.versioning.as_ref().is_some_and(|versioning| versioning.lost_blobs > 0);
    let in_snapshots = status.history.map_or(0, |history| history.lost_snapshot_blobs);
    let subject = match (status.lost_blobs, in_snapshots, has_versions) {
        (_, 0, false) => "files that cannot be read",
        (_, 0, true) => "files or noncurrent versions that cannot be read",
        (0, _, _) => "files in snapshots that cannot be read",
        _ => "files that cannot be read, including those in snapshots",
    };
    let snapshots = if in_snapshots == 0 {
        ""
    } else {
        ". Backups omit files that only snapshots hold, so restore a backup from when such a file was current, with \
         --key; without one, delete its snapshots once they are unlocked"
    };
    problem_with_count(
        ProblemKind::FilesLost,
        status.lost_blobs + in_snapshots,
        subject,
        &format!("{advice}{snapshots}"),
    )
}

fn damaged_masters(status: &GetStatusResponse) -> Option<Problem> {
    let first = status.masters.iter().find(|master| master.damaged)?;
    let (kind, advice) = if status.masters.iter().all(|master| master.damaged) {
        let advice = "no intact master is left; first copy the readable files out through a mount, because a restore \
                      loses changes since its backup. Then try cairn master backup BACKUP, and restart them. If the \
                      damage remains, stop them and run cairn server recover (separate daemons: move their directories \
                      aside, and run cairn master restore --config FILE BACKUP with the latest backup). Then copy the \
                      files back";
        (ProblemKind::MetadataDamaged, advice.to_owned())
    } else {
        let replace = master_replacement(first.id);
        let advice =
            format!("they are copying it from another master. If this lasts, their log has the cause; {replace}");
        (ProblemKind::MasterDamaged, advice)
    };
    let names = status.masters.iter().filter(|master| master.damaged).map(|master| master.name.as_str());
    problem_with_names(kind, names, "masters with damaged metadata", &advice)
}

fn clock_problems(clocks: &ClockStatus) -> Vec<Problem> {
    let offset = |ms: i64, back| {
        format!("{} {}", duration(ms.unsigned_abs().saturating_add(500) / 1000), if ms > 0 { "ahead" } else { back })
    };
    let names: Vec<_> =
        clocks.wrong.iter().map(|it| format!("{} ({})", it.master, offset(it.ahead_ms, "behind"))).collect();
    let (subject, advice) = ("masters whose clocks differ from the cluster's", "synchronize all clocks with NTP");
    let wrong = problem_with_names(ProblemKind::ClockWrong, names.iter().map(String::as_str), subject, advice);
    let stepped = (clocks.corrected_ms != 0).then(|| {
        let step = offset(clocks.corrected_ms, "back");
        let message = format!(
            "the masters' clocks were set {step} in the last hour; if they are wrong, synchronize them with NTP; \
             otherwise this ends within an hour"
        );
        Problem::new(ProblemKind::ClockStepped, message)
    });
    wrong.into_iter().chain(stepped).collect()
}

fn write_problems(status: &GetStatusResponse) -> Vec<Problem> {
    let masters_full = shortage(status).map(|message| Problem::new(ProblemKind::MastersFull, message));
    if status.older_state.is_some() {
        // Skip the capacity checks: every node is unwritable until the older state is accepted.
        let message = "the metadata is outdated, so writes fail; if the masters' latest data still exists, start them \
                       with it; otherwise run cairn orphans list, then cairn orphans adopt --all, then cairn orphans \
                       delete --yes";
        let message =
            newer_masters_text(status).map_or(message.to_owned(), |text| format!("the metadata is outdated; {text}"));
        return [Problem::new(ProblemKind::OlderState, message)].into_iter().chain(masters_full).collect();
    }
    masters_full.into_iter().chain(capacity_problems(status)).collect()
}

fn capacity_problems(status: &GetStatusResponse) -> Vec<Problem> {
    let WriteCapacity { writable, serving, minimum, chunks } = WriteCapacity::of(status);
    let whole = default_place(status);
    let advice = match status.unwritable_nodes.as_slice() {
        [] if default_nodes(status).count() < chunks => {
            "add nodes, or choose fewer chunks with cairn settings set --layout N+M".to_owned()
        }
        [] => "delete files or add nodes".to_owned(),
        nodes => format!("not writable: {}; return them to service, or add nodes", nodes.join(", ")),
    };
    if serving < minimum {
        let message = format!("too few writable nodes: {writable} available, and the layout needs {minimum}; {advice}");
        return vec![Problem::new(ProblemKind::TooFewNodes, message)];
    }
    let versions = noncurrent_space_note(status).unwrap_or_default();
    if writable < minimum {
        let message = format!(
            "{whole} is full: free space is left on {}, and the layout needs {minimum}; delete files or \
             add nodes{versions}{}",
            plural(writable as u64, "node"),
            history_space_note(status).unwrap_or_default()
        );
        return vec![Problem::new(ProblemKind::NodesFull, message)];
    }
    let short = (writable < chunks).then(|| {
        let message = format!(
            "new files get fewer code chunks: {writable} of the {chunks} nodes that the layout needs are \
             writable; {advice}"
        );
        Problem::new(ProblemKind::NewFilesDegraded, message)
    });
    // The history of an earlier count may have yielded its space already.
    let aged_history = status.history.filter(|_| status.counts_age_s.is_some() && status.limiting_domains.is_empty());
    let aged_bytes = aged_history.map_or(0, |history| history.reclaimable_bytes);
    let nearly_full = is_nearly_full(status, aged_bytes).then(|| {
        let (free_bytes, total_bytes) = default_space(status);
        let (free, total) = (size(free_bytes.saturating_sub(aged_bytes)), size(total_bytes));
        let more =
            if aged_bytes > 0 { format!(", and perhaps {} of history", size(aged_bytes)) } else { String::new() };
        let place = space_limit(status).map_or_default(|domains| format!(" to {domains}"));
        let message =
            format!("{whole} is nearly full: {free} of {total} free{more}; delete files or add nodes{place}{versions}");
        Problem::new(ProblemKind::NearlyFull, message)
    });
    short.into_iter().chain(nearly_full).collect()
}

/// Returns a note on the space that deletions have not freed yet, so that the operator deletes no more than needed.
fn history_space_note(status: &GetStatusResponse) -> Option<String> {
    let bytes = size(Some(status.history?.reclaimable_bytes).filter(|bytes| *bytes > 0)?);
    Some(format!("; the history holds {bytes}, and yields it as needed after 5 minutes, or sooner if a writer waits"))
}

/// Returns a note on the space that deletions in buckets with versioning have not freed, if there is any.
fn noncurrent_space_note(status: &GetStatusResponse) -> Option<String> {
    let bytes = size(Some(status.versioning.as_ref()?.noncurrent_bytes).filter(|bytes| *bytes > 0)?);
    Some(format!(
        "; noncurrent versions keep up to {bytes}: list them with cairn versions -r '', and delete unlocked ones with \
         cairn rm KEY --version-id ID"
    ))
}

/// Returns whether little space is free, even without the history, once `restored_bytes` of the history are current again.
fn is_nearly_full(status: &GetStatusResponse, restored_bytes: u64) -> bool {
    let taken_bytes = status.history.map_or(0, |history| history.reclaimable_bytes).min(restored_bytes);
    let (free_bytes, total_bytes) = default_space(status);
    free_bytes.saturating_sub(taken_bytes) < total_bytes / 100 * NEARLY_FULL_PERCENT
}

/// Returns the free and the total space of the default pool.
fn default_space(status: &GetStatusResponse) -> (u64, u64) {
    status.pools.first().map_or((status.free_bytes, status.total_bytes), |pool| (pool.free_bytes, pool.total_bytes))
}

/// Returns whether the masters may drop even the newest versions once `restored_bytes` are current again.
pub fn lacks_space_for_history(status: &GetStatusResponse, restored_bytes: u64) -> bool {
    is_nearly_full(status, restored_bytes) || low_disk_warnings(&status.masters).next().is_some()
}

fn daemon_problems(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    const UNREACHABLE: [NodeState; 2] = [NodeState::Dead, NodeState::Suspect];
    // Add the id if the name is ambiguous: a node that was wiped and restarted has a new id but the same name.
    let label = |node: &NodeInfo| match NodeId::from_wire(&node.id) {
        Ok(id) if status.nodes.iter().any(|other| other.name == node.name && other.id != node.id) => {
            with_disk(&format!("{} with the id {id}", node.name), node)
        }
        _ => with_disk(&node.name, node),
    };
    let in_state = |states: &[NodeState]| -> Vec<String> {
        status.nodes.iter().filter(|node| states.contains(&node.state())).map(label).collect()
    };
    let in_maintenance = in_state(&[NodeState::Maintenance]);
    let is_replaced = |node: &&NodeInfo| {
        let is_successor = |other: &NodeInfo| (&other.name, &other.address) == (&node.name, &node.address);
        status.nodes.iter().any(|other| other.state() == NodeState::Active && is_successor(other))
    };
    let (replaced, unreachable): (Vec<_>, Vec<_>) =
        status.nodes.iter().filter(|node| UNREACHABLE.contains(&node.state())).partition(is_replaced);
    let [replaced, down] = [&replaced, &unreachable].map(|nodes| nodes.iter().copied().map(label).collect::<Vec<_>>());
    // The old identity of a wiped node stays active until its heartbeats time out, although its chunks are gone.
    let mut seats = HashSet::new();
    let active = status.nodes.iter().filter(|node| node.state() == NodeState::Active);
    let wiped = active.filter(|node| !seats.insert((&node.name, &node.address)));
    [
        problem_with_names(
            ProblemKind::NodesDown,
            wiped.map(|node| node.name.as_str()),
            "nodes that restarted without their data",
            "wait until their chunks are rebuilt",
        ),
        problem_with_names(
            ProblemKind::NodesDown,
            down.iter().map(String::as_str),
            "unreachable nodes",
            &unreachable_node_advice(&unreachable, status),
        ),
        problem_with_names(
            ProblemKind::NodesDown,
            replaced.iter().map(String::as_str),
            "replaced nodes",
            "cairn server removes them once their chunks are rebuilt (separate daemons: run cairn node drain ID --yes, \
             and cairn node remove ID --yes once it is drained); see cairn heal status",
        ),
        problem_with_names(
            ProblemKind::NodesInMaintenance,
            in_maintenance.iter().map(String::as_str),
            "nodes in maintenance",
            "start them, or run cairn node undrain NODE",
        ),
        unreachable_masters(status),
    ]
    .into_iter()
    .flatten()
}

fn unreachable_node_advice(nodes: &[&NodeInfo], status: &GetStatusResponse) -> String {
    if let Some(advice) = drain_advice(status).filter(|_| nodes.iter().all(|node| is_leaving(node, status))) {
        return advice;
    }
    if nodes.iter().all(|node| node.intended_state() == NodeState::Maintenance) {
        return "their stop is planned, so repair waits for them; start them before you stop another node".to_owned();
    }
    format!(
        "the log on their host has the cause; start them. {REPLACE_DISK} (separate daemons: add a node, run cairn node \
         drain NODE --yes, and cairn node remove NODE --yes once it is drained)"
    )
}

/// Returns true if `master` has answered a probe, but too slowly.
fn is_distant(master: &MasterStatus, status: &GetStatusResponse) -> bool {
    let mut faults = status.evidence.iter().flat_map(|evidence| &evidence.link_faults);
    faults.any(|fault| fault.target == master.address && fault.result.as_ref().is_some_and(|r| r.error.is_empty()))
}

fn unreachable_masters(status: &GetStatusResponse) -> Option<Problem> {
    let masters = status.masters.iter().filter(|master| master.state() == MasterState::Unreachable);
    // These must not be replaced, and have their own advice.
    let masters = masters.filter(|master| status.newer_masters.iter().all(|newer| newer.name != master.name));
    let advice = match masters.clone().find(|master| !is_distant(master, status)) {
        Some(stopped) => format!(
            "start them before quorum is lost, or check their links if they run. {REPLACE_DISK}; to give up a host, \
             run cairn server retire HOST --yes (separate daemons: run cairn master remove {}, {ADD_MASTER})",
            stopped.id
        ),
        None => "they count again once their links are faster".to_owned(),
    };
    let note = |master| if is_distant(master, status) { " (runs, but answers too late)" } else { "" };
    let names: Vec<String> = masters.map(|master| format!("{}{}", master.name, note(master))).collect();
    problem_with_names(ProblemKind::MastersDown, names.iter().map(String::as_str), "unreachable masters", &advice)
}

/// Returns the problems of nodes that respond but have failed in part.
fn hardware_problems(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    let (mut offline, mut unwritable, mut unverified, mut slow) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for node in status.nodes.iter().filter(|node| node.state() != NodeState::Dead) {
        let devices = node.offline_devices.iter();
        let name = || with_disk(&node.name, node);
        offline.extend(devices.map(|device| format!("{} of {} ({})", device.name, name(), device.cause)));
        let failing = node.devices.iter().find(|device| !device.write_error.is_empty());
        unwritable.extend(failing.map(|device| format!("{} ({})", name(), escape(&device.write_error, &[]))));
        unverified.extend(node.scrub_failing.then(name));
        slow.extend((!node.slow.is_empty()).then(|| format!("{} ({})", name(), node.slow)));
    }
    [
        problem_with_names(
            ProblemKind::DevicesOffline,
            offline.iter().map(String::as_str),
            "offline devices",
            "repair and mount them. To give one up, stop its node, run cairn node --config FILE --without-device \
             DEVICE until the node is active, remove the device from that file, and start the node",
        ),
        problem_with_names(
            ProblemKind::WritesFailing,
            unwritable.iter().map(String::as_str),
            "nodes whose writes fail",
            "if df or df -i shows a full disk, delete the files of other programs or enlarge it; the nodes then resume \
             within a minute",
        ),
        problem_with_names(
            ProblemKind::ScrubFailing,
            unverified.iter().map(String::as_str),
            "nodes that cannot verify their data",
            "do not stop another node; cairn scrub status shows the cause and the next step",
        ),
        problem_with_names(
            ProblemKind::SlowNodes,
            slow.iter().map(String::as_str),
            "slow nodes",
            "new files avoid them where possible; check their disks and links",
        ),
    ]
    .into_iter()
    .flatten()
}

/// Returns the redundancy problems. Having fewer spare chunks than the default layout is not itself a problem, because
/// a file may use its own layout.
fn redundancy_problems(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    let unprotected = status.redundancy.iter().filter(|count| count.spare_chunks == 0).map(|count| count.blobs).sum();
    let is_complete = status.pending_repairs == 0
        && !status.counting_repairs
        && status.nodes.iter().all(|node| node.state() == NodeState::Active && node.offline_devices.is_empty());
    let (kind, advice) = match status.default_layout {
        Some(layout) if layout.code == 0 => (
            ProblemKind::NoCodeChunks,
            "the default layout has no code chunks; add disks if there is only one. Unless cairn server then changes \
             the layout, run cairn settings set --layout N+M. Then run cairn recode --exposed",
        ),
        _ if is_complete => (
            ProblemKind::NoSpareChunk,
            "their layout has no code chunks; do not stop any node; run cairn recode --exposed, or for a layout that \
             you chose, cairn recode PATTERN --layout N+M",
        ),
        _ => (ProblemKind::NoSpareChunk, "do not stop any node; see cairn heal status"),
    };
    [
        problem_with_count(kind, unprotected, "files that one more failed node would make unreadable", advice),
        problem_with_count(
            ProblemKind::RepairsPending,
            // While the masters are counting, 1 may be a placeholder.
            match status.pending_repairs {
                1 if status.counting.is_some_and(|counting| counting.redundancy) => 0,
                pending => pending,
            },
            "segments with a missing chunk",
            &repair_advice(status),
        ),
        problem_with_count(
            ProblemKind::PoorSpread,
            status.poorly_spread_segments,
            "segments with too many chunks in one failure domain",
            &spread_advice(status),
        ),
        exposed_files(status),
        problem_with_count(
            ProblemKind::OpenFilesRestoring,
            status.restoring_writes,
            "open files that are restoring their spread or rebuilding a lost chunk",
            "wait before you stop another node",
        ),
        problem_with_count(
            ProblemKind::OpenFilesDegraded,
            status.degraded_writes,
            "open files that stay poorly spread or cannot rebuild a lost chunk",
            "start or add nodes, and resume the writers that cairn client list shows; if the layout has \
             changed, close the files and run cairn recode --exposed",
        ),
    ]
    .into_iter()
    .flatten()
}

fn master_problems(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    let low = low_disk_warnings(&status.masters).map(|message| Problem::new(ProblemKind::MasterDiskLow, message));
    let outdated =
        outdated_master_warnings(&status.masters).map(|message| Problem::new(ProblemKind::MasterOutdated, message));
    let voters: Vec<_> = status.masters.iter().filter(|master| master.voter).collect();
    let more = format!("{MORE_MASTERS} (separate daemons: {ADD_MASTER})");
    let single = (voters.len() == 1).then(|| {
        let message = format!("{} is the only master, so its failure stops the cluster; {more}", voters[0].name);
        Problem::new(ProblemKind::SingleMaster, message)
    });
    let two = (voters.len() == 2).then(|| {
        let message = format!("only two masters vote, so the failure of either stops the cluster; {more}");
        Problem::new(ProblemKind::TwoMasters, message)
    });
    let learners = status.masters.iter().filter(|master| !master.voter).map(|master| master.name.as_str());
    let advice = "wait until they have caught up; see cairn master list";
    let joining = problem_with_names(ProblemKind::MastersJoining, learners, "masters that do not vote yet", advice);
    let missing = u64::from(status.expected_masters).saturating_sub(status.masters.len() as u64);
    let advice = format!(
        "start their hosts, and wait until cairn master list shows them (separate daemons: {ADD_MASTER}); if \
         those hosts are retired, restart the servers without them in their list of hosts"
    );
    let absent = problem_with_count(ProblemKind::MastersJoining, missing, "masters that have not joined yet", &advice);
    low.chain(outdated).chain(single).chain(two).chain(joining).chain(absent.or_else(|| planned_step(status)))
}

fn planned_step(status: &GetStatusResponse) -> Option<Problem> {
    let step = status.plan.as_ref()?.step.as_ref()?;
    let action = match step.kind() {
        MasterStepKind::Add => format!("start a master on {}", step.node),
        MasterStepKind::Remove => format!("remove master {}", step.master),
        MasterStepKind::Unspecified => "change the masters".to_owned(),
        // The master is reported as unreachable.
        MasterStepKind::RemoveFailed => return None,
    };
    let message = format!("cairn server is about to {action}; if this lasts, its log has the cause");
    Some(Problem::new(ProblemKind::MastersJoining, message))
}

/// Node counts that decide whether a write in the default layout is accepted.
struct WriteCapacity {
    /// Number of nodes that accept a new chunk.
    writable: usize,
    /// Number of nodes that would accept a new chunk if they had free space.
    serving: usize,
    /// Minimum number of writable nodes for a write to succeed.
    minimum: usize,
    /// Number of chunks in the default layout. Full redundancy needs one node per chunk.
    chunks: usize,
}

impl WriteCapacity {
    fn of(status: &GetStatusResponse) -> Self {
        let (active, chunks) = active_and_needed_nodes(status);
        let layout = status.default_layout.unwrap_or_default();
        let has_space = |node: &&NodeInfo| node.state() == NodeState::Active && !is_full(node, status);
        let reported = usize::try_from(status.writable_nodes).unwrap_or(usize::MAX);
        Self {
            writable: reported.min(default_nodes(status).filter(has_space).count()),
            // Full nodes are not listed as unwritable.
            serving: active.min(default_nodes(status).count().saturating_sub(status.unwritable_nodes.len())),
            minimum: chunks - layout.code.saturating_sub(1) as usize,
            chunks,
        }
    }
}

fn is_full(node: &NodeInfo, status: &GetStatusResponse) -> bool {
    let cell_bytes = status.default_layout.unwrap_or_default().cell_size_bytes;
    !node.devices.is_empty() && node.devices.iter().all(|device| free_bytes(device) < u64::from(cell_bytes))
}

/// Returns a note on the full nodes. The files survive the same failures with them, but writes survive fewer.
pub(super) fn full_nodes_note(status: &GetStatusResponse) -> Option<String> {
    let full = default_nodes(status).filter(|node| node.state() == NodeState::Active && is_full(node, status));
    let names: Vec<&str> = full.map(|node| node.name.as_str()).collect();
    let (listed, minimum) = (&names[..names.len().min(MAX_LISTED_FULL_NODES)], WriteCapacity::of(status).minimum);
    let more = if listed.len() < names.len() { " and more" } else { "" };
    (!names.is_empty())
        .then(|| format!("writes need {minimum} working disks with free space; full: {}{more}", listed.join(", ")))
}

fn free_bytes(device: &Device) -> u64 {
    device.limit_bytes.saturating_sub(device.used_bytes).saturating_sub(device.reserved_bytes)
}
