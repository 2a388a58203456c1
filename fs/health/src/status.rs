//! The status of a cluster, as `cairn status --json` and the status page report it.

pub(crate) mod public;
mod queues;
pub(crate) mod sections;
mod unfinished;
pub(crate) mod versioning;

use std::collections::BTreeMap;

use cairn_proto::ids::ClusterId;
use cairn_proto::wire::{
    Counting, DomainLevel, FailingJob, FileBackupStatus, GetStatusResponse, Layout, MasterStatus, NewerMaster,
    NodeInfo, OlderState, SettingContradiction, SiblingRight,
};
use cairn_report::{id_text, locality, master_state, sort_by_name};
use serde::Serialize;

use crate::pools::{PoolLine, pool_warnings};
use crate::queue::QueueLine;
use crate::sites::{EssentialDomain, essential_domains};
use crate::verdict::{Health, MayFail, UnknownFactLine, drain_advice, space_limit};
use crate::warnings::{host_limitation, recovery_warnings, shortage, warnings};
use public::PublicAccess;
use sections::{BackupLine, EncryptionLine, HistoryLine, LostWritesLine, NodeSummary, SpaceLine};
use unfinished::UnfinishedVersions;
use versioning::VersioningLine;

/// JSON output of `cairn status`.
#[derive(Debug, Serialize)]
pub struct ClusterStatus {
    pub cluster: String,
    pub layout: Option<String>,
    pub masters: Vec<MasterLine>,
    pub nodes: Vec<NodeLine>,
    /// Blob counts by number of spare chunks, plus `lost` for unreadable blobs. Every number up to the default layout's
    /// code chunks has an entry. Empty while they are being counted.
    pub redundancy: BTreeMap<String, u64>,
    /// Keys of unreadable blobs. The master truncates a long list.
    pub lost_keys: Vec<String>,
    /// Impact of losing one failure domain, for each locality level that has more than one domain.
    pub failure_domains: Vec<DomainLevel>,
    /// The sites and racks whose loss stops the masters. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub essential_domains: Vec<EssentialDomain>,
    pub pending_repairs: u64,
    pub keys: u64,
    pub stored_bytes: u64,
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub sessions: u64,
    pub open_transactions: u64,
    /// Set while outdated metadata is waiting for an administrator to accept or replace it.
    pub older_state: Option<OlderState>,
    /// Settings for which the elected master's configuration file differs from `cairn settings`.
    pub setting_contradictions: Vec<SettingContradiction>,
    /// Reason why the masters refuse new data; null while they accept it.
    pub shortage: Option<String>,
    /// Warnings about the masters' disks, unfinished recoveries, queues and pools.
    pub warnings: Vec<String>,
    pub health: Health,
    pub may_fail: MayFail,
    /// The facts that are missing or out of date. Each is also part of a problem.
    pub unknown_facts: Vec<UnknownFactLine>,
    /// The addresses of running daemons that the machine of `cairn status` cannot reach. Omitted on the status page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_from_here: Option<Vec<String>>,
    /// The masters that have, or may have, changes which the elected master lacks.
    pub newer_masters: Vec<NewerMaster>,
    /// The failure domains that limit `free_bytes`; null if there are none.
    pub free_space_limited_by: Option<String>,
    /// Reason why the loss of a host stops the cluster however the chunks are spread; null if there is none.
    pub host_limitation: Option<String>,
    /// The command that completes the drains, if there are any.
    #[serde(skip)]
    pub drain_advice: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryLine>,
    pub versioning: Option<VersioningLine>,
    pub lost_writes: Vec<LostWritesLine>,
    /// The saved contents of open files whose writers have left.
    pub unfinished_versions: UnfinishedVersions,
    pub encryption: EncryptionLine,
    pub space: Option<SpaceLine>,
    /// The age of the oldest count; null unless a count may be out of date.
    pub counts_age_s: Option<u64>,
    /// The figures that are unknown, because the masters are still counting them.
    pub counting: Vec<&'static str>,
    pub metadata_backups: Vec<BackupLine>,
    pub file_backups: Vec<FileBackupStatus>,
    pub failing_jobs: Vec<FailingJob>,
    /// Those that need attention come first.
    pub queues: Vec<QueueLine>,
    /// The `warnings` about queues. Unlike the others, they are no problems of the health.
    pub queue_warnings: Vec<String>,
    /// The default pool, and then the others by name. Omitted in a cluster without named pools.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<PoolLine>,
    /// The `warnings` about pools, which are no problems of the health either. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pool_warnings: Vec<String>,
    /// The first rights that reach a sibling of their directory. Only administrators see them.
    pub sibling_rights: Vec<SiblingRight>,
    /// Omitted on the status page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public: Option<PublicAccess>,
}

