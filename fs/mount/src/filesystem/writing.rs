//! The files that are being written: their sessions, their buffered data and their commits.

mod contents;
mod payload;
mod quota_claims;
mod row_budget;
mod session;
mod session_table;
mod spool;
mod unsynced_losses;

pub(crate) use contents::{CommitTarget, Contents};
pub(crate) use payload::{Payload, PayloadBuffer};
pub(crate) use row_budget::RowBudget;
pub(crate) use session::{
    ContentChange, HandleRole, LinkedData, Moves, SaveTerms, SessionGuard, SessionName, SessionParams, SessionState,
    WriteSession,
};
pub(crate) use session_table::SessionTable;
