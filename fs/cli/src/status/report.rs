use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::{
    Counting, DomainLevel, FailingJob, GetStatusResponse, Layout, MasterStatus, NodeInfo, OlderState,
    SettingContradiction, StatusScope,
};
use serde::Serialize;
use tokio::time::{Instant, interval};

use super::health::{Health, MayFail, ProblemKind, space_limit};
use super::public::PublicAccess;
use super::sections::{BackupLine, EncryptionLine, HistoryLine, LostWritesLine, NodeSummary, SpaceLine};
use super::versioning::VersioningLine;
use super::warnings::{host_limitation, recovery_warnings, shortage, warnings};
use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::output::{
    console, duration, id_text, locality, master_state, number, plain_table, plural, setting_value, size, sort_by_name,
};

/// Maximum time to wait for the masters to finish checking the nodes, which is brief in a small cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(1500);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// JSON output of `cairn status`.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterStatus {
    cluster: String,
    layout: Option<String>,
    masters: Vec<MasterLine>,
    nodes: Vec<NodeLine>,
    /// Blob counts by number of spare chunks, plus `lost` for unreadable blobs. Every number up to the default layout's
    /// code chunks has an entry. Empty while they are being counted.
    redundancy: BTreeMap<String, u64>,
    /// Keys of unreadable blobs. The master truncates a long list.
    lost_keys: Vec<String>,
    /// Impact of losing one failure domain, for each locality level that has more than one domain.
    failure_domains: Vec<DomainLevel>,
    pending_repairs: u64,
    keys: u64,
    stored_bytes: u64,
    free_bytes: u64,
    total_bytes: u64,
    sessions: u64,
    open_transactions: u64,
    /// Set while outdated metadata is waiting for an administrator to accept or replace it.
    older_state: Option<OlderState>,
    /// Settings for which the elected master's configuration file differs from `cairn settings`.
    setting_contradictions: Vec<SettingContradiction>,
    /// Reason why the masters refuse new data; null while they accept it.
    shortage: Option<String>,
    /// Warnings about the masters' disks and unfinished recoveries.
    warnings: Vec<String>,
    health: Health,
    may_fail: MayFail,
    /// The failure domains that limit `free_bytes`; null if there are none.
    free_space_limited_by: Option<String>,
    /// Reason why the loss of a host stops the cluster however the chunks are spread; null if there is none.
    host_limitation: Option<String>,
    /// Omitted if the elected master is too old to keep a history.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<HistoryLine>,
    /// Null if the elected master is too old for versioning.
    versioning: Option<VersioningLine>,
    lost_writes: Vec<LostWritesLine>,
    encryption: EncryptionLine,
    /// Null if the elected master is too old to report it.
    space: Option<SpaceLine>,
    /// The age of the oldest count; null unless a count may be out of date.
    counts_age_s: Option<u64>,
    /// The figures that are unknown, because the masters are still counting them.
    counting: Vec<&'static str>,
    metadata_backups: Vec<BackupLine>,
    failing_jobs: Vec<FailingJob>,
    /// Omitted on the status page, and if the elected master is too old for public access.
    #[serde(skip_serializing_if = "Option::is_none")]
    public: Option<PublicAccess>,
}

/// A master in the output of `cairn status --json`.
#[derive(Debug, Serialize)]
pub(crate) struct MasterLine {
    name: String,
    address: String,
    state: &'static str,
    elected: bool,
    raft_leader: bool,
    /// Free space on the master's data disk; null if unknown.
    disk_free_bytes: Option<u64>,
    /// Minimum free space that the master needs to accept new data; null if unknown.
    disk_floor_bytes: Option<u64>,
    /// Software version; empty if the master has not reported it.
    version: String,
    encryption: &'static str,
}

#[derive(Debug, Serialize)]
struct NodeLine {
    #[serde(flatten)]
    summary: NodeSummary,
    locality: String,
    version: String,
    /// Empty if the elected master is too old to report it.
    host: String,
    slow: bool,
    offline_devices: Vec<String>,
    encryption: &'static str,
}

/// Returns `cairn status`, which prints the elected master's view of the cluster.
pub(crate) fn status(query: QueryArguments) -> Invocation {
    query.invocation("status", full_status, ClusterStatus::text)
}

