//! Walks the timeline backwards, and skips the commands that changed nothing under a prefix.
//!
//! The timeline has no index by key. But each change of a key begins or ends an entry, a version or a gap, and those
//! records are sorted by key and name their log indexes. So the changes elsewhere add nothing to the cost of a walk.

use std::collections::BTreeSet;

use super::owner_filters::{BLOCK_INDEXES, OwnerFilters, filter_of};
use crate::state::failure::StateError;
use crate::state::history::{Gap, TimelineRecord, Version, since_of};
use crate::state::{State, decode, keys};

/// Number of commands outside the prefix after which the walk reads the prefix's own records instead.
const MISSES_LIMIT: usize = 256;
/// Maximum number of those records. The walk through a larger tree examines every command.
const RECORDS_LIMIT: usize = 50_000;
/// Maximum number of blocks that a walk reads to learn their users. After those, it reads the prefix's own records too.
const BLOCKS_LIMIT: usize = 64;

/// A walk through the commands after one log index and up to another.
pub(super) struct PrefixWalk<'a> {
    state: State<'a>,
    prefix: &'a str,
    after: u64,
    through: u64,
    misses: usize,
    /// The filter of the wanted users, unless all are wanted.
    users: Option<(u128, &'a OwnerFilters)>,
    read_blocks: usize,
    /// The remaining log indexes at which keys under the prefix may have changed, once they are known.
    candidates: Option<BTreeSet<u64>>,
}

impl<'a> PrefixWalk<'a> {
    pub(super) fn new(state: State<'a>, prefix: &'a str, after: u64, through: u64) -> Self {
        let through = through.min(state.0.applied_index());
        Self { state, prefix, after, through, misses: 0, users: None, read_blocks: 0, candidates: None }
    }

    /// Lets the walk skip blocks without a command of `users`, unless that is empty.
    pub(super) fn of_users(self, users: &[String], filters: &'a OwnerFilters) -> Self {
        Self { users: (!users.is_empty()).then(|| (filter_of(users.iter().map(String::as_str)), filters)), ..self }
    }

    /// Returns true if only another walk can skip further blocks.
    pub(super) const fn has_read_enough(&self) -> bool {
        self.read_blocks == BLOCKS_LIMIT && self.candidates.is_none()
    }

    fn skip_other_users(&mut self) -> Result<(), StateError> {
        let Some((wanted, filters)) = self.users else { return Ok(()) };
        while self.after < self.through && self.candidates.is_none() {
            let block = self.through / BLOCK_INDEXES;
            let mut filter = filters.cached(block);
            if filter.is_none() && self.read_blocks < BLOCKS_LIMIT {
                filter = filters.read(&self.state, block)?;
                self.read_blocks += usize::from(filter.is_some());
                if self.read_blocks == BLOCKS_LIMIT && !self.prefix.is_empty() {
                    self.candidates = self.read_candidates()?;
                }
            }
            if filter.is_none_or(|filter| filter & wanted != 0) {
                break;
            }
            self.through = (block * BLOCK_INDEXES).saturating_sub(1);
        }
        Ok(())
    }

    /// Returns the next older command with its log index. It need not have changed a key under the prefix, nor be by a
    /// wanted user.
    pub(super) fn next_command(&mut self) -> Result<Option<(u64, TimelineRecord)>, StateError> {
        self.skip_other_users()?;
        if let Some(candidates) = &mut self.candidates {
            while let Some(index) = candidates.pop_last() {
                let is_foreign = |(wanted, filters): (u128, &OwnerFilters)| {
                    filters.cached(index / BLOCK_INDEXES).is_some_and(|filter| filter & wanted == 0)
                };
                if !self.users.is_some_and(is_foreign)
                    && let Some(found) = self.state.message(&keys::timeline(index))?
                {
                    return Ok(Some((index, found.record)));
                }
            }
            return Ok(None);
        }
        let Some((index, record)) = self.state.last_in_timeline(self.after, self.through)? else { return Ok(None) };
        self.through = index - 1;
        if !record.may_affect(self.prefix) {
            self.misses += 1;
            if self.misses == MISSES_LIMIT {
                self.candidates = self.read_candidates()?;
            }
        }
        Ok(Some((index, record)))
    }

    /// Returns the log indexes in the records under the prefix, or `None` if those are too many, or do not name all
    /// changes.
    fn read_candidates(&self) -> Result<Option<BTreeSet<u64>>, StateError> {
        let (mut tables, mut budget) = ([Vec::new(), Vec::new(), Vec::new()], RECORDS_LIMIT);
        for (table, records) in [keys::KEYS, keys::HISTORY, keys::GAPS].into_iter().zip(&mut tables) {
            let start = keys::named(table, self.prefix);
            *records = self.state.page(&start, &start, budget + 1)?;
            let Some(rest) = budget.checked_sub(records.len()) else { return Ok(None) };
            budget = rest;
        }
        let ([entries, versions, gaps], mut indexes) = (tables, BTreeSet::new());
        for (at, stored) in &entries {
            // A recoding rewrites the record, and is not in the timeline.
            indexes.extend([stored.version, since_of(at, stored)?]);
        }
        for (at, stored) in &versions {
            let version = Version::decode(at, stored)?;
            indexes.extend([version.since, version.listed_at]);
            // The batch of a rename that wrote an entry is its record's version, which a former version no longer has.
            if version.since <= self.through {
                indexes.extend(self.batch_of_arrival(&version)?);
            }
        }
        for (at, stored) in &gaps {
            let gap: Gap = decode(at, &stored.record)?;
            if gap.has_listed_changes && gap.since <= self.through && gap.until > self.after {
                return Ok(None);
            }
            indexes.extend([gap.since, gap.until]);
        }
        indexes.retain(|index| self.after < *index && *index <= self.through);
        Ok(Some(indexes))
    }

    /// Returns the log index of the command that lists the last rename of a version's blob before that version.
    fn batch_of_arrival(&self, version: &Version) -> Result<Option<u64>, StateError> {
        let entry = version.entry.entry;
        let Some(source) = self.state.moves(entry.blob, entry.file, 0..version.since, usize::MAX)?.pop() else {
            return Ok(None);
        };
        Ok(self.state.version_at(&source.key, source.through)?.map(|former| former.listed_at))
    }
}
