//! The write path: open a segment, send its cells to their nodes, seal, commit.

mod blob_commit;
mod blob_writer;
mod chunk_account;
mod lost_targets;
mod outgoing;
mod resending;
mod restorer;
mod segment_writer;
mod sent_rows;
mod target_sender;
mod target_state;
mod target_stream;
mod transactions;
mod unsealed_row;
mod unsealed_segment;
mod used_nodes;

pub use blob_commit::{BlobCommit, FileChange};
pub use blob_writer::BlobWriter;
pub use segment_writer::SegmentWriter;
