//! Decides when the history must yield space, and how much.
//!
//! It yields only to a shortage that lasts and that it can relieve. Freed space shows in the reports only after a delay,
//! so it yields in steps, with a pause after each.

use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::records::Pool;
use cairn_proto::wire::Device;
use tokio::time::Instant;

use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::placeable_bytes;
use crate::cluster::status::Figures;
use crate::state::totals::Counter;

/// The history leaves 1/`RESERVE_DIVISOR` of each node's capacity free, up to `MAX_RESERVE_BYTES`.
const RESERVE_DIVISOR: u64 = 10;
const MAX_RESERVE_BYTES: u64 = 32 << 30;
/// Unless writers wait, the history yields only if it restores the reserve, or 1/`RELIEF_DIVISOR` of it.
const RELIEF_DIVISOR: u64 = 10;
/// Time that a shortage on the nodes must last before the first step: while writers wait, and otherwise.
const URGENT_DELAY: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_mins(5);
/// A shortage ends if it was not seen for this time. Waiting writers repeat their requests more often.
const QUIET_PERIOD: Duration = Duration::from_secs(10);
/// A shortage that returns this soon after a step has no delay, so that a full history does not stall steady writers.
const RELAPSE_PERIOD: Duration = Duration::from_mins(10);
/// The pause after a step while writers wait, and otherwise.
const URGENT_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);
/// Maximum time for which garbage collection can delay the next step. A reader may keep a blob indefinitely.
const URGENT_COLLECTION_WAIT_LIMIT: Duration = Duration::from_secs(10);
const COLLECTION_WAIT_LIMIT: Duration = Duration::from_mins(1);
/// Growth of successive steps while writers wait, because the estimate of the released bytes may be far too high.
const URGENT_GROWTH: u64 = 4;
/// Time that the masters must lack space before each step. It covers a handover, and the compaction after a step.
const MASTER_DELAY: Duration = Duration::from_mins(1);
/// A step for the masters drops at most 1/`MASTER_STEP_DIVISOR` of the versions.
const MASTER_STEP_DIVISOR: u64 = 4;
/// An estimate of the records of one version on a master's disk, without inline data.
const VERSION_BYTES: u64 = 1024;

/// The space that the history uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct HistorySize {
    versions: u64,
    /// The user bytes on the nodes, and on the masters.
    node_bytes: u64,
    inline_bytes: u64,
    is_current: bool,
}

impl HistorySize {
    /// Returns `None` while the figures are being counted.
    pub(super) fn of(figures: &Figures) -> Option<Self> {
        let versions = figures.totals.as_ref()?.get(Counter::Versions);
        let space = if versions == 0 { figures.space.unwrap_or_default() } else { figures.space? };
        let node_bytes = space.expendable_bytes + space.trimmable_bytes;
        Some(Self {
            versions,
            node_bytes,
            inline_bytes: space.accounts().history_bytes.saturating_sub(node_bytes),
            is_current: figures.age.is_none(),
        })
    }

    /// Adds other data on the nodes that yields like the history.
    pub(super) fn plus(self, node_bytes: u64) -> Self {
        Self { node_bytes: self.node_bytes.saturating_add(node_bytes), ..self }
    }

    /// Returns the number of versions in a step for masters that lack `missing_bytes`, unless all would free less.
    pub(super) fn master_step(self, missing_bytes: u64) -> Option<u64> {
        let needed = missing_bytes.div_ceil(VERSION_BYTES + self.inline_bytes.checked_div(self.versions)?);
        (needed <= self.versions).then(|| needed.min(self.versions.div_ceil(MASTER_STEP_DIVISOR)))
    }
}

/// The space of one node that accepts writes, or would if it were not full.
#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_field_names, reason = "names end in their unit")]
struct NodeSpace {
    free_bytes: u64,
    limit_bytes: u64,
    /// The bytes that must be freed before any are usable, for example because another program has filled the disk.
    excess_bytes: u64,
}

impl NodeSpace {
    fn reserve_bytes(&self) -> u64 {
        history_reserve_bytes(self.limit_bytes)
    }
}

/// Returns the space that the history leaves free on a node with this capacity.
pub(crate) fn history_reserve_bytes(limit_bytes: u64) -> u64 {
    (limit_bytes / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES)
}

