//! Lets a walk through the timeline skip the commands of other users.
//!
//! An index by user in the state would slow every commit. Instead, the elected master caches a Bloom filter of the users
//! in each block of log indexes that a walk has needed. A record never gains a user, so a filter stays valid.

use std::num::NonZeroUsize;

use cairn_proto::wire::Origin;
use lru::LruCache;
use parking_lot::Mutex;

use crate::state::State;
use crate::state::failure::StateError;

/// Number of log indexes in a block.
pub(super) const BLOCK_INDEXES: u64 = 256;
/// Maximum number of cached filters. They cover 67 million commands in about 16 MiB.
const FILTERS_LIMIT: NonZeroUsize = NonZeroUsize::new(1 << 18).expect("not 0");

/// The filters, by the number of their block.
pub(super) struct OwnerFilters(Mutex<LruCache<u64, u128>>);

impl Default for OwnerFilters {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(FILTERS_LIMIT)))
    }
}

impl OwnerFilters {
    pub(super) fn cached(&self, block: u64) -> Option<u128> {
        self.0.lock().get(&block).copied()
    }

    /// Reads the records of `block`, and caches their filter. Returns `None` if the block can still get records.
    pub(super) fn read(&self, state: &State<'_>, block: u64) -> Result<Option<u128>, StateError> {
        let (first, last) = (block * BLOCK_INDEXES, (block + 1) * BLOCK_INDEXES - 1);
        if last > state.0.applied_index() {
            return Ok(None);
        }
        let records = state.timeline_through(first.saturating_sub(1), last, usize::MAX)?;
        let filter = filter_of(records.iter().flat_map(|(_, record)| record.origins()).flat_map(Origin::owners));
        self.0.lock().put(block, filter);
        Ok(Some(filter))
    }
}

pub(super) fn filter_of<'a>(users: impl Iterator<Item = &'a str>) -> u128 {
    users.fold(0, |filter, user| filter | 1 << (crc32c::crc32c(user.as_bytes()) % u128::BITS))
}