/// A master in the output of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct MasterLine {
    pub name: String,
    pub address: String,
    pub state: &'static str,
    pub elected: bool,
    pub raft_leader: bool,
    /// Free space on the master's data disk; null if unknown.
    pub disk_free_bytes: Option<u64>,
    /// Minimum free space that the master needs to accept new data; null if unknown.
    pub disk_floor_bytes: Option<u64>,
    /// Software version; empty if the master has not reported it.
    pub version: String,
    pub encryption: &'static str,
}

/// A node in the output of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct NodeLine {
    #[serde(flatten)]
    pub summary: NodeSummary,
    pub locality: String,
    pub version: String,
    pub host: String,
    pub slow: bool,
    pub offline_devices: Vec<String>,
    /// The time since the node's disk last proved to work; null unless that disk may sleep.
    pub disk_probe_age_s: Option<u64>,
    pub encryption: &'static str,
}

impl From<GetStatusResponse> for ClusterStatus {
    fn from(status: GetStatusResponse) -> Self {
        let most = status.default_layout.map_or(0, |layout| layout.code);
        let none = (0..=most).map(|spare| (spare.to_string(), 0));
        let counts = status.redundancy.iter().map(|count| (count.spare_chunks.to_string(), count.blobs));
        let counts = none.chain(counts).chain([("lost".to_owned(), status.lost_blobs)]);
        let Counting { totals, redundancy, space, domains, .. } = status.counting.unwrap_or_default();
        let counting = [("totals", totals), ("redundancy", redundancy), ("space", space), ("failure_domains", domains)];
        let (health, metadata_backups) = (Health::of(&status), BackupLine::all(&status));
        // A server gives the layout only to the master that creates the cluster, as the initial value.
        let has_servers = status.nodes.iter().any(|node| node.disk.is_some());
        let is_operators = |setting: &SettingContradiction| !has_servers || setting.name != "layout";
        let mut masters: Vec<MasterLine> = status.masters.iter().cloned().map(MasterLine::from).collect();
        for line in &mut masters {
            if status.newer_masters.iter().any(|newer| newer.responds && newer.address == line.address) {
                line.state = "newer";
            }
        }
        let (queues, queue_warnings) = queues::lines_and_warnings(status.queues.clone());
        let warnings = warnings(&status.masters).into_iter().chain(recovery_warnings(&status));
        let may_fail = health.may_fail(&status);
        let pools: Vec<_> = status.pools.iter().map(|pool| PoolLine::new(pool.clone(), &may_fail)).collect();
        let pool_warnings = pool_warnings(&status, &pools);
        let warnings = warnings.chain(queue_warnings.iter().chain(&pool_warnings).cloned()).collect();
        let line = |node: NodeInfo| NodeLine::new(node, !status.pools.is_empty());
        Self {
            counting: counting.into_iter().filter_map(|(name, is_counting)| is_counting.then_some(name)).collect(),
            cluster: id_text(ClusterId::from_wire(&status.cluster)),
            layout: status.default_layout.map(layout_text),
            may_fail,
            health,
            unknown_facts: UnknownFactLine::all(&status),
            unreachable_from_here: None,
            free_space_limited_by: space_limit(&status),
            host_limitation: host_limitation(&status),
            essential_domains: essential_domains(&status),
            drain_advice: drain_advice(&status),
            history: status.history.map(HistoryLine::from),
            encryption: EncryptionLine::from(&status),
            shortage: shortage(&status),
            warnings,
            queues,
            queue_warnings,
            pools,
            pool_warnings,
            redundancy: counts.filter(|_| !redundancy).collect(),
            masters: sort_by_name(masters.into_iter(), |master| &master.name),
            newer_masters: status.newer_masters,
            nodes: sort_by_name(status.nodes.into_iter().map(line), |node| &node.summary.name),
            lost_keys: status.lost_keys,
            versioning: status.versioning.map(VersioningLine::from),
            sibling_rights: status.sibling_rights.unwrap_or_default().first,
            public: None,
            space: status.space.map(SpaceLine::from),
            counts_age_s: status.counts_age_s,
            file_backups: status.file_backups,
            metadata_backups,
            failing_jobs: status.failing_jobs,
            lost_writes: status
                .lost_writes
                .into_iter()
                .filter(|mount| !mount.is_acknowledged)
                .map(LostWritesLine::from)
                .collect(),
            unfinished_versions: UnfinishedVersions::new(status.abandoned_version_count, status.abandoned_versions),
            failure_domains: status.domain_levels,
            pending_repairs: status.pending_repairs,
            keys: status.keys,
            stored_bytes: status.stored_bytes,
            free_bytes: status.free_bytes,
            total_bytes: status.total_bytes,
            sessions: status.sessions,
            open_transactions: status.open_transactions,
            older_state: status.older_state,
            setting_contradictions: status.setting_contradictions.into_iter().filter(is_operators).collect(),
        }
    }
}

