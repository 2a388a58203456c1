//! Sections of the status: backups, nodes, encryption, history, node events, lost writes and the use of space.

use std::collections::BTreeSet;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{
    BackupNumbers, FileBackupStatus, GetStatusResponse, HistoryStatus, HostBackups, MasterStatus, MountLosses,
    NodeEvent, NodeInfo, SpaceAccounts,
};
use cairn_report::{duration, escape, id_text, node_state, plural, precise_time, size};
use serde::{Serialize, Serializer};

use crate::disk::DiskLine;
use crate::pools::pool_name;

/// The account of noncurrent versions. The text omits it while it is empty, as in all clusters without versioning.
const NONCURRENT: &str = "noncurrent";

/// The automatic backups of the metadata on one host.
#[derive(Debug, Serialize)]
pub struct BackupLine {
    host: String,
    /// The number of disks that hold a backup.
    disks: u32,
    /// Each of these disks has a backup of at most this age; null without a backup.
    age_s: Option<u64>,
}

impl From<HostBackups> for BackupLine {
    fn from(HostBackups { host, disks, age_s, .. }: HostBackups) -> Self {
        Self { host, disks, age_s: (disks > 0).then_some(age_s) }
    }
}

impl BackupLine {
    /// Returns the hosts that have or need backups. Directories on one drive count as one disk.
    pub(super) fn all(status: &GetStatusResponse) -> Vec<Self> {
        let line = |mut backups: HostBackups| {
            let Some(plan) = &status.plan else { return Some(backups.into()) };
            let is_on_host = |node: &&NodeInfo| node.address.rsplit_once(':').is_some_and(|it| it.0 == backups.host);
            let holders = status.nodes.iter().filter(is_on_host).filter(|node| plan.backup_nodes.contains(&node.name));
            let drives: Vec<_> =
                holders.map(|node| node.disk.as_ref().map(|disk| disk.drive).ok_or(&node.name)).collect();
            if drives.is_empty() {
                return (backups.disks > 0).then(|| backups.into());
            }
            backups.disks = backups.disks.min(BTreeSet::from_iter(drives).len().try_into().unwrap_or(u32::MAX));
            Some(backups.into())
        };
        status.backups.iter().cloned().filter_map(line).collect()
    }

    /// Returns one line for all `hosts`, or `None` if no server has reported.
    pub fn text(hosts: &[Self]) -> Option<String> {
        let parts = hosts.iter().map(|Self { host, disks, age_s }| {
            let copies = age_s.map(|age| format!("{}, {} old", plural((*disks).into(), "disk"), duration(age)));
            format!("{} ({})", escape(host, &[]), copies.as_deref().unwrap_or("none"))
        });
        (!hosts.is_empty()).then(|| format!("Metadata backups: {}", parts.collect::<Vec<_>>().join(", ")))
    }
}

/// Returns the line of a target of scheduled file backups.
pub fn file_backup_text(backups: &FileBackupStatus) -> String {
    let FileBackupStatus { target, interval_s, age_s, running_on, error, check_error, acknowledged, .. } = backups;
    let at = backups.at_s.map_or_default(|at_s| format!(" at {:02}:{:02} UTC", at_s / 3600, at_s / 60 % 60));
    let proof = match (backups.verify_within_s, backups.proof_age_s) {
        _ if !backups.damaged.is_empty() => format!("damaged: {}", BackupNumbers::text(&backups.damaged)),
        (0, _) => "unverified".to_owned(),
        (period, None) => format!("the first verification ends within {}", duration(period)),
        (_, Some(age)) => format!("all data was verified in the last {}", duration(age)),
    };
    // The problems have the errors that degrade the health.
    let parts = [
        Some(format!("File backups: {target}, every {}{at}", duration(*interval_s))),
        Some(age_s.map_or("none is complete yet".to_owned(), |age| format!("the last is {} old", duration(age)))),
        Some(proof),
        (!acknowledged.is_empty()).then(|| format!("acknowledged as damaged: {}", BackupNumbers::text(acknowledged))),
        (!running_on.is_empty()).then(|| format!("running on {running_on}")),
        (!error.is_empty() && !backups.overdue && !backups.prune_failing)
            .then(|| format!("the last run reported: {error}")),
        (!check_error.is_empty() && !backups.overdue && !backups.proof_overdue)
            .then(|| format!("the last check reported: {check_error}")),
    ];
    escape(&parts.into_iter().flatten().collect::<Vec<_>>().join("; "), &[]).into_owned()
}

