//! Changes the layout or the pool of stored data. Nodes compute a new blob from the old one, and one command gives it to every key
//! and version of the old blob.

mod claims;
mod floor;
mod former_blobs;
mod jobs;
mod misplaced;
mod mover;
mod old_blob;
mod plan;
mod recoder;
mod requests;
mod review;
mod sharing;
mod target;
mod transfer;

pub(crate) use former_blobs::list_former_blobs;
pub use jobs::DRAIN_RECODING_JOB;
pub(crate) use jobs::{DrainRecoding, StagingCleanup};
pub(crate) use misplaced::{Misplaced, MoveProblems};
pub(crate) use mover::Mover;
pub(crate) use recoder::Recoder;
pub(crate) use requests::RecodeRequests;
