//! Client sessions. Opening and ending a session are replicated commands; heartbeats are tracked in memory, and only
//! their absence is recorded.

mod listing;
mod losses;
mod manager;
mod session;
mod table;
#[cfg(test)]
mod tests;
mod timeouts;

pub(crate) use losses::LossTable;
pub(crate) use manager::Sessions;
pub(crate) use session::{ReadReport, Session};
pub(crate) use table::SessionTable;
pub(crate) use timeouts::has_timed_out;
