use std::sync::Arc;
use std::time::Duration;

use cairn_master::Config;
use cairn_master::backups::BackupStatus;
use cairn_master::store::{MemberStatus, ReplicatedStore};
use cairn_proto::wire;
use futures_util::future::{try_join, try_join3};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::task::AbortOnDropHandle;

use super::cluster_metrics::measure_cluster;
use super::cluster_view::{ClusterNews, ClusterView, Seen, ViewJson};
use super::throughput::{POINT_INTERVAL, Sample, Throughput};
use super::{HttpPage, Monitored, Reading};
use crate::cli::admin::Health;
use crate::cli::output::Failure;
use crate::client::{Client, ClientOptions};

const STATUS_PAGE: &str = include_str!("status_page.html");
/// How long the elected master has to answer what is asked for a page or a scrape.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// All who look at the page within this time see the same.
const VIEW_LIFETIME: Duration = Duration::from_secs(1);
/// Events of nodes that the page shows.
const SHOWN_EVENTS: u32 = 12;

/// A master as it sees itself, and the cluster as the elected one sees it.
pub(crate) struct MasterMonitor {
    name: String,
    id: u64,
    store: Arc<ReplicatedStore>,
    /// All zero without rotating backups.
    backups: Arc<BackupStatus>,
    backup_interval: Duration,
    /// Asks the elected master, whether that is this one or another.
    client: Client,
    throughput: Arc<Mutex<Throughput>>,
    view: tokio::sync::Mutex<Option<(Instant, ViewJson)>>,
    _sampling: AbortOnDropHandle<()>,
}

impl MasterMonitor {
    /// Of a master that is open.
    pub(crate) async fn start(
        config: &Config,
        store: Arc<ReplicatedStore>,
        backups: Option<Arc<BackupStatus>>,
    ) -> Result<Self, Failure> {
        let own = config.address.clone().unwrap_or_else(|| config.listen.clone());
        let others = config.members.iter().map(|member| member.address.clone()).chain(config.join.iter().cloned());
        let options = ClientOptions {
            deadline: ANSWER_LIMIT,
            unanswered_limit: ANSWER_LIMIT,
            protection: config.protection()?,
            ..ClientOptions::new(std::iter::once(own).chain(others).collect(), format!("monitoring of {}", config.name))
        };
        let client = Client::open(options).await?;
        let throughput = Arc::new(Mutex::new(Throughput::default()));
        let sampling = tokio::spawn(sample(client.clone(), Arc::clone(&store), Arc::clone(&throughput)));
        Ok(Self {
            name: config.name.clone(),
            id: config.id,
            store,
            backup_interval: if backups.is_some() { config.backup.every } else { Duration::ZERO },
            backups: backups.unwrap_or_default(),
            client,
            throughput,
            view: tokio::sync::Mutex::default(),
            _sampling: AbortOnDropHandle::new(sampling),
        })
    }

    fn elected(&self) -> Option<MemberStatus> {
        self.store.members_status().into_iter().find(|status| status.elected)
    }

    fn measure_backups(&self, reading: &Reading) {
        let interval = "Configured time between rotating backups; 0 if this master writes none";
        reading.gauge("cairn_master_backup_interval_seconds", interval, self.backup_interval.as_secs());
        let latest = "Time of the latest rotating backup that this master wrote or found while elected; 0 if none";
        reading.gauge("cairn_master_backup_timestamp_seconds", latest, self.backups.latest_unix_seconds());
        reading.counter("cairn_master_backup_failures_total", "Failed rotating backups", self.backups.failures());
    }