async fn full_status(client: &Client) -> Result<ClusterStatus, ClientError> {
    let status = settled_status(client, StatusScope::All).await?.into();
    Ok(ClusterStatus { public: client.list_public().await?.map(PublicAccess::from), ..status })
}

/// Fetches the status, and waits briefly for a verdict while the redundancy is unknown.
pub(super) async fn settled_status(client: &Client, scope: StatusScope) -> Result<GetStatusResponse, ClientError> {
    let (deadline, mut ticks) = (Instant::now() + SETTLE_TIMEOUT, interval(SETTLE_POLL_INTERVAL));
    loop {
        ticks.tick().await;
        let status = client.status_for(scope).await?;
        let is_counting = status.counting.is_some_and(|counting| counting.redundancy);
        if !(is_counting || Health::of(&status).has(ProblemKind::RedundancyUnknown)) || Instant::now() >= deadline {
            return Ok(status);
        }
    }
}

impl From<GetStatusResponse> for ClusterStatus {
    fn from(status: GetStatusResponse) -> Self {
        let most = status.default_layout.map_or(0, |layout| layout.code);
        let none = (0..=most).map(|spare| (spare.to_string(), 0));
        let counts = status.redundancy.iter().map(|count| (count.spare_chunks.to_string(), count.blobs));
        let counts = none.chain(counts).chain([("lost".to_owned(), status.lost_blobs)]);
        let Counting { totals, redundancy, space, domains, .. } = status.counting.unwrap_or_default();
        let counting = [("totals", totals), ("redundancy", redundancy), ("space", space), ("failure_domains", domains)];
        let health = Health::of(&status);
        Self {
            counting: counting.into_iter().filter_map(|(name, is_counting)| is_counting.then_some(name)).collect(),
            cluster: id_text(ClusterId::from_wire(&status.cluster)),
            layout: status.default_layout.map(layout_text),
            may_fail: health.may_fail(&status),
            health,
            free_space_limited_by: space_limit(&status),
            host_limitation: host_limitation(&status),
            history: status.history.map(HistoryLine::from),
            encryption: EncryptionLine::from(&status),
            shortage: shortage(&status),
            warnings: warnings(&status.masters).into_iter().chain(recovery_warnings(&status)).collect(),
            redundancy: counts.filter(|_| !redundancy).collect(),
            masters: sort_by_name(status.masters.into_iter().map(MasterLine::from), |master| &master.name),
            nodes: sort_by_name(status.nodes.into_iter().map(NodeLine::from), |node| &node.summary.name),
            lost_keys: status.lost_keys,
            versioning: status.versioning.map(VersioningLine::from),
            public: None,
            space: status.space.map(SpaceLine::from),
            counts_age_s: status.counts_age_s,
            metadata_backups: status.backups.into_iter().map(BackupLine::from).collect(),
            failing_jobs: status.failing_jobs,
            lost_writes: status.lost_writes.into_iter().map(LostWritesLine::from).collect(),
            failure_domains: status.domain_levels,
            pending_repairs: status.pending_repairs,
            keys: status.keys,
            stored_bytes: status.stored_bytes,
            free_bytes: status.free_bytes,
            total_bytes: status.total_bytes,
            sessions: status.sessions,
            open_transactions: status.open_transactions,
            older_state: status.older_state,
            setting_contradictions: status.setting_contradictions,
        }
    }
}