/// The fields of a node that `cairn status` and `cairn node list` share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeSummary {
    pub name: String,
    pub id: String,
    pub address: String,
    pub state: &'static str,
    intended: &'static str,
    pub used_bytes: u64,
    pub limit_bytes: u64,
    /// Omitted unless a server has reported the node's disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskLine>,
    /// Omitted in a cluster without named pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The pool that the node enters once it is drained; omitted if it stays in its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_pool: Option<String>,
}

impl NodeSummary {
    pub fn new(node: &NodeInfo, has_pools: bool) -> Self {
        Self {
            name: node.name.clone(),
            id: id_text(NodeId::from_wire(&node.id)),
            address: node.address.clone(),
            state: node_state(node.state()),
            intended: node_state(node.intended_state()),
            used_bytes: node.devices.iter().map(|device| device.used_bytes).sum(),
            limit_bytes: node.devices.iter().map(|device| device.limit_bytes).sum(),
            disk: DiskLine::of(node),
            pool: has_pools.then(|| pool_name(&node.pool)),
            next_pool: node.next_pool.as_deref().map(pool_name),
        }
    }

    /// Returns the pool with its pending change, unless the cluster has no named pools.
    pub fn pool_text(&self) -> Option<String> {
        let pool = self.pool.as_ref()?;
        Some(self.next_pool.as_ref().map_or_else(|| pool.clone(), |next| format!("{pool} -> {next}")))
    }

    /// Returns the state, with a drain or maintenance that it would hide, as in `dead (draining)`.
    pub fn state_text(&self) -> String {
        let Self { state, intended, .. } = *self;
        if state == intended || state == "drained" || intended == "active" {
            state.to_owned()
        } else {
            format!("{state} ({intended})")
        }
    }
}

/// The field `encryption` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct EncryptionLine {
    required: bool,
    /// The number of masters and nodes, and of those that report encrypted disks.
    daemons: usize,
    encrypted_daemons: usize,
}

impl From<&GetStatusResponse> for EncryptionLine {
    fn from(status: &GetStatusResponse) -> Self {
        let all =
            status.masters.iter().map(MasterStatus::encryption).chain(status.nodes.iter().map(NodeInfo::encryption));
        Self {
            required: status.requires_encryption,
            daemons: status.masters.len() + status.nodes.len(),
            encrypted_daemons: all.filter(|found| found.is_encrypted()).count(),
        }
    }
}

impl EncryptionLine {
    /// Returns `part` of the text output, unless the cluster does not use encryption.
    pub fn if_used<T>(&self, part: T) -> Option<T> {
        (self.required || self.encrypted_daemons > 0).then_some(part)
    }

    pub fn text(&self) -> Option<String> {
        let Self { required, daemons, encrypted_daemons } = *self;
        let policy = if required { "required" } else { "optional" };
        self.if_used(format!("Encryption {policy}; {encrypted_daemons} of {daemons} daemons report encrypted disks"))
    }
}

/// The field `history` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct HistoryLine {
    /// The setting `history`; 0 if it is off.
    period_ms: u64,
    /// The earliest time that `--at` accepts; null if there is none.
    oldest: Option<String>,
    versions: u64,
    lost_versions: u64,
    /// User bytes that only former versions use, and the part of them that counts as free.
    held_bytes: u64,
    reclaimable_bytes: u64,
    snapshots: u64,
    /// Whether versions were dropped for space that the period would still keep.
    cut_short: bool,
    /// After a shortening without `--yes`: the former period, and the time for which it still applies. Otherwise 0.
    former_period_ms: u64,
    grace_left_ms: u64,
}

impl From<HistoryStatus> for HistoryLine {
    fn from(status: HistoryStatus) -> Self {
        let HistoryStatus {
            period_ms,
            oldest_ms,
            versions,
            lost_versions,
            held_bytes,
            reclaimable_bytes,
            snapshots,
            ..
        } = status;
        Self {
            period_ms,
            oldest: oldest_ms.map(precise_time),
            versions,
            lost_versions,
            held_bytes,
            reclaimable_bytes,
            snapshots,
            cut_short: status.is_cut_short,
            former_period_ms: status.former_period_ms,
            grace_left_ms: status.grace_left_ms,
        }
    }
}

