//! Runs the probes of the links between hosts, and adds their results to the status.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::{CALL_TIMEOUT, LinkProber};
use cairn_proto::wire::links_client::LinksClient;
use cairn_proto::wire::{
    Evidence, GetStatusResponse, LinkFault, LinkResult, LinkTarget, MasterState, MasterStatus, ProbeLinksRequest,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::{Status, async_trait};

use crate::cluster::links::{Daemon, LinkTable, PROBE_INTERVAL, Probe, Roster, is_slow};
use crate::cluster::nodes::Nodes;
use crate::server::group_status::Group;
use crate::state::failure::Failure;
use crate::state::host::host_of_address;
use crate::state::job::{Job, JobSpec};

/// Time for which a status waits for current results. A probe takes about eight round trips.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a host to receive a request and return the results, besides that of the probe.
const REQUEST_MARGIN: Duration = CALL_TIMEOUT;
/// Minimum pause between the job's rounds, each of which reads the whole roster.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of hosts that probe at once.
const MAX_CONCURRENT_PROBES: usize = 256;
/// Timeout of the probe of a master that Raft cannot reach. It is enough for a round trip of about 5 s.
const DISTANT_TIMEOUT: Duration = Duration::from_secs(45);

/// The links of one election.
#[derive(Default)]
pub(crate) struct LinkMonitor {
    table: Mutex<LinkTable>,
    /// The links to the masters that answer a probe, but too late for Raft.
    distant: Mutex<Vec<LinkFault>>,
    /// Notified if a probe may have become due.
    wanted: Notify,
    recorded: watch::Sender<()>,
}

impl LinkMonitor {
    /// Returns the faulty and unknown links between the daemons that respond according to `status`.
    pub(crate) fn evidence(&self, status: &GetStatusResponse, wanted_at: Option<Instant>) -> Evidence {
        let roster = Roster::of(&status.masters, &status.nodes);
        let mut table = self.table.lock();
        table.set_roster(roster);
        let mut evidence = table.evidence(wanted_at, Instant::now());
        let is_current = |fault: &&LinkFault| unreachable(&status.masters).any(|master| master.address == fault.target);
        evidence.link_faults.extend(self.distant.lock().iter().filter(is_current).cloned());
        if !evidence.unknown.is_empty() {
            self.wanted.notify_one();
        }
        evidence
    }

    /// Has the hosts probe their links, and waits briefly for the results. Returns the time for [`Self::evidence`].
    pub(crate) async fn confirm(&self) -> Instant {
        let (now, mut recorded) = (Instant::now(), self.recorded.subscribe());
        self.table.lock().request_current(now);
        self.wanted.notify_one();
        // The evidence lists the results that are late.
        let _ = timeout_at(now + CONFIRM_TIMEOUT, recorded.wait_for(|()| !self.table.lock().awaits_results(now))).await;
        now
    }
}

/// The means by which a master probes links.
#[derive(Clone)]
pub(super) struct LinkProbing {
    pub(super) group: Arc<dyn Group>,
    pub(super) prober: LinkProber,
}

impl LinkProbing {
    /// Creates the job that keeps `monitor` current.
    pub(super) fn job(self, monitor: Arc<LinkMonitor>, nodes: Arc<Nodes>) -> impl Job {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_PROBES));
        LinkJob { probing: self, monitor, nodes, permits, running: JoinSet::new(), measuring: JoinSet::new() }
    }
}

struct LinkJob {
    probing: LinkProbing,
    monitor: Arc<LinkMonitor>,
    nodes: Arc<Nodes>,
    permits: Arc<Semaphore>,
    /// Each host has a task of its own, so that one which hangs delays no other.
    running: JoinSet<()>,
    /// The probe of the unreachable masters. A dead one would delay the results of any probe that included it.
    measuring: JoinSet<()>,
}

#[async_trait]
impl Job for LinkJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("link probes", PROBE_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        while self.running.try_join_next().is_some() {}
        while self.measuring.try_join_next().is_some() {}
        let masters = self.probing.group.masters();
        let roster = Roster::of(&masters, &self.nodes.infos());
        if unreachable(&masters).next().is_none() {
            self.measuring.abort_all();
            self.monitor.distant.lock().clear();
        } else if self.measuring.is_empty() {
            self.measuring.spawn(find_distant(masters, self.probing.prober.clone(), Arc::clone(&self.monitor)));
        }
        let (probes, pause) = {
            let mut table = self.monitor.table.lock();
            table.set_roster(roster);
            self.nodes.cut_links.replace(table.cut_links());
            table.start_due(Instant::now())
        };
        for probe in probes {
            let (monitor, permits) = (Arc::clone(&self.monitor), Arc::clone(&self.permits));
            self.running.spawn(run(probe, self.probing.prober.clone(), monitor, permits));
        }
        Ok(pause)
    }

    async fn wake(&mut self) {
        sleep(MIN_PAUSE).await;
        self.monitor.wanted.notified().await;
    }
}

fn unreachable(masters: &[MasterStatus]) -> impl Iterator<Item = &MasterStatus> {
    masters.iter().filter(|master| master.state() == MasterState::Unreachable)
}

/// Tells the unreachable masters that are too far away from those that have stopped, which need other advice.
async fn find_distant(masters: Vec<MasterStatus>, prober: LinkProber, monitor: Arc<LinkMonitor>) {
    let Some(elected) = masters.iter().find(|master| master.elected) else { return };
    let next_start = Instant::now() + PROBE_INTERVAL;
    let target = |master: &MasterStatus| LinkTarget { address: master.address.clone(), is_master: true };
    let targets: Vec<LinkTarget> = unreachable(&masters).map(target).collect();
    let results = prober.probe(&targets, DISTANT_TIMEOUT).await;
    let fault = |(target, result): (LinkTarget, LinkResult)| {
        is_slow(&result).then(|| LinkFault {
            host: host_of_address(&elected.address),
            target: target.address,
            result: Some(result),
        })
    };
    *monitor.distant.lock() = targets.into_iter().zip(results).filter_map(fault).collect();
    sleep_until(next_start).await;
}

async fn run(probe: Probe, prober: LinkProber, monitor: Arc<LinkMonitor>, permits: Arc<Semaphore>) {
    let _permit = permits.acquire().await;
    let targets: Vec<LinkTarget> = probe.targets.iter().map(Daemon::target).collect();
    let results = if probe.source.is_elected {
        Some(prober.probe(&targets, LinkProber::TIMEOUT).await)
    } else {
        let results = request(&prober, &probe.source, targets).await;
        results
            .inspect_err(|error| tracing::debug!(source = ?probe.source, %error, "a host did not probe its links"))
            .ok()
    };
    let needs_round = {
        let mut table = monitor.table.lock();
        let was_cut = table.cut_links().next().is_some();
        table.record(probe, results, Instant::now()) || was_cut
    };
    if needs_round {
        monitor.wanted.notify_one();
    }
    monitor.recorded.send_replace(());
}

async fn request(prober: &LinkProber, source: &Daemon, targets: Vec<LinkTarget>) -> Result<Vec<LinkResult>, Status> {
    let mut client = LinksClient::new(prober.channel(&source.target()).map_err(Status::invalid_argument)?);
    let count = targets.len();
    let response = timeout(LinkProber::TIMEOUT + REQUEST_MARGIN, client.probe_links(ProbeLinksRequest { targets }));
    let results = response.await.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner().results;
    if results.len() == count { Ok(results) } else { Err(Status::internal("the response lacks results")) }
}