fn excess_bytes(device: &Device) -> u64 {
    if device.limit_bytes == 0 { u64::MAX } else { device.used_bytes.saturating_sub(device.limit_bytes) }
}

/// The lack of free space on the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Shortfall {
    /// The user bytes to free.
    bytes: u64,
    /// The user bytes that must be freed before one of the nodes that lack space gains any.
    excess_bytes: u64,
    /// The least gain that is worth a step while no writer waits.
    relief_bytes: u64,
    /// Whether writers are waiting.
    is_urgent: bool,
}

impl Shortfall {
    /// Computes the shortfall from the default pool's last reports, and records whether that pool is nearly full.
    pub(super) fn of(nodes: &Nodes, layout: &Layout) -> Self {
        let space = nodes.candidates_in(Pool::DEFAULT).0.into_iter().map(|candidate| {
            let excess =
                nodes.table().get(candidate.node).and_then(|node| node.devices().iter().map(excess_bytes).min());
            NodeSpace {
                free_bytes: candidate.free_bytes,
                limit_bytes: candidate.limit_bytes,
                excess_bytes: excess.unwrap_or(0),
            }
        });
        let (space, reclaim) = (space.collect::<Vec<_>>(), nodes.commands().reclaim());
        reclaim.set_short(space.iter().filter(|node| node.free_bytes > node.reserve_bytes()).count() < layout.chunks());
        Self::decide(&space, layout, reclaim.take_request())
    }

    /// Unavailable nodes are not in `nodes`, so an outage costs no history. Nor does a full node that no write needs.
    fn decide(nodes: &[NodeSpace], layout: &Layout, is_urgent: bool) -> Self {
        let placeable =
            |bytes: &dyn Fn(&NodeSpace) -> u64| placeable_bytes(&nodes.iter().map(bytes).collect::<Vec<_>>(), layout);
        let wanted = placeable(&NodeSpace::reserve_bytes);
        let bytes = if is_urgent { wanted.max(1) } else { wanted.saturating_sub(placeable(&|node| node.free_bytes)) };
        let short = nodes.iter().filter(|node| node.free_bytes <= node.reserve_bytes());
        let excess_bytes = short.map(|node| node.excess_bytes).min().unwrap_or(0).saturating_mul(layout.data() as u64);
        Self { bytes, excess_bytes, relief_bytes: bytes.min(wanted / RELIEF_DIVISOR), is_urgent }
    }

    pub(super) fn exists(self) -> bool {
        self.bytes > 0
    }

    /// Returns whether it is known that the whole history would give writers no space.
    pub(super) fn exceeds(self, history: Option<HistorySize>) -> bool {
        self.exists() && history.is_some_and(|history| history.is_current && history.node_bytes <= self.excess_bytes)
    }

    /// Returns whether a step is worth its versions. Writers do not wait for a count of the history.
    pub(super) fn is_relieved_by(self, history: Option<HistorySize>) -> bool {
        if self.is_urgent {
            return !self.exceeds(history);
        }
        history.is_some_and(|history| history.node_bytes.saturating_sub(self.excess_bytes) >= self.relief_bytes.max(1))
    }
}

/// The timing and size of the steps.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The first and the last time at which the current shortage on the nodes was seen.
    shortage: Option<(Instant, Instant)>,
    last_step: Option<Instant>,
    /// The number of successive urgent steps.
    urgent_steps: u32,
    /// The start of the masters' shortage, or of the pause after their last step.
    masters_wait_since: Option<Instant>,
}

impl Pacing {
    /// Returns the bytes to release now, if any. `is_collecting` is set if earlier steps have not been collected yet.
    pub(super) fn next_step(&mut self, now: Instant, shortfall: Shortfall, is_collecting: bool) -> Option<u64> {
        if !shortfall.is_urgent {
            self.urgent_steps = 0;
        }
        if !shortfall.exists() {
            self.shortage.take_if(|(_, seen)| now >= *seen + QUIET_PERIOD);
            return None;
        }
        let since = self.shortage.map_or(now, |(since, _)| since);
        self.shortage = Some((since, now));
        let (delay, pause) = match (shortfall.is_urgent, is_collecting) {
            (true, false) => (URGENT_DELAY, URGENT_PAUSE),
            (true, true) => (URGENT_DELAY, URGENT_COLLECTION_WAIT_LIMIT),
            (false, false) => (DELAY, PAUSE),
            (false, true) => (DELAY, COLLECTION_WAIT_LIMIT),
        };
        let due = self.last_step.filter(|last| now < *last + RELAPSE_PERIOD).map_or(since + delay, |last| last + pause);
        let growth = if is_collecting { 1 } else { URGENT_GROWTH.saturating_pow(self.urgent_steps) };
        (now >= due).then(|| shortfall.bytes.saturating_mul(growth))
    }

