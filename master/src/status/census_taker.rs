use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::wire::NodeState;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::Domains;
use super::census::{Census, take_census};
use crate::clock::Clock;
use crate::failure::Failure;
use crate::ledger::Ledger;
use crate::nodes::Nodes;
use crate::state::State;

/// Minimum pause between censuses, as a multiple of the last one's duration. Counting thus uses at most a fifth of one
/// thread.
const PAUSE_PER_COST: u32 = 4;
/// If the last census took longer than this, requests get the cached result while a new census runs in the background.
const WAITED_FOR: Duration = Duration::from_millis(250);
/// Maximum time that a request waits for a census before it fails with `NotReady`. Clients time out after 2 s.
const FIRST_LIMIT: Duration = Duration::from_millis(1500);

/// A census with its completion time and duration.
struct TimedCensus {
    census: Census,
    at: Instant,
    cost: Duration,
}

/// Computes a census on demand and caches it for a time proportional to its cost.
pub struct CensusTaker {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    last: Mutex<Option<TimedCensus>>,
    taking: Arc<tokio::sync::Mutex<()>>,
}

enum Last {
    Good(Census),
    Old(Census),
    Useless,
}

impl CensusTaker {
    /// Creates an empty cache.
    pub fn new(ledger: Ledger, clock: Arc<dyn Clock>, nodes: Arc<Nodes>) -> Self {
        Self { ledger, clock, nodes, last: Mutex::default(), taking: Arc::default() }
    }

    /// Returns a recent census. Its maximum age is proportional to the time that a census takes.
    pub async fn census(self: &Arc<Self>) -> Result<Census, Failure> {
        match self.last() {
            Last::Good(census) => return Ok(census),
            Last::Old(census) => {
                if let Ok(taking) = Arc::clone(&self.taking).try_lock_owned() {
                    self.begin(taking);
                }
                return Ok(census);
            }
            Last::Useless => {}
        }
        timeout(FIRST_LIMIT, self.first()).await.unwrap_or_else(|_| {
            let why =
                "the master is still counting files, as it does after each election; try again shortly".to_owned();
            Err(Refusal::NotReady { why }.into())
        })
    }

    async fn first(self: &Arc<Self>) -> Result<Census, Failure> {
        let taking = Arc::clone(&self.taking).lock_owned().await;
        match self.last() {
            Last::Good(census) | Last::Old(census) => Ok(census),
            Last::Useless => self.begin(taking).await.map_err(|_| stopping())?,
        }
    }

    /// Starts a census in its own task. The task continues if the request is cancelled, so that the next request can
    /// use the result.
    fn begin(self: &Arc<Self>, taking: OwnedMutexGuard<()>) -> JoinHandle<Result<Census, Failure>> {
        let taker = Arc::clone(self);
        tokio::spawn(async move {
            let _taking = taking;
            taker.take().await.inspect_err(|error| tracing::warn!(%error, "cannot compute cluster statistics"))
        })
    }

    fn last(&self) -> Last {
        match &*self.last.lock() {
            Some(taken) if self.clock.now() < taken.at + taken.cost * PAUSE_PER_COST => {
                Last::Good(taken.census.clone())
            }
            Some(taken) if taken.cost > WAITED_FOR => Last::Old(taken.census.clone()),
            _ => Last::Useless,
        }
    }

    async fn take(&self) -> Result<Census, Failure> {
        let start = self.clock.now();
        let view = self.ledger.view()?;
        let (domains, absent) = (self.domains(), self.nodes.absent_chunks().clone());
        let counting = tokio::task::spawn_blocking(move || take_census(&State(view.as_ref()), &domains, &absent));
        let census = counting.await.map_err(|_| stopping())??;
        let at = self.clock.now();
        *self.last.lock() = Some(TimedCensus { census: census.clone(), at, cost: at.saturating_duration_since(start) });
        Ok(census)
    }

    /// Returns the failure domains of all nodes that are neither dead nor removed.
    fn domains(&self) -> Domains {
        let members = self.nodes.members_with_state();
        let counted = members.into_iter().filter(|(_, state)| !matches!(state, NodeState::Dead | NodeState::Removed));
        Domains::of(counted.map(|(member, _)| (member.place(), member.locality())))
    }
}

fn stopping() -> Refusal {
    Refusal::NotReady { why: "this master is stopping".to_owned() }
}
