//! The leader lease, which determines the elected master.
//!
//! [`state_machine`] implements the rules without I/O; [`keeper`] drives it with the store and the clock.

pub(crate) mod keeper;
mod period;
mod record;
pub(crate) mod state_machine;

pub(crate) use record::{AppliedLease, Incarnation, LeaseRecord};