/// Explains why the metadata is outdated, and how to continue unless there are `newer_masters`, which have their own
/// advice.
pub fn older_state_text(older: &OlderState, newer_masters: &[NewerMaster]) -> String {
    let why = match (older.cause.as_str(), older.told_index) {
        ("", 0) => format!("{} has received commands from a later election", older.node),
        ("", reported) => format!(
            "{} has seen a state (log index {reported}) that is not in the masters' history (log index {})",
            older.node, older.index
        ),
        (cause, _) => cause.to_owned(),
    };
    let effect = if older.cause.is_empty() && !older.may_be_current {
        "Files can be read by their keys, but listings and all changes are refused."
    } else {
        "Files can be read, but writes and deletions on the nodes are suspended."
    };
    let advice = if newer_masters.is_empty() {
        "If the masters' latest data still exists, start them with it. Otherwise recover the newer files (run\n\
         cairn orphans list and cairn orphans adopt --all), and permanently delete the rest: cairn orphans delete --yes"
    } else {
        "Another master may still have all changes. The steps are below."
    };
    format!("The metadata is outdated: {why}.\n{effect}\n{advice}")
}

impl From<MasterStatus> for MasterLine {
    fn from(master: MasterStatus) -> Self {
        Self {
            state: master_state(master.state()),
            encryption: master.encryption().name(),
            name: master.name,
            address: master.address,
            elected: master.elected,
            raft_leader: master.raft_leader,
            disk_free_bytes: master.room.as_ref().map(|room| room.free_bytes),
            disk_floor_bytes: master.room.as_ref().map(|room| room.floor_bytes),
            version: master.program,
        }
    }
}

impl MasterLine {
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl NodeLine {
    fn new(node: NodeInfo, has_pools: bool) -> Self {
        Self {
            summary: NodeSummary::new(&node, has_pools),
            encryption: node.encryption().name(),
            locality: locality(&node.locality),
            version: node.program,
            host: node.host,
            disk_probe_age_s: node.disk_probe_age_s,
            slow: !node.slow.is_empty(),
            offline_devices: node.offline_devices.into_iter().map(|device| device.name).collect(),
        }
    }
}

fn layout_text(layout: Layout) -> String {
    format!("{}+{}", layout.data, layout.code)
}

impl ClusterStatus {
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Removes all key names, so that the status can be shown to non-administrators.
    pub fn hide_key_names(&mut self) {
        self.lost_keys.clear();
        self.unfinished_versions.hide_names();
        self.sibling_rights.clear();
        self.versioning.iter_mut().for_each(VersioningLine::hide_names);
        self.failing_jobs.iter_mut().for_each(|job| job.cause.clear());
        for queue in &mut self.queues {
            (queue.pattern, queue.oldest_key, queue.problem) = (None, None, None);
        }
        self.pools.iter_mut().for_each(|pool| pool.misplaced.problem = None);
        self.lost_writes.iter_mut().for_each(LostWritesLine::hide_names);
    }
}

#[test]
fn status_of_servers_counts_drives_and_omits_former_holders_and_the_initial_layout() {
    use cairn_proto::wire::{ClusterPlan, DiskInfo, HostBackups};
    let names = ["a-disk1", "a-disk2"].map(str::to_owned);
    let disk = Some(DiskInfo { drive: 1, ..DiskInfo::default() });
    let node = |name| NodeInfo { name, address: "a:7011".to_owned(), disk: disk.clone(), ..NodeInfo::default() };
    let backups = |(host, disks): (&str, u32)| HostBackups { host: host.to_owned(), disks, ..HostBackups::default() };
    let setting = |name: &str| SettingContradiction { name: name.to_owned(), ..SettingContradiction::default() };
    let status = ClusterStatus::from(GetStatusResponse {
        nodes: names.clone().map(node).to_vec(),
        plan: Some(ClusterPlan { backup_nodes: names.to_vec(), ..ClusterPlan::default() }),
        backups: [("a", 2), ("b", 0)].map(backups).to_vec(),
        setting_contradictions: ["layout", "history"].map(setting).to_vec(),
        ..GetStatusResponse::default()
    });
    let text = BackupLine::text(&status.metadata_backups).unwrap();
    assert!(text.contains("a (1 disk, ") && !text.contains("none"), "{text}");
    assert_eq!(status.setting_contradictions, [setting("history")]);
}