impl HistoryLine {
    pub fn text(&self) -> String {
        let reach = match &self.oldest {
            Some(oldest) => format!("History of {}, back to {oldest}", duration(self.period_ms.div_ceil(1000))),
            None if self.period_ms > 0 => "History starts once all masters are running".to_owned(),
            None => "History off".to_owned(),
        };
        let cut = self.cut_short.then(|| "shorter than configured, because space was short".to_owned());
        let [former, left] = [self.former_period_ms, self.grace_left_ms].map(|ms| duration(ms.div_ceil(1000)));
        let grace = (self.grace_left_ms > 0).then(|| format!("the former {former} applies for another {left}"));
        let held = (self.versions > 0)
            .then(|| format!("{} in {}", size(self.held_bytes), plural(self.versions, "former version")));
        let pinned = self.held_bytes.saturating_sub(self.reclaimable_bytes);
        let snapshots =
            (self.snapshots > 0).then(|| format!("{} holding {}", plural(self.snapshots, "snapshot"), size(pinned)));
        let lost = (self.lost_versions > 0)
            .then(|| format!("{} unreadable (see cairn fsck)", plural(self.lost_versions, "version")));
        [Some(reach), cut, grace, held, snapshots, lost].into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

/// An event in the output of `cairn node events --json` and on the status page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    /// Time of the event by the elected master's clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub what: String,
    pub detail: String,
}

impl From<NodeEvent> for Event {
    fn from(event: NodeEvent) -> Self {
        Self { at_ms: event.at_ms, what: kind_name(&event), detail: event.detail }
    }
}

/// Returns the name of the event's kind in text and JSON output, or `unspecified` for a kind that this version does not
/// know.
fn kind_name(event: &NodeEvent) -> String {
    let name = event.kind().as_str_name();
    name.trim_start_matches("NODE_EVENT_KIND_").to_lowercase().replace('_', "-")
}

/// A mount with an unacknowledged lost write. All texts but the time are empty for a non-administrator.
#[derive(Debug, Default, Serialize)]
pub struct LostWritesLine {
    host: String,
    mount: String,
    /// The number of losses since the mount started.
    count: u64,
    last_at: String,
    last_key: String,
    last_cause: String,
}

impl From<MountLosses> for LostWritesLine {
    fn from(losses: MountLosses) -> Self {
        let MountLosses { host, purpose, count, key, cause, at_ms, .. } = losses;
        let mount = purpose.strip_prefix("mount ").unwrap_or(&purpose).to_owned();
        Self { host, mount, count, last_at: precise_time(at_ms), last_key: key, last_cause: cause }
    }
}

impl LostWritesLine {
    pub(super) fn hide_names(&mut self) {
        *self = Self { count: self.count, last_at: std::mem::take(&mut self.last_at), ..Self::default() };
    }

    pub fn text(&self) -> String {
        let Self { host, mount, count, last_at, last_key, last_cause } = self;
        let lost = format!("has lost {}, the last at {last_at}", plural(*count, "write"));
        if last_key.is_empty() {
            return format!("a mount {lost}");
        }
        escape(&format!("the mount {host}:{mount} {lost} to {last_key:?}: {last_cause}"), &[]).into_owned()
    }
}

/// The field `space` of `cairn status --json`: the name and the bytes of each account.
#[derive(Debug)]
pub struct SpaceLine(pub [(&'static str, u64); 6]);

impl From<SpaceAccounts> for SpaceLine {
    fn from(space: SpaceAccounts) -> Self {
        Self([
            ("files", space.files_bytes),
            (NONCURRENT, space.noncurrent_bytes),
            ("history", space.history_bytes),
            ("snapshots", space.snapshots_bytes),
            ("uploads", space.uploads_bytes),
            ("reclaimable", space.reclaimable_bytes),
        ])
    }
}

impl SpaceLine {
    fn used_bytes(&self) -> u64 {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }

    pub fn text(&self) -> String {
        let shown = self.0.into_iter().filter(|account| *account != (NONCURRENT, 0));
        let accounts: Vec<_> = shown.map(|(name, bytes)| format!("{name} {}", size(bytes))).collect();
        format!("{} used: {}", size(self.used_bytes()), accounts.join(", "))
    }
}

impl Serialize for SpaceLine {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = [("used", self.used_bytes())].into_iter().chain(self.0);
        serializer.collect_map(fields.map(|(name, bytes)| (format!("{name}_bytes"), bytes)))
    }
}
