//! Collects the figures for one status request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::Pool;
use cairn_proto::wire::{self, NodeState, StatusScope};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout_at};

use super::domains::Domains;
use super::hardware::Hardware;
use super::on_demand::{OnDemand, Request, SHORT_COUNT_RECORDS, WAIT_TIMEOUT};
use super::redundancy::{Availability, Redundancy};
use super::space_usage::SpaceUsage;
use super::tolerance::Goal;
use crate::cluster::context::Context;
use crate::cluster::scheduler::placeable_bytes;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::host::{HOST_LABEL, labelled_host};
use crate::state::totals::{Counter, Totals};
use crate::store::View;

/// Minimum time between the starts of long counts, as a multiple of the last one's duration: for the damaged files,
/// and for the counts that a healthy cluster needs too.
const DAMAGE_PERIOD_FACTOR: u32 = 10;
const ROUTINE_PERIOD_FACTOR: u32 = 100;
/// The health cannot depend on the size of the history while more than 1/`AMPLE_SPACE_DIVISOR` of the space is free.
const AMPLE_SPACE_DIVISOR: u64 = 4;

/// The figures of the status. Each is `None` while it is being counted.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    pub totals: Option<Totals>,
    pub redundancy: Option<Redundancy>,
    pub is_redundancy_current: bool,
    pub domain_levels: Option<Vec<wire::DomainLevel>>,
    pub space: Option<SpaceUsage>,
    pub tolerance: wire::Tolerance,
    /// Empty without named pools, and while `tolerance` is being counted.
    pub pool_tolerances: BTreeMap<Pool, wire::Tolerance>,
    /// The age of the oldest figure that may be out of date.
    pub age: Option<Duration>,
    counted_records: u64,
}

impl Figures {
    /// Returns the figures that are being counted, if there are any.
    pub(crate) fn counting(&self) -> Option<wire::Counting> {
        let counting = wire::Counting {
            totals: self.totals.is_none(),
            records: self.counted_records,
            redundancy: self.redundancy.is_none(),
            space: self.space.is_none(),
            domains: self.domain_levels.is_none(),
        };
        (counting != wire::Counting::default()).then_some(counting)
    }

    /// Returns an age unless all figures are current.
    pub(crate) fn age_s(&self) -> Option<u64> {
        self.age.map(|age| age.as_secs().max(1)).or(self.counting().map(|_| 1))
    }
}

/// The availability after the command at a log index.
type Basis = (u64, Availability);

/// A count of the redundancy holds only for the same available nodes, and until the last affected segment is gone.
type RedundancyCount = OnDemand<(Domains, bool), Basis, Redundancy>;

#[derive(Default)]
struct Counts {
    damaged: RedundancyCount,
    /// Separate, because a cluster with too few domains has to read all its blobs for it.
    crowded: RedundancyCount,
    exposed: OnDemand<Vec<Bytes>, Basis, Redundancy>,
    space: OnDemand<(), Basis, SpaceUsage>,
}

/// Reads the totals, and counts what they lack.
pub(crate) struct FigureReader {
    context: Context,
    /// The number of records that the build of the totals has read. It also notifies of the build's end.
    build: watch::Receiver<u64>,
    counts: Mutex<Counts>,
}

impl FigureReader {
    pub(crate) fn new(context: Context, build: watch::Receiver<u64>) -> Self {
        Self { context, build, counts: Mutex::default() }
    }

