//! The write path: opens a segment, sends its cells to the nodes and seals it.

mod blob_writer;
mod compose;
mod recode;
mod row_encoder;
mod row_relay;
mod segment_chain;
mod segment_writer;
mod supply;
mod target_stream;
mod transactions;
mod unsealed_segment;

pub use blob_writer::{BlobWriter, OffsetDigests};
pub use compose::{Composition, Part};
pub use recode::{RecodeGoal, Recoded};
pub use segment_chain::SegmentChain;
pub use segment_writer::SegmentWriter;
pub use supply::SupplyWriter;
