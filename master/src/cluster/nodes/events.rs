//! The persistent event log of each node, which `cairn node events` shows to operators.

mod conditions;
mod event_log;
mod pending_event;
#[cfg(test)]
mod tests;

pub(super) use conditions::Conditions;
pub(super) use event_log::EventLog;
pub(super) use pending_event::{EventContext, PendingEvent, events_for_change};
