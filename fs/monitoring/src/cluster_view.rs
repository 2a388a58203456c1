use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_client::ClientError;
use cairn_health::{ClusterStatus, Event, HealStatus, Health, MasterLine};
use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::build_version;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::{
    Device, GetHealStatusResponse, GetStatusResponse, LeaderLease, MasterState, MasterStatus, NamedNodeEvent, NodeInfo,
};
use cairn_report::{id_text, sort_by_name};
use serde::Serialize;

use crate::listings::Listings;
use crate::throughput::{POINT_INTERVAL, Throughput, ThroughputPoint};

/// Number of node events on the status page.
pub(crate) const SHOWN_EVENTS: u32 = 12;

/// Group state that a master knows locally, without contacting the elected master.
pub(crate) struct LocalState<'a> {
    /// Name of the local master.
    pub(crate) name: &'a str,
    pub(crate) masters: Vec<MasterStatus>,
    pub(crate) lease: Option<LeaderLease>,
    pub(crate) term: u64,
}

impl LocalState<'_> {
    /// Returns the masters as far as the local one knows them. A follower lists its last Raft leader as active even
    /// after that has died.
    fn confirmed_masters(&self) -> Vec<MasterStatus> {
        let mut masters = self.masters.clone();
        for master in masters.iter_mut().filter(|master| master.raft_leader && master.name != self.name) {
            master.set_state(MasterState::Unknown);
            (master.elected, master.raft_leader) = (false, false);
        }
        masters
    }
}

/// Status, repair progress and node events fetched from the elected master.
pub(crate) struct ClusterReport {
    pub(crate) status: GetStatusResponse,
    /// `None` for a viewer who is no administrator.
    pub(crate) heal: Option<GetHealStatusResponse>,
    pub(crate) events: Vec<NamedNodeEvent>,
}

/// Data for the status page, served at `/status`. `cluster` and `heal` match the commands' `--json` output.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterView {
    /// Time of this view by the serving master's clock, in milliseconds since the Unix epoch.
    at_ms: u64,
    /// Name of the master that served the request.
    master: String,
    version: &'static str,
    /// Error from the request to the elected master, if it failed.
    trouble: Option<String>,
    /// Cluster health; present even if `cluster` is null.
    health: Health,
    masters: Vec<MasterLine>,
    lease: Option<Lease>,
    cluster: Option<ClusterStatus>,
    heal: Option<HealStatus>,
    /// The devices of each node, by node id.
    devices: BTreeMap<String, Vec<Device>>,
    #[serde(flatten)]
    listings: Listings,
    /// Recent node events, newest first.
    events: Vec<NodeEvent>,
    point_interval_s: u64,
    /// Throughput history, oldest first.
    throughput: Vec<Option<ThroughputPoint>>,
}

/// A serialized [`ClusterView`].
#[derive(Debug, Clone)]
pub(crate) struct ViewJson {
    pub(crate) full: Bytes,
    /// The view without key names and list items, for non-administrators.
    pub(crate) public: Bytes,
}

#[derive(Debug, Serialize)]
struct Lease {
    epoch: u64,
    term: u64,
    since_ms: u64,
}

#[derive(Debug, Serialize)]
struct NodeEvent {
    node: String,
    #[serde(flatten)]
    event: Event,
}

impl ClusterView {
    pub(crate) fn new(
        local: LocalState<'_>,
        report: Result<ClusterReport, ClientError>,
        listings: Listings,
        throughput: &Throughput,
    ) -> Self {
        let (trouble, report) = match report {
            Ok(report) => (None, Some(report)),
            Err(error) => (Some(error.to_string()), None),
        };
        let masters = report.as_ref().map_or_else(|| local.confirmed_masters(), |report| report.status.masters.clone());
        let devices = report.iter().flat_map(|report| &report.status.nodes).map(devices_of).collect();
        let (cluster, heal, events) = match report {
            Some(ClusterReport { status, heal, events }) => {
                let heal = heal.map(|heal| HealStatus::new(heal, &status));
                (Some(ClusterStatus::from(status)), heal, events)
            }
            None => (None, None, Vec::new()),
        };
        let health = match &cluster {
            Some(cluster) => cluster.health().clone(),
            None => Health::without_status(trouble.as_deref().unwrap_or_default()),
        };
        Self {
            health,
            at_ms: SystemClock.unix_ms(),
            master: local.name.to_owned(),
            version: build_version(),
            trouble,
            masters: sort_by_name(masters.into_iter().map(MasterLine::from), MasterLine::name),
            lease: local.lease.map(|lease| Lease { epoch: lease.epoch, term: local.term, since_ms: lease.start_at_ms }),
            cluster,
            heal,
            devices,
            listings,
            events: events.into_iter().filter_map(NodeEvent::of).collect(),
            point_interval_s: POINT_INTERVAL.as_secs(),
            throughput: throughput.points().collect(),
        }
    }

    /// Serializes the view for administrators and for other viewers.
    pub(crate) fn into_json(mut self) -> ViewJson {
        let json =
            |view: &Self| Bytes::from(serde_json::to_vec(view).expect("a cluster view always serializes to JSON"));
        let full = json(&self);
        if let Some(cluster) = &mut self.cluster {
            cluster.hide_key_names();
        }
        self.listings = self.listings.into_totals();
        ViewJson { full, public: json(&self) }
    }
}

fn devices_of(node: &NodeInfo) -> (String, Vec<Device>) {
    (id_text(NodeId::from_wire(&node.id)), node.devices.clone())
}

impl NodeEvent {
    fn of(named: NamedNodeEvent) -> Option<Self> {
        Some(Self { node: named.node, event: named.event?.into() })
    }
}

#[test]
fn follower_does_not_vouch_for_its_last_leader() {
    let master = |name: &str, raft_leader| MasterStatus {
        name: name.to_owned(),
        state: MasterState::Active.into(),
        raft_leader,
        ..MasterStatus::default()
    };
    let states = |name| {
        let local = LocalState { name, masters: vec![master("a", true), master("b", false)], lease: None, term: 1 };
        local.confirmed_masters().iter().map(MasterStatus::state).collect::<Vec<_>>()
    };
    assert_eq!(states("a"), [MasterState::Active; 2]);
    assert_eq!(states("b"), [MasterState::Unknown, MasterState::Active]);
}
