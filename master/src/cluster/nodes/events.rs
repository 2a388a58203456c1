//! The persistent event log of each node, which `cairn node events` shows to operators.

mod event_log;
mod pending_event;
#[cfg(test)]
mod tests;

pub(super) use event_log::EventLog;
pub(super) use pending_event::{Conditions, EventContext, PendingEvent, events_for_change};