/// Explains why the metadata is outdated, and how to continue.
pub(crate) fn older_state_text(older: &OlderState) -> String {
    let why = match (older.cause.as_str(), older.told_index) {
        ("", 0) => format!("{} has received commands from a later election", older.node),
        ("", reported) => format!(
            "{} has seen a state (log index {reported}) that is not in the masters' history (log index {})",
            older.node, older.index
        ),
        (cause, _) => cause.to_owned(),
    };
    format!(
        "The metadata is outdated: {why}.\n\
         Files can be read, but writes and deletions on the nodes are suspended.\n\
         Either start the masters with their latest data, or recover the newer files (run cairn orphans list and\n\
         cairn orphans adopt --all) and permanently delete the rest: cairn master accept-older-state --yes"
    )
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
    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

impl From<NodeInfo> for NodeLine {
    fn from(node: NodeInfo) -> Self {
        Self {
            summary: NodeSummary::from(&node),
            encryption: node.encryption().name(),
            locality: locality(&node.locality),
            version: node.program,
            host: node.host,
            slow: !node.slow.is_empty(),
            offline_devices: node.offline_devices.into_iter().map(|device| device.name).collect(),
        }
    }
}

fn layout_text(layout: Layout) -> String {
    format!("{}+{}", layout.data, layout.code)
}

impl ClusterStatus {
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// Removes all key names, so that the status can be shown to non-administrators.
    pub(crate) fn hide_key_names(&mut self) {
        self.lost_keys.clear();
        self.versioning.iter_mut().for_each(VersioningLine::hide_names);
        self.failing_jobs.iter_mut().for_each(|job| job.cause.clear());
        self.lost_writes.iter_mut().for_each(LostWritesLine::hide_names);
    }

    fn text(&self) -> String {
        let layout = self.layout.as_deref().unwrap_or("unknown");
        let older = self.older_state.iter().flat_map(|older| [older_state_text(older), String::new()]);
        let stored = if self.counting.contains(&"totals") {
            "Counting the keys".to_owned()
        } else {
            format!("{}, {} stored", plural(self.keys, "key"), size(self.stored_bytes))
        };
        let summary = [
            format!("Cluster {}   layout {layout}   {}", self.cluster, self.health.level().name()),
            format!("{stored}, {}", self.free_space_text()),
        ];
        let age = if self.counting.is_empty() {
            self.counts_age_s.map(|age| format!("Some counts are {} old and may be out of date", duration(age)))
        } else {
            Some(format!("Still counting: {}", self.counting.join(", ").replace('_', " ")))
        };
        let versions = self.versioning.as_ref().and_then(VersioningLine::text);
        let details =
            [self.space.as_ref().map(SpaceLine::text), self.history.as_ref().map(HistoryLine::text), versions, age];
        let summary = summary.into_iter().chain(details.into_iter().flatten()).chain(self.encryption.text());
        let summary = summary.chain(BackupLine::text(&self.metadata_backups));
        let lines = [
            String::new(),
            self.master_table(),
            String::new(),
            self.node_table(),
            String::new(),
            self.redundancy_line(),
            format!("May fail   {}", self.may_fail.text("\n           ")),
        ];
        let problems = self.health.messages().map(|line| format!("Attention: {line}"));
        let causes = self.failing_jobs.iter().filter(|line| !line.cause.is_empty());
        let problems =
            problems.chain(causes.map(|line| format!("Latest error of the job \"{}\": {}", line.job, line.cause)));
        let problems = problems.chain(self.lost_writes.iter().map(LostWritesLine::text));
        let problems = problems.chain(self.versioning.as_ref().and_then(VersioningLine::warning));
        let tolerance = self.domain_lines().chain(self.host_limitation.clone());
        let public = self.public.as_ref().and_then(PublicAccess::text);
        let after =
            tolerance.chain(public).chain(self.setting_mismatch_lines()).chain(self.lost_lines()).chain(problems);
        older.chain(summary).chain(lines).chain(after).collect::<Vec<_>>().join("\n")
    }

    /// Describes the free space. The master counts none while the layout lacks nodes, even if the others are empty.
    fn free_space_text(&self) -> String {
        if self.health.has(ProblemKind::TooFewNodes) || self.older_state.is_some() {
            return "free space unknown until more nodes are writable".to_owned();
        }
        let limit = self.free_space_limited_by.as_ref().map(|domains| format!(", limited by {domains}"));
        format!("{} free{}", size(self.free_bytes), limit.unwrap_or_default())
    }

    /// Returns one line per locality level at which the loss of a failure domain would lose files.
    fn domain_lines(&self) -> impl Iterator<Item = String> {
        self.failure_domains.iter().filter(|line| line.endangered_blobs > 0).map(|line| {
            let files = plural(line.endangered_blobs, "file");
            format!("Losing one {} now would make up to {files} unreadable", line.label)
        })
    }

    /// Returns one line per value in the elected master's configuration file that a cluster setting overrides.
    fn setting_mismatch_lines(&self) -> impl Iterator<Item = String> {
        self.setting_contradictions.iter().map(|SettingContradiction { name, configured, cluster }| {
            let (configured, cluster) = (setting_value(configured), setting_value(cluster));
            format!(
                "The elected master's configuration sets {name} = {configured}, but the cluster uses {cluster}; \
             see cairn settings"
            )
        })
    }

    /// Returns lines that list the keys of unreadable blobs.
    fn lost_lines(&self) -> impl Iterator<Item = String> {
        let lost = self.redundancy.get("lost").copied().unwrap_or_default();
        let unnamed = lost.saturating_sub(self.lost_keys.len() as u64);
        let names = self.lost_keys.iter().map(|key| format!("Lost   {}", console::name(key)));
        let note = self.versioning.as_ref().and_then(VersioningLine::lost_keys_note);
        names.chain((unnamed > 0).then(|| format!("... and {unnamed} more"))).chain(note)
    }

    fn daemon_table(&self, columns: &[&str]) -> comfy_table::Table {
        plain_table(&[columns, self.encryption.if_used("ENCRYPTION").as_slice()].concat())
    }

    fn master_table(&self) -> String {
        let mut table = self.daemon_table(&["MASTER", "STATE", "ADDRESS", "VERSION", "ROLE"]);
        for master in &self.masters {
            let role = match (master.elected, master.raft_leader) {
                (true, true) => "elected",
                (true, false) => "elected, not Raft leader",
                (false, true) => "Raft leader, not elected",
                (false, false) => "",
            };
            let cells = [master.name.as_str(), master.state, &master.address, &master.version, role];
            table.add_row(cells.into_iter().chain(self.encryption.if_used(master.encryption)));
        }
        table.trim_fmt()
    }

    fn node_table(&self) -> String {
        let mut table = self.daemon_table(&["NODE", "STATE", "ADDRESS", "VERSION", "USED", "LIMIT", "LOCALITY"]);
        for NodeLine { summary: node, version, locality, encryption, .. } in &self.nodes {
            let cells = [
                node.name.as_str().into(),
                node.state_text().into(),
                node.address.as_str().into(),
                version.as_str().into(),
                number(size(node.used_bytes)),
                number(size(node.limit_bytes)),
                locality.as_str().into(),
            ];
            table.add_row(cells.into_iter().chain(self.encryption.if_used((*encryption).into())));
        }
        table.trim_fmt()
    }

    fn redundancy_line(&self) -> String {
        let counts = self.redundancy.iter().rev().map(|(spare, blobs)| match spare.as_str() {
            "lost" => format!("lost: {blobs}"),
            spare => format!("{spare} spare: {blobs}"),
        });
        let counts = counts.chain(self.redundancy.is_empty().then(|| "counting".to_owned()));
        format!(
            "Blobs by spare chunks   {}   repairs pending: {}",
            counts.collect::<Vec<_>>().join("   "),
            self.pending_repairs
        )
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterStatus;
    use cairn_proto::wire::{
        Device, DomainLevel, GetStatusResponse, Label, Layout, MasterState, MasterStatus, NodeInfo, NodeState,
        OlderState, RedundancyCount, SettingContradiction,
    };

    fn response() -> GetStatusResponse {
        let device = Device { limit_bytes: 100, used_bytes: 7, ..Device::default() };
        GetStatusResponse {
            cluster: vec![1; 16].into(),
            masters: vec![MasterStatus {
                id: 1,
                name: "master-1".to_owned(),
                address: "127.0.0.1:7001".to_owned(),
                state: MasterState::Active.into(),
                elected: true,
                raft_leader: true,
                applied_index: Some(9),
                ..MasterStatus::default()
            }],
            nodes: vec![NodeInfo {
                id: vec![2; 16].into(),
                name: "node-1".to_owned(),
                address: "127.0.0.1:7011".to_owned(),
                locality: vec![Label { key: "rack".to_owned(), value: "r1".to_owned() }],
                devices: vec![device.clone(), device],
                state: NodeState::Dead.into(),
                intended_state: NodeState::Active.into(),
                ..NodeInfo::default()
            }],
            redundancy: vec![
                RedundancyCount { spare_chunks: 2, blobs: 4 },
                RedundancyCount { spare_chunks: 1, blobs: 3 },
            ],
            lost_blobs: 1,
            lost_keys: vec!["a b".to_owned()],
            domain_levels: vec![DomainLevel { label: "dc".to_owned(), domains: 3, endangered_blobs: 2 }],
            keys: 8,
            default_layout: Some(Layout { data: 4, code: 2, cell_size_bytes: 65_536, stripe_size_bytes: 1 << 26 }),
            pending_repairs: 3,
            older_state: Some(OlderState {
                node: "node-1".to_owned(),
                told_index: 9,
                index: 5,
                noticed_at_ms: 7,
                ..OlderState::default()
            }),
            setting_contradictions: vec![SettingContradiction {
                name: "layout".to_owned(),
                configured: "4+1".to_owned(),
                cluster: "4+2".to_owned(),
            }],
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn unknown_figures_are_not_shown_as_zero() {
        let counting = Some(super::Counting { totals: true, redundancy: true, ..Default::default() });
        let text = ClusterStatus::from(GetStatusResponse { counting, ..GetStatusResponse::default() }).text();
        assert!(text.contains("still counting") && !text.contains("lost: 0") && !text.contains("0 keys"), "{text}");
    }

    #[test]
    fn missing_nodes_are_not_shown_as_lack_of_space() {
        let mut status = GetStatusResponse { older_state: None, ..response() };
        status.nodes[0].set_intended_state(NodeState::Draining);
        let text = ClusterStatus::from(status).text();
        assert!(text.contains("stored, free space unknown until") && text.contains("dead (draining)"), "{text}");
    }

    #[test]
    fn json_fields_are_stable() {
        let json = serde_json::to_string(&ClusterStatus::from(response())).unwrap();
        let (fields, health) = json.split_once(r#","health":"#).unwrap();
        assert!(health.starts_with(r#"{"level":"critical","problems":[{"kind":"files_lost","#), "{health}");
        assert_eq!(
            fields,
            concat!(
                r#"{"cluster":"01010101-0101-0101-0101-010101010101","layout":"4+2","#,
                r#""masters":[{"name":"master-1","address":"127.0.0.1:7001","state":"active","elected":true,"raft_leader":true,"#,
                r#""disk_free_bytes":null,"disk_floor_bytes":null,"version":"","encryption":"unknown"}],"#,
                r#""nodes":[{"name":"node-1","id":"02020202-0202-0202-0202-020202020202","address":"127.0.0.1:7011","#,
                r#""state":"dead","intended":"active","used_bytes":14,"limit_bytes":200,"locality":"rack=r1","version":"","#,
                r#""host":"","slow":false,"offline_devices":[],"encryption":"unknown"}],"#,
                r#""redundancy":{"0":0,"1":3,"2":4,"lost":1},"lost_keys":["a b"],"#,
                r#""failure_domains":[{"level":"dc","domains":3,"endangered_blobs":2}],"pending_repairs":3,"keys":8,"stored_bytes":0,"free_bytes":0,"#,
                r#""total_bytes":0,"sessions":0,"open_transactions":0,"older_state":{"node":"node-1","told_index":9,"#,
                r#""index":5,"noticed_at_ms":7},"#,
                r#""setting_contradictions":[{"name":"layout","configured":"4+1","cluster":"4+2"}],"shortage":null,"warnings":[]"#
            )
        );
    }

    #[test]
    fn nodes_are_sorted_by_name_and_number() {
        let named = |name: &str| NodeInfo { name: name.to_owned(), ..NodeInfo::default() };
        let nodes = ["node-10", "node-2", "annex", "node-1"].map(named).to_vec();
        let status = ClusterStatus::from(GetStatusResponse { nodes, ..GetStatusResponse::default() });
        let shown: Vec<&str> = status.nodes.iter().map(|node| node.summary.name.as_str()).collect();
        assert_eq!(shown, ["annex", "node-1", "node-2", "node-10"]);
    }

    #[test]
    fn text_shows_deviations_from_the_intended_state() {
        let text = ClusterStatus::from(response()).text();
        assert!(text.starts_with("The metadata is outdated: node-1 has seen"), "{text}");
        assert!(
            text.contains("Losing one dc now would make up to 2 files unreadable") && text.contains("Lost   a b"),
            "{text}"
        );
        assert!(text.contains("configuration sets layout = 4+1, but the cluster uses 4+2"), "{text}");
        assert!(text.contains(" dead  ") && text.contains("lost: 1   2 spare: 4   1 spare: 3   0 spare: 0"), "{text}");
    }
}
