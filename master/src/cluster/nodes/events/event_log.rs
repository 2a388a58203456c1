use cairn_proto::ids::NodeId;
use cairn_proto::wire::{NodeEvent, NodeEventKind};

use super::PendingEvent;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::records::NodeEventsRecord;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Maximum number of events kept per node. The oldest are dropped first.
pub(super) const EVENTS_LIMIT: usize = 32;
/// Maximum length of an event's detail text. Longer texts are truncated.
const DETAIL_LIMIT_BYTES: usize = 256;

/// The latest events of one node, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::cluster::nodes) struct EventLog(NodeEventsRecord);

impl EventLog {
    /// Reads a node's event log. If `state` belongs to a store session, the session's writes become conditional on the
    /// log being unchanged.
    pub(in crate::cluster::nodes) fn read(state: State<'_>, node: NodeId) -> Result<Self, StateError> {
        let found = state.message::<NodeEventsRecord>(&keys::node_events(node))?;
        Ok(Self(found.map_or_default(|found| found.record)))
    }

    /// Appends events to a node's log, with the timestamp `at_ms`.
    pub(in crate::cluster::nodes) fn append(
        session: &mut StoreSession,
        node: NodeId,
        events: &[PendingEvent],
        at_ms: u64,
    ) -> Result<(), StateError> {
        if events.is_empty() {
            return Ok(());
        }
        let mut log = Self::read(State(session), node)?;
        for event in events {
            log.add(event, at_ms);
        }
        session.put(keys::node_events(node), encode(&log.0));
        Ok(())
    }

    /// Returns the events, oldest first.
    pub(in crate::cluster::nodes) fn into_events(self) -> Vec<NodeEvent> {
        self.0.events
    }

    /// Returns true if the log has a `start` event that no `end` event follows.
    pub(super) fn is_ongoing(&self, start: NodeEventKind, end: NodeEventKind) -> bool {
        let last = self.0.events.iter().rev().map(NodeEvent::kind).find(|kind| [start, end].contains(kind));
        last == Some(start)
    }

    /// Returns true if the same event is already logged, and no event of another kind has been logged since.
    pub(in crate::cluster::nodes) fn is_duplicate(&self, event: &PendingEvent) -> bool {
        let since = self.0.events.iter().rev().take_while(|logged| logged.kind() == event.kind);
        since.into_iter().any(|logged| logged.detail == truncate_detail(&event.detail))
    }

    fn add(&mut self, event: &PendingEvent, at_ms: u64) {
        let events = &mut self.0.events;
        let excess = (events.len() + 1).saturating_sub(EVENTS_LIMIT);
        events.drain(..excess);
        let (kind, detail) = (event.kind.into(), truncate_detail(&event.detail).to_owned());
        events.push(NodeEvent { at_ms, kind, detail });
    }
}

fn truncate_detail(detail: &str) -> &str {
    &detail[..detail.floor_char_boundary(DETAIL_LIMIT_BYTES)]
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::NodeEventKind;

    use super::{DETAIL_LIMIT_BYTES, EVENTS_LIMIT, EventLog, PendingEvent};

    #[test]
    fn log_drops_oldest_events_and_truncates_details() {
        let mut log = EventLog::default();
        for number in 0..100 {
            log.add(&PendingEvent::new(NodeEventKind::Missed, "ä".repeat(number)), number as u64);
        }
        let events = log.into_events();
        assert_eq!((events.len(), events[0].at_ms), (EVENTS_LIMIT, 100 - EVENTS_LIMIT as u64));
        assert!(events.iter().all(|event| event.detail.len() <= DETAIL_LIMIT_BYTES));
    }

    #[test]
    fn condition_is_ongoing_until_its_end_is_logged() {
        let mut log = EventLog::default();
        let is_ongoing = |log: &EventLog| log.is_ongoing(NodeEventKind::Damaged, NodeEventKind::Repaired);
        assert!(!is_ongoing(&log));
        log.add(&PendingEvent::new(NodeEventKind::Damaged, ""), 1);
        log.add(&PendingEvent::new(NodeEventKind::Missed, ""), 2);
        assert!(is_ongoing(&log));
        log.add(&PendingEvent::new(NodeEventKind::Repaired, ""), 3);
        assert!(!is_ongoing(&log));
    }
}
