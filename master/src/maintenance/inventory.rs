//! Lists the chunks that nodes store and compares them with the metadata.

mod claim;
mod listing;
mod probe;

pub(crate) use claim::{Claim, classify_chunk, may_be_lost_commit};
pub(crate) use listing::{ListError, ListedChunk, ListedPage, cursor_before, list_page, list_range};
pub(crate) use probe::{probe_all, rebuild_target, started_rebuild, stored_commit};
