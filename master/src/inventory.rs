//! Lists the chunks that nodes store and compares them with the metadata.

mod claim;
mod listed_chunk;
mod listing;
mod probe;
mod rebuild_target;

pub use claim::{Claim, claim_on, is_unknown};
pub use listed_chunk::ListedChunk;
pub(crate) use listing::before;
pub use listing::{ListError, ListedPage, list_page, list_range};
pub use probe::{probe, stored_commit};
pub(crate) use rebuild_target::{rebuild_target, started_rebuild};
