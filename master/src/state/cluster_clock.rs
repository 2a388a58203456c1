//! The cluster clock: the date on which the masters agree, and ages that no wrong clock can raise.

mod agreement;
mod arrival;
mod election;
mod eras;
mod keeper;
mod pace;
mod records;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use agreement::{Agreement, ClockSample};
pub(crate) use arrival::{ARRIVAL_LIMIT_BYTES, arrival_at, with_arrival};
pub(crate) use eras::Era;
pub(crate) use keeper::ClusterClock;
pub(crate) use records::{Moment, signed};
pub(crate) use time::{CLIENT_TOLERANCE_MS, ClusterTime, Deadline};
