//! The write path: opens a segment, sends its cells to the nodes, seals it and commits the blob.

mod blob_commit;
mod blob_writer;
mod commit_pages;
mod commit_target;
mod compose;
mod key_reservation;
mod losses;
mod offset_digests;
mod outgoing_stream;
mod recode;
mod restorer;
mod segment_writer;
mod sent_rows;
mod target_sender;
mod target_state;
mod target_stream;
mod transactions;
mod unacknowledged_cells;
mod unsealed_segment;
mod used_nodes;

pub use blob_commit::{BlobCommit, FileChange};
pub use blob_writer::BlobWriter;
pub use commit_target::{Anchoring, CommitAttributes};
pub use commit_target::{CommitOptions, CommitTarget};
pub use compose::Part;
pub use key_reservation::KeyReservation;
pub use recode::Recoded;
pub use segment_writer::SegmentWriter;
pub use {compose::Composition, offset_digests::OffsetDigests};
