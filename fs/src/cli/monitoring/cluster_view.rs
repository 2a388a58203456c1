use bytes::Bytes;
use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::VERSION;
use cairn_proto::wire::{GetHealStatusResponse, GetStatusResponse, LeaderLease, MasterStatus, NamedNodeEvent};
use serde::Serialize;

use super::throughput::{POINT_INTERVAL, Point, Throughput};
use crate::cli::admin::{ClusterStatus, Health, MasterLine};
use crate::cli::maintenance::HealStatus;
use crate::cli::node::Event;
use crate::cli::output::by_name;
use crate::client::ClientError;

/// What a master knows by itself.
pub(super) struct Seen<'a> {
    /// Its name.
    pub(super) by: &'a str,
    pub(super) masters: Vec<MasterStatus>,
    pub(super) lease: Option<LeaderLease>,
    pub(super) term: u64,
}

/// What the elected master says.
pub(super) struct ClusterNews {
    pub(super) status: GetStatusResponse,
    pub(super) heal: GetHealStatusResponse,
    pub(super) events: Vec<NamedNodeEvent>,
}

/// What the status page shows. Its parts are those that the commands print with `--json`.
#[derive(Debug, Serialize)]
pub(super) struct ClusterView {
    /// Milliseconds since 1970, by the clock of the master that was asked.
    at_ms: u64,
    /// The master that was asked.
    master: String,
    version: &'static str,
    /// Why the elected master says nothing.
    trouble: Option<String>,
    /// Present even if `cluster` is not.
    health: Health,
    masters: Vec<MasterLine>,
    lease: Option<Lease>,
    cluster: Option<ClusterStatus>,
    heal: Option<HealStatus>,
    /// The latest first.
    events: Vec<NodeEvent>,
    point_interval_s: u64,
    /// The oldest first.
    throughput: Vec<Option<Point>>,
}

/// A serialized [`ClusterView`].
#[derive(Debug, Clone)]
pub(super) struct ViewJson {
    pub(super) full: Bytes,
    /// Without key names.
    pub(super) public: Bytes,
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
    pub(super) fn new(seen: Seen<'_>, news: Result<ClusterNews, ClientError>, throughput: &Throughput) -> Self {
        let (trouble, news) = match news {
            Ok(news) => (None, Some(news)),
            Err(error) => (Some(error.to_string()), None),
        };
        let masters = news.as_ref().map_or(seen.masters, |news| news.status.masters.clone());
        let (cluster, heal, events) = match news {
            Some(ClusterNews { status, heal, events }) => {
                let heal = HealStatus::new(heal, &status);
                (Some(ClusterStatus::from(status)), Some(heal), events)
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
            master: seen.by.to_owned(),
            version: VERSION,
            trouble,
            masters: by_name(masters.into_iter().map(MasterLine::from), MasterLine::name),
            lease: seen.lease.map(|lease| Lease { epoch: lease.epoch, term: seen.term, since_ms: lease.start_at_ms }),
            cluster,
            heal,
            events: events.into_iter().filter_map(NodeEvent::of).collect(),
            point_interval_s: POINT_INTERVAL.as_secs(),
            throughput: throughput.points().collect(),
        }
    }

    /// Serializes the view with and without key names.
    pub(super) fn into_json(mut self) -> ViewJson {
        let json = |view: &Self| Bytes::from(serde_json::to_vec(view).expect("a view has only text and numbers"));
        let full = json(&self);
        if let Some(cluster) = &mut self.cluster {
            cluster.hide_key_names();
        }
        ViewJson { full, public: json(&self) }
    }
}

impl NodeEvent {
    fn of(named: NamedNodeEvent) -> Option<Self> {
        Some(Self { node: named.node, event: named.event?.into() })
    }
}