    /// Records a step that released data.
    pub(super) fn record_step(&mut self, now: Instant, shortfall: Shortfall) {
        self.last_step = Some(now);
        self.urgent_steps += u32::from(shortfall.is_urgent);
    }

    /// Returns true once for each [`MASTER_DELAY`] in which the masters have lacked space.
    pub(super) fn is_master_step_due(&mut self, now: Instant, missing_bytes: u64) -> bool {
        self.masters_wait_since = (missing_bytes > 0).then(|| self.masters_wait_since.unwrap_or(now));
        self.masters_wait_since.take_if(|since| now >= *since + MASTER_DELAY).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, HistorySize, Instant, Layout, NodeSpace, Pacing, Shortfall};

    /// Returns the shortfall of nodes with a limit of 1,000 bytes.
    fn shortfall(used: &[u64], is_urgent: bool) -> Shortfall {
        let node = |used: &u64| NodeSpace {
            free_bytes: 1000_u64.saturating_sub(*used),
            limit_bytes: 1000,
            excess_bytes: used.saturating_sub(1000),
        };
        Shortfall::decide(&used.iter().map(node).collect::<Vec<_>>(), &Layout::DEFAULT, is_urgent)
    }

    fn history(node_bytes: u64) -> HistorySize {
        HistorySize { versions: 100, node_bytes, inline_bytes: 100 << 10, is_current: true }
    }

    #[test]
    fn history_yields_only_what_the_reserve_lacks() {
        assert_eq!(shortfall(&[900; 6], false).bytes, 0);
        assert_eq!(shortfall(&[930; 6], false).bytes, 120);
        assert_eq!(shortfall(&[990; 6], true).bytes, 400);
    }

    #[test]
    fn an_outage_or_one_idle_full_node_costs_no_history() {
        assert!(!shortfall(&[500; 3], false).exists());
        assert!(!shortfall(&[1000, 500, 500, 500, 500, 500, 500], false).exists());
    }

    #[test]
    fn history_stays_if_it_is_too_small_to_help() {
        for (used, is_urgent, least) in [(901, false, 4), (990, false, 40), (1000, true, 1), (1050, true, 201)] {
            let is_relieved = |bytes| shortfall(&[used; 6], is_urgent).is_relieved_by(Some(history(bytes)));
            assert_eq!([least - 1, least].map(is_relieved), [false, true], "{used}");
        }
        assert_eq!([20, 200, 201].map(|kib| history(0).master_step(kib << 10)), [Some(10), Some(25), None]);
    }

    #[test]
    fn steps_wait_until_the_shortage_has_lasted_and_for_collection() {
        let (mut pacing, start) = (Pacing::default(), Instant::now());
        let none = Shortfall::default();
        let (short, urgent) = (Shortfall { bytes: 5, ..none }, Shortfall { bytes: 5, is_urgent: true, ..none });
        for (second, shortfall, is_collecting, expected) in [
            (0, urgent, false, None),
            (29, urgent, false, None),
            (40, none, false, None),
            (100, short, false, None),
            (399, short, false, None),
            (400, short, false, Some(5)),
            (404, short, false, None),
            (430, short, true, None),
            (430, urgent, true, Some(5)),
            (432, urgent, false, Some(20)),
            (441, urgent, true, None),
            (460, none, false, None),
            (500, short, false, Some(5)),
            (600, none, false, None),
            (1100, urgent, false, None),
            (1101, none, false, None),
            (1130, urgent, false, Some(5)),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(pacing.next_step(now, shortfall, is_collecting), expected, "at {second} s");
            if expected.is_some() {
                pacing.record_step(now, shortfall);
            }
        }
    }
}
