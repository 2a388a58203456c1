//! Lists the chunks that nodes store and compares them with the metadata.

mod claim;
mod listed_chunk;
mod listing;
mod probe;
mod rebuild_target;

pub(crate) use claim::{Claim, classify_chunk, may_be_lost_commit};
pub(crate) use listed_chunk::ListedChunk;
pub(crate) use listing::cursor_before;
pub(crate) use listing::{ListError, ListedPage, list_page, list_range};
pub(crate) use probe::{probe, stored_commit};
pub(crate) use rebuild_target::{rebuild_target, started_rebuild};
