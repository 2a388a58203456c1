use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::wire::NodeState;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::Domains;
use super::census::{Census, compute_census};
use crate::clock::Clock;
use crate::cluster::nodes::Nodes;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::host::{HOST_LABEL, labelled_host};
use crate::state::ledger::{Ledger, stopping};

/// Minimum pause between censuses, as a multiple of the last one's duration. Counting thus uses at most a fifth of one
/// thread.
const PAUSE_FACTOR: u32 = 4;
/// If the last census took longer than this, requests get the cached result while a new census runs in the background.
const BACKGROUND_THRESHOLD: Duration = Duration::from_millis(250);
/// Maximum time that a request waits for a census before it fails with `NotReady`. Clients time out after 2 s.
const WAIT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Age from which a cached census is marked as out of date.
const OUTDATED_AFTER: Duration = Duration::from_secs(2);
/// Age from which a request waits for a new census, if that is likely to finish in time.
const REFRESH_AFTER: Duration = Duration::from_secs(10);

/// A census with its completion time and duration.
struct TimedCensus {
    census: Census,
    at: Instant,
    cost: Duration,
}

impl TimedCensus {
    /// Returns the census, marked with the age of its view if that is out of date at `now`.
    fn marked(&self, now: Instant) -> Census {
        let age = now.saturating_duration_since(self.at) + self.cost;
        Census { age_s: (age >= OUTDATED_AFTER).then_some(age.as_secs()), ..self.census.clone() }
    }
}

/// Computes a census on demand and caches it for a time proportional to its cost.
pub(crate) struct CensusCache {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    last: Mutex<Option<TimedCensus>>,
    compute_lock: Arc<tokio::sync::Mutex<()>>,
}

enum CachedCensus {
    Fresh(Census),
    Stale(Census),
    Unusable,
}

impl CensusCache {
    /// Creates an empty cache.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>, nodes: Arc<Nodes>) -> Self {
        Self { ledger, clock, nodes, last: Mutex::default(), compute_lock: Arc::default() }
    }

    /// Returns a recent census, or an earlier one that is marked with its age while a new one is computed.
    pub(crate) async fn census(self: &Arc<Self>) -> Result<Census, Failure> {
        match self.last() {
            CachedCensus::Fresh(census) => return Ok(census),
            CachedCensus::Stale(census) => {
                if let Ok(compute_lock) = Arc::clone(&self.compute_lock).try_lock_owned() {
                    self.spawn_census(compute_lock);
                }
                return Ok(census);
            }
            CachedCensus::Unusable => {}
        }
        timeout(WAIT_TIMEOUT, self.wait_for_census()).await.unwrap_or_else(|_| {
            if let Some(taken) = &*self.last.lock() {
                return Ok(taken.marked(self.clock.now()));
            }
            let why =
                "the master is still counting files, as it does after each election; try again shortly".to_owned();
            Err(Refusal::NotReady { why }.into())
        })
    }

    async fn wait_for_census(self: &Arc<Self>) -> Result<Census, Failure> {
        let compute_lock = Arc::clone(&self.compute_lock).lock_owned().await;
        match self.last() {
            CachedCensus::Fresh(census) | CachedCensus::Stale(census) => Ok(census),
            CachedCensus::Unusable => self.spawn_census(compute_lock).await.map_err(|_| stopping())?,
        }
    }

    /// Starts a census in its own task. The task continues if the request is cancelled, so that the next request can
    /// use the result.
    fn spawn_census(self: &Arc<Self>, compute_lock: OwnedMutexGuard<()>) -> JoinHandle<Result<Census, Failure>> {
        let cache = Arc::clone(self);
        tokio::spawn(async move {
            let _guard = compute_lock;
            cache.compute().await.inspect_err(|error| tracing::warn!(%error, "cannot compute cluster statistics"))
        })
    }

    fn last(&self) -> CachedCensus {
        let now = self.clock.now();
        let is_worth_waiting = |taken: &TimedCensus| {
            taken.cost <= BACKGROUND_THRESHOLD || (taken.cost < WAIT_TIMEOUT && now >= taken.at + REFRESH_AFTER)
        };
        match &*self.last.lock() {
            Some(taken) if now < taken.at + taken.cost * PAUSE_FACTOR => CachedCensus::Fresh(taken.marked(now)),
            Some(taken) if !is_worth_waiting(taken) => CachedCensus::Stale(taken.marked(now)),
            _ => CachedCensus::Unusable,
        }
    }

    async fn compute(&self) -> Result<Census, Failure> {
        let start = self.clock.now();
        let view = self.ledger.view()?;
        let (domains, absent) = (self.domains(), self.nodes.absent_chunks().clone());
        let counting = tokio::task::spawn_blocking(move || compute_census(&State(view.as_ref()), &domains, &absent));
        let census = counting.await.map_err(|_| stopping())??;
        let at = self.clock.now();
        *self.last.lock() = Some(TimedCensus { census: census.clone(), at, cost: at.saturating_duration_since(start) });
        Ok(census)
    }

    /// Returns the failure domains of all nodes that are neither dead nor removed.
    fn domains(&self) -> Domains {
        let members = self.nodes.members_with_state();
        let counted = members.iter().filter(|(_, state)| !matches!(state, NodeState::Dead | NodeState::Removed));
        // An election restarts the timeouts, which makes a dead node only suspect.
        let counted = counted.filter(|(member, _)| !member.was_last_seen_dead());
        let mut domains = Domains::of(counted.map(|(member, _)| (member.place(), member.locality())));
        // Otherwise one host that is labelled as several racks would count as several hosts.
        if members.iter().all(|(member, _)| labelled_host(&member.node).is_none()) {
            domains.drop_redundant_level(HOST_LABEL);
        }
        domains
    }
}
