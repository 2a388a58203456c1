//! Open write transactions, which exist only in memory.
//!
//! After an election, client heartbeats restore their space reservations and key locks. Whether a transaction may
//! commit depends only on replicated records.

mod abort;
mod open_request;
mod opener;
mod redundancy;
mod replace_request;
mod reservation;
mod segment_nodes;
mod table;
#[cfg(test)]
mod tests;
mod tracker;
mod transaction;

pub use abort::{AbortRequest, TransactionAborter};
pub use open_request::OpenRequest;
pub use opener::TransactionOpener;
pub use redundancy::{DegradedWrites, RedundancyCheck};
pub use replace_request::ReplaceRequest;
pub use reservation::reserved_bytes;
pub use segment_nodes::SegmentNodes;
pub use table::{BeginOutcome, KeyLockGuard, TransactionTable};
pub use tracker::{TransactionReport, TransactionTracker};
pub use transaction::OpenTransaction;
