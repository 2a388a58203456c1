//! The keys that sessions have reserved for exclusive creates.
//!
//! The elected master keeps them in a table in memory. A session's durable record covers each of them, by the key or by
//! a prefix, so that the next master knows which keys must wait for the session's report.

mod record;
mod table;

pub(crate) use record::ReservationRecord;
pub(crate) use table::{Move, RESERVATIONS_LIMIT, Reservation, ReservationTable};