    /// Returns the figures for `scope` that are known within [`WAIT_TIMEOUT`], and the goal that they assume.
    pub(crate) async fn read<'a>(
        &self,
        scope: StatusScope,
        hardware: &'a Hardware,
        masters: &[wire::MasterStatus],
    ) -> Result<(Figures, Goal<'a>), Failure> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        self.await_short_build(deadline).await?;
        let mut counts = self.counts.lock().await;
        let index = self.context.ledger.latest_index();
        let view: Arc<dyn View> = self.context.ledger.view()?.into();
        let goal = Goal::read(State(view.as_ref()), hardware)?;
        let Some(totals) = State(view.as_ref()).totals()? else {
            let (tolerance, counted_records) = (goal.unknown_tolerance(), *self.build.borrow());
            return Ok((Figures { tolerance, counted_records, ..Figures::default() }, goal));
        };
        let needs_space = self.needs_space(scope, State(view.as_ref()), &totals)?;
        let may_rise = self.context.nodes.has_unlisted_absences() || self.context.nodes.unidentified_damage() > 0;
        let sweep_age = may_rise.then_some(Duration::ZERO);
        let request = Request { view, basis: Arc::new((index, self.availability(totals, &goal))), deadline };
        let (Counts { damaged, crowded, exposed, space }, chunks) = (&mut *counts, &request.basis.1);
        let premise = (chunks.domains.clone(), chunks.damaged_sets().is_empty() && chunks.absent.is_empty());
        let is_crowded = !chunks.crowded_sets().is_empty();
        let (exposed, damaged, crowded, space) = tokio::try_join!(
            async {
                if scope == StatusScope::Capacity {
                    return Ok(None);
                }
                if chunks.exposed.is_empty() {
                    *exposed = OnDemand::default();
                    return Ok(Some((Redundancy::default(), None)));
                }
                exposed
                    .get(chunks.exposed.clone(), &request, DAMAGE_PERIOD_FACTOR, |state, basis| {
                        Redundancy::count_exposed(state, &basis.1)
                    })
                    .await
            },
            async {
                if scope == StatusScope::Capacity {
                    return Ok(None);
                }
                damaged
                    .get(premise, &request, DAMAGE_PERIOD_FACTOR, |state, basis| {
                        Redundancy::count(state, &basis.1, false)
                    })
                    .await
            },
            async {
                if !is_crowded {
                    *crowded = OnDemand::default();
                }
                if !is_crowded || scope != StatusScope::All {
                    return Ok(None);
                }
                let premise = (chunks.domains.clone(), false);
                crowded
                    .get(premise, &request, ROUTINE_PERIOD_FACTOR, |state, basis| {
                        Redundancy::count(state, &basis.1, true)
                    })
                    .await
            },
            async {
                if !needs_space {
                    return Ok(None);
                }
                space
                    .get((), &request, ROUTINE_PERIOD_FACTOR, |state, basis| SpaceUsage::count(state, &basis.1.totals))
                    .await
            },
        )?;
        let ((redundancy, age), (crowded, crowded_age), (space, space_age)) =
            (damaged.unzip(), crowded.unzip(), space.unzip());
        let endangered = if is_crowded { &crowded } else { &redundancy };
        let domain_levels = endangered.as_ref().map(|found| chunks.domains.report(&found.endangered));
        let (exposed, exposed_age) = exposed.unzip();
        let tolerance = exposed.as_ref().map(|exposed| goal.tolerance(None, &chunks.totals, exposed, masters));
        let figures = Figures {
            pool_tolerances: exposed.map_or_default(|exposed| goal.pool_tolerances(&chunks.totals, &exposed, masters)),
            tolerance: tolerance.unwrap_or_else(|| goal.unknown_tolerance()),
            totals: Some(chunks.totals.clone()),
            domain_levels: if scope == StatusScope::All { domain_levels } else { Some(Vec::new()) },
            redundancy,
            is_redundancy_current: age == Some(None),
            space,
            age: age.max(crowded_age).max(exposed_age).max(space_age).flatten().or(sweep_age),
            counted_records: 0,
        };
        Ok((figures, goal))
    }

    /// Returns whether `scope` needs the count of the used space. The free space needs it only for the history.
    fn needs_space(&self, scope: StatusScope, state: State<'_>, totals: &Totals) -> Result<bool, Failure> {
        let has_history = totals.get(Counter::Versions) > 0;
        Ok(match scope {
            StatusScope::All => true,
            StatusScope::Capacity => has_history,
            StatusScope::Health | StatusScope::ConfirmedHealth => {
                let ((free, limits), layout) =
                    (self.context.nodes.free_space_and_limits(Pool::DEFAULT), state.cluster_settings()?.layout);
                has_history
                    && placeable_bytes(&free, &layout) <= placeable_bytes(&limits, &layout) / AMPLE_SPACE_DIVISOR
            }
        })
    }

    async fn await_short_build(&self, deadline: Instant) -> Result<(), Failure> {
        let mut build = self.build.clone();
        while *build.borrow_and_update() <= SHORT_COUNT_RECORDS
            && !State(self.context.ledger.view()?.as_ref()).has_totals()?
        {
            let Ok(Ok(())) = timeout_at(deadline, build.changed()).await else { break };
        }
        Ok(())
    }

    fn availability(&self, totals: Totals, goal: &Goal<'_>) -> Availability {
        let members = self.context.nodes.members_with_state();
        let counted = members.iter().filter(|(_, state)| !matches!(state, NodeState::Dead | NodeState::Removed));
        // An election restarts the timeouts, which makes a dead node only suspect.
        let counted = counted.filter(|(member, _)| !member.was_last_seen_dead());
        let mut domains = Domains::of(counted.map(|(member, _)| (member.place(), member.locality())));
        // Otherwise one host that is labelled as several racks would count as several hosts.
        if members.iter().all(|(member, _)| labelled_host(&member.node).is_none()) {
            domains.drop_redundant_level(HOST_LABEL);
        }
        let mut absent = BTreeMap::<_, Vec<_>>::new();
        // Nodes do not report which rows are corrupt, so the whole chunk counts as missing.
        for (place, chunk) in self.context.nodes.damaged_chunks(..) {
            absent.entry(chunk.segment).or_default().push(place);
        }
        Availability { exposed: goal.exposed_lists(&totals).unwrap_or_default(), totals, domains, absent }
    }
}
