//! Computes plans in the background, because a plan for millions of chunks outlasts a request.
//!
//! The client repeats its request until the plan is finished. Only a request acts on a plan, so an interrupted command
//! changes nothing later.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::ChunkPlace;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::node_walk::NodeWalk;
use crate::maintenance::countdown::Countdown;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::{Ledger, stopping};

/// Time for which one request waits for a plan.
const REQUEST_WAIT: Duration = Duration::from_secs(5);
/// Time for which a long plan is kept after its end.
const RESULT_LIFETIME: Duration = Duration::from_mins(1);
/// Maximum number of plans of one kind that are computed at once.
const RUNNING_LIMIT: usize = 4;

/// The reason why a request needs a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Preview,
    /// The decision may use a long plan that was just previewed. A new one would be as old when it ends.
    Decision,
}

/// The plans of type `T`, by node. `I` holds what a plan assumes about the cluster's nodes.
pub(super) struct Plans<I, T> {
    ledger: Ledger,
    runs: Mutex<HashMap<ChunkPlace, Run<I, T>>>,
}

/// The result of a plan and the time of its end, once it has ended.
type Outcome<T> = watch::Receiver<Option<(Result<T, StateError>, Instant)>>;

struct Run<I, T> {
    inputs: I,
    walk: Arc<NodeWalk>,
    countdown: Countdown,
    outcome: Outcome<T>,
    /// Whether the plan has outlasted a request.
    is_long: bool,
    is_previewed: bool,
    _cancel: DropGuard,
}

impl<I, T> Run<I, T> {
    fn is_running(&self) -> bool {
        self.outcome.borrow().is_none()
    }
}

