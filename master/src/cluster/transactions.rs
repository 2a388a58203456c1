//! Open write transactions, which exist only in memory.
//!
//! After an election, client heartbeats restore their space reservations and key locks. Whether a transaction may
//! commit depends only on replicated records.

mod abort;
mod chunk_move;
mod destination;
mod opener;
mod redundancy;
mod requests;
mod segment_nodes;
mod table;
#[cfg(test)]
mod tests;
mod tracker;
mod transaction;

pub(crate) use abort::{AbortRequest, TransactionAborter};
pub(crate) use opener::PlacementPolicy;
pub(crate) use opener::TransactionOpener;
pub(crate) use redundancy::RedundancyCheck;
pub(crate) use requests::{OpenRequest, ReplaceRequest};
pub(crate) use segment_nodes::SegmentNodes;
pub(crate) use table::{BeginOutcome, TransactionTable};
pub(crate) use tracker::{TransactionReport, TransactionTracker};
pub(crate) use transaction::OpenTransaction;
