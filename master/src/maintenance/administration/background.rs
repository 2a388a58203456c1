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
use tokio::time::Instant;

use super::node_walk::NodeWalk;
use crate::maintenance::countdown::Countdown;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::long_scan::LongScan;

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

struct Run<I, T> {
    inputs: I,
    walk: Arc<NodeWalk>,
    countdown: Countdown,
    scan: Arc<LongScan<T>>,
    /// Whether the plan has outlasted a request.
    is_long: bool,
    is_previewed: bool,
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
        self.get_with_walk(place, NodeWalk::new(place), purpose, inputs, compute).await
    }

    /// Like [`Self::get`], for a plan whose `walk` covers further places. `inputs` must then name them.
    pub(super) async fn get_with_walk(
        &self,
        place: ChunkPlace,
        walk: NodeWalk,
        purpose: Purpose,
        inputs: I,
        compute: impl FnOnce(&State<'_>, &NodeWalk) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, Failure> {
        let (scan, is_valid) = {
            let mut runs = self.runs.lock();
            runs.retain(|at, run| {
                let is_spent = *at == place && run.is_previewed && purpose == Purpose::Preview;
                run.scan.end().is_none_or(|end| run.is_long && !is_spent && end.at.elapsed() < RESULT_LIFETIME)
            });
            let run = match runs.remove(&place) {
                Some(run) => run,
                None if runs.values().filter(|run| run.scan.end().is_none()).count() >= RUNNING_LIMIT => {
                    let why = format!("{RUNNING_LIMIT} other plans are being computed; try again when one has ended");
                    return Err(Refusal::NotReady { why }.into());
                }
                None => self.start(walk, inputs.clone(), compute)?,
            };
            let run = runs.entry(place).or_insert(run);
            (Arc::clone(&run.scan), run.inputs == inputs)
        };
        let result = scan.wait(Instant::now() + REQUEST_WAIT).await;
        let has_ended = result.is_some();
        let (mut runs, mut examined) = (self.runs.lock(), 0);
        if let Some(run) = runs.get_mut(&place).filter(|run| Arc::ptr_eq(&run.scan, &scan)) {
            (run.is_long, run.is_previewed) = (run.is_long || !has_ended, has_ended);
            examined = run.walk.examined();
            // Other inputs discard a plan only at its end, so that a node's brief absence does not restart it.
            if has_ended && (purpose == Purpose::Decision || !is_valid || run.scan.end().is_none()) {
                runs.remove(&place);
            }
        }
        result.filter(|_| is_valid).ok_or_else(|| Refusal::planning(examined))?
    }

    fn start(
        &self,
        walk: NodeWalk,
        inputs: I,
        compute: impl FnOnce(&State<'_>, &NodeWalk) -> Result<T, StateError> + Send + 'static,
    ) -> Result<Run<I, T>, StateError> {
        let walk = Arc::new(walk);
        let reader = Arc::clone(&walk);
        let scan = Arc::new(LongScan::start(self.ledger.view()?.into(), move |state| compute(&state, &reader)));
        Ok(Run { inputs, walk, countdown: Countdown::default(), scan, is_long: false, is_previewed: false })
    }

    /// Waits for a long plan like [`Self::get`], without using it.
    pub(super) async fn await_end(&self, place: ChunkPlace) -> Result<(), Refusal> {
        let watched = |run: &Run<I, T>| run.is_long.then(|| (Arc::clone(&run.scan), Arc::clone(&run.walk)));
        let Some((scan, walk)) = self.runs.lock().get(&place).and_then(watched) else { return Ok(()) };
        scan.wait(Instant::now() + REQUEST_WAIT).await.map(drop).ok_or_else(|| Refusal::planning(walk.examined()))
    }

    /// Discards the plan for `place`. It stops when no request waits for it.
    pub(super) fn cancel(&self, place: ChunkPlace) {
        self.runs.lock().remove(&place);
    }

    /// Returns the progress of the running plan for `place`, which has `total_chunks`.
    pub(super) fn progress(&self, place: ChunkPlace, total_chunks: Option<u64>) -> Option<wire::PlanProgress> {
        let runs = self.runs.lock();
        let run = runs.get(&place).filter(|run| run.scan.end().is_none())?;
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