    /// What the status page shows, as JSON.
    async fn view(&self) -> ViewJson {
        let mut view = self.view.lock().await;
        if let Some((_, view)) = view.as_ref().filter(|(taken, _)| taken.elapsed() < VIEW_LIFETIME) {
            return view.clone();
        }
        let (status, heal) = (self.client.status(), self.client.heal_status());
        let news = try_join3(status, heal, self.client.activity(SHOWN_EVENTS)).await;
        let seen = Seen {
            by: &self.name,
            masters: self.store.members_status().into_iter().map(wire::MasterStatus::from).collect(),
            lease: self.store.lease(),
            term: self.store.raft_progress().term,
        };
        let news = news.map(|(status, heal, activity)| ClusterNews { status, heal, events: activity.events });
        let json = ClusterView::new(seen, news, &self.throughput.lock()).into_json();
        *view = Some((Instant::now(), json.clone()));
        json
    }
}

impl Monitored for MasterMonitor {
    async fn readiness(&self) -> Result<String, String> {
        match self.elected() {
            // It is asked as others ask it: it may be elected and still reading the state.
            Some(elected) if elected.member.id == self.id => match self.client.cluster_settings().await {
                Ok(_) => Ok("elected".to_owned()),
                Err(error) => Err(format!("elected, but {error}")),
            },
            Some(elected) => Ok(format!("follows {}, which is elected", elected.member.name)),
            None => Err("no master is elected: that takes a majority of them, which reach one another".to_owned()),
        }
    }

    async fn cluster_health(&self) -> Option<Health> {
        Some(match self.client.status().await {
            Ok(status) => Health::of(&status),
            Err(error) => Health::without_status(&error.to_string()),
        })
    }

    async fn measure(&self) -> Reading {
        let reading = Reading::default();
        reading.program("master");
        let progress = self.store.raft_progress();
        reading.gauge("cairn_raft_term", "Term of the Raft group", progress.term);
        reading.gauge("cairn_raft_last_log_index", "Last entry of this master's log", progress.last_index);
        reading.gauge("cairn_raft_applied_index", "Last entry that this master has applied", progress.applied_index);
        let own = self.store.members_status().into_iter().find(|status| status.member.id == self.id);
        let (leads, is_elected) = own.as_ref().map_or((false, false), |own| (own.raft_leader, own.elected));
        reading.gauge("cairn_raft_leader", "1 on the master that leads the Raft group", leads.into());
        if let Some(room) = own.and_then(|own| own.room) {
            reading.gauge("cairn_master_disk_free_bytes", "Free on the disk of the master's data", room.free_bytes);
            let floor = "With less free, the masters take nothing new";
            reading.gauge("cairn_master_disk_floor_bytes", floor, room.floor_bytes);
        }
        let epoch = self.store.lease().map_or(0, |lease| lease.epoch);
        reading.gauge("cairn_lease_epoch", "Number of times that the leader lease was taken", epoch);
        reading.gauge("cairn_master_elected", "1 on the master that is elected", is_elected.into());
        self.measure_backups(&reading);
        // Of the cluster the elected master alone speaks: what all say would be counted several times.
        if is_elected {
            match try_join(self.client.status(), self.client.heal_status()).await {
                Ok((status, heal)) => measure_cluster(&reading, &status, &heal),
                Err(error) => tracing::warn!(%error, "no metrics of the cluster"),
            }
        }
        reading
    }

    async fn page(&self, path: &str) -> Option<HttpPage> {
        match path {
            "/" => Some(HttpPage {
                content_type: "text/html; charset=utf-8",
                body: STATUS_PAGE.into(),
                administrator_body: None,
            }),
            "/status" => {
                let ViewJson { full, public } = self.view().await;
                let administrator_body = (full != public).then_some(full);
                Some(HttpPage { content_type: "application/json", body: public, administrator_body })
            }
            _ => None,
        }
    }
}

/// Notes how much is read and written. Every master does, so that an election costs nobody the last hour.
async fn sample(client: Client, store: Arc<ReplicatedStore>, throughput: Arc<Mutex<Throughput>>) {
    let mut ticks = interval(POINT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let sample = match client.activity(0).await {
            Ok(activity) => Some(Sample::new(Instant::now(), activity.traffic, store.raft_progress().applied_index)),
            Err(error) => {
                tracing::debug!(%error, "no point for the plots");
                None
            }
        };
        throughput.lock().add(sample);
    }
}