impl<I: Clone + PartialEq, T: Clone + Send + Sync + 'static> Plans<I, T> {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self { ledger, runs: Mutex::default() }
    }

    /// Returns the plan for `place` and `inputs`, and starts `compute` unless a plan is under way. Fails with
    /// [`Refusal::planning`] if the request must be repeated.
    pub(super) async fn get(
        &self,
        place: ChunkPlace,
        purpose: Purpose,
        inputs: I,
        compute: impl FnOnce(&State<'_>, &NodeWalk) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, Failure> {
        let (mut outcome, is_valid) = {
            let mut runs = self.runs.lock();
            runs.retain(|at, run| {
                let is_spent = *at == place && run.is_previewed && purpose == Purpose::Preview;
                let ended = run.outcome.borrow().as_ref().map(|(_, ended)| *ended);
                ended.is_none_or(|ended| run.is_long && !is_spent && ended.elapsed() < RESULT_LIFETIME)
            });
            let run = match runs.remove(&place) {
                Some(run) => run,
                None if runs.values().filter(|run| run.is_running()).count() >= RUNNING_LIMIT => {
                    let why = format!("{RUNNING_LIMIT} other plans are being computed; try again when one has ended");
                    return Err(Refusal::NotReady { why }.into());
                }
                None => self.start(place, inputs.clone(), compute)?,
            };
            let run = runs.entry(place).or_insert(run);
            (run.outcome.clone(), run.inputs == inputs)
        };
        let has_ended = timeout(REQUEST_WAIT, outcome.wait_for(Option::is_some)).await.is_ok();
        let (mut runs, mut examined) = (self.runs.lock(), 0);
        if let Some(run) = runs.get_mut(&place).filter(|run| run.outcome.same_channel(&outcome)) {
            (run.is_long, run.is_previewed) = (run.is_long || !has_ended, has_ended);
            examined = run.walk.examined();
            // Other inputs discard a plan only at its end, so that a node's brief absence does not restart it.
            if has_ended && (purpose == Purpose::Decision || !is_valid || run.is_running()) {
                runs.remove(&place);
            }
        }
        if !(has_ended && is_valid) {
            return Err(Refusal::planning(examined).into());
        }
        let (result, _) = outcome.borrow().clone().ok_or_else(stopping)?;
        Ok(result?)
    }

    fn start(
        &self,
        place: ChunkPlace,
        inputs: I,
        compute: impl FnOnce(&State<'_>, &NodeWalk) -> Result<T, StateError> + Send + 'static,
    ) -> Result<Run<I, T>, StateError> {
        let (view, stop) = (self.ledger.view()?, CancellationToken::new());
        let walk = Arc::new(NodeWalk::new(place, stop.clone()));
        let (reader, (sender, outcome)) = (Arc::clone(&walk), watch::channel(None));
        tokio::task::spawn_blocking(move || {
            sender.send_replace(Some((compute(&State(view.as_ref()), &reader), Instant::now())));
        });
        let countdown = Countdown::default();
        Ok(Run { inputs, walk, countdown, outcome, is_long: false, is_previewed: false, _cancel: stop.drop_guard() })
    }

    /// Waits for a long plan like [`Self::get`], without using it.
    pub(super) async fn await_end(&self, place: ChunkPlace) -> Result<(), Refusal> {
        let watched = |run: &Run<I, T>| run.is_long.then(|| (run.outcome.clone(), Arc::clone(&run.walk)));
        let Some((mut outcome, walk)) = self.runs.lock().get(&place).and_then(watched) else { return Ok(()) };
        let ended = timeout(REQUEST_WAIT, outcome.wait_for(Option::is_some)).await.map(drop);
        ended.map_err(|_| Refusal::planning(walk.examined()))
    }

    /// Stops the plan for `place`.
    pub(super) fn cancel(&self, place: ChunkPlace) {
        self.runs.lock().remove(&place);
    }

    /// Returns the progress of the running plan for `place`, which has `total_chunks`.
    pub(super) fn progress(&self, place: ChunkPlace, total_chunks: Option<u64>) -> Option<wire::PlanProgress> {
        let runs = self.runs.lock();
        let run = runs.get(&place).filter(|run| run.is_running())?;
        let examined_chunks = run.walk.examined().min(total_chunks.unwrap_or(u64::MAX));
        let eta_s = total_chunks.and_then(|total| run.countdown.record(Instant::now(), total - examined_chunks));
        Some(wire::PlanProgress { examined_chunks, total_chunks, eta_s })
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{IncarnationId, NodeId};

    use super::Purpose::{Decision, Preview};
    use super::{ChunkPlace, Plans, REQUEST_WAIT, Refusal};
    use crate::fakes::{ledger, refusal};

    /// Starts a plan for the input 1, which outlasts its request and then returns "long".
    async fn start_long(plans: &Plans<u8, &'static str>, place: ChunkPlace) {
        let (finish, finished) = std::sync::mpsc::channel();
        let request = plans.get(place, Preview, 1, move |_, _| Ok(finished.recv().unwrap()));
        let (response, ()) = tokio::join!(biased; request, tokio::time::advance(2 * REQUEST_WAIT));
        assert_eq!(refusal(response), Refusal::planning(0));
        assert!(plans.progress(place, None).is_some());
        finish.send("long").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn long_plan_serves_one_preview_and_one_decision_with_the_same_inputs() {
        let place = ChunkPlace { node: NodeId::generate(), incarnation: IncarnationId::generate() };
        let plans = Plans::new(ledger());
        for requests in [
            [(Preview, 1, Some("long")), (Decision, 1, Some("long")), (Decision, 1, Some("c"))],
            [(Preview, 1, Some("long")), (Preview, 1, Some("b")), (Decision, 1, Some("c"))],
            [(Preview, 1, Some("long")), (Decision, 2, None), (Decision, 2, Some("c"))],
        ] {
            start_long(&plans, place).await;
            for ((purpose, inputs, expected), fresh) in requests.into_iter().zip(["a", "b", "c"]) {
                assert_eq!(plans.get(place, purpose, inputs, move |_, _| Ok(fresh)).await.ok(), expected);
            }
        }
    }
}
