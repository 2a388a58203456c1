//! Open write transactions, which exist only in memory.
//!
//! After an election, client heartbeats restore their space reservations and key locks. Whether a transaction may
//! commit depends only on replicated records.

mod aborting;
mod naming;
mod opening;
mod redundancy;
mod replacing;
mod reservation;
mod table;
#[cfg(test)]
mod tests;
mod transaction;

pub use aborting::{AbortRequest, Aborter};
pub use naming::{NamedTransaction, Namer};
pub use opening::{OpenRequest, Opener};
pub use redundancy::{DegradedWrites, RedundancyCheck, SegmentNodes};
pub use replacing::ReplaceRequest;
pub use reservation::reserved_bytes;
pub use table::{Begun, NameClaim, TransactionTable};
pub use transaction::OpenTransaction;
