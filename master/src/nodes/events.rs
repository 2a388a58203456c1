//! The persistent event log of each node, which `cairn node events` shows to operators.

mod conditions;
mod event_log;
mod happening;
mod noting;
#[cfg(test)]
mod tests;

pub(super) use conditions::Conditions;
pub(super) use event_log::EventLog;
pub(super) use happening::{Happening, Heard, happenings};
