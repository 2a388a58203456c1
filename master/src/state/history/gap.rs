//! The spans in which the state of a key is no longer known, because its versions were thinned out or lost.
//!
//! A gap has its own record, because it may outlast the versions on both sides.

use cairn_proto::wire::GapCause;

use super::{Horizon, Snapshots, Version};
use crate::state::failure::{DamagedRecord, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::records::LineageRecord;
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::StoreSession;

/// The number of newest versions of a key that no release thins out.
pub(crate) const VERSIONS_KEPT_WHOLE: usize = 32;

/// A span of log indexes that includes `since` and excludes `until`. The gaps of a key do not overlap.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Gap {
    #[prost(uint64, tag = "1")]
    pub since: u64,
    #[prost(uint64, tag = "2")]
    pub until: u64,
    #[prost(enumeration = "GapCause", tag = "3")]
    pub cause: i32,
    /// Whether timeline records within the span list the key as thinned. No other record leads to those.
    #[prost(bool, tag = "4")]
    pub has_listed_changes: bool,
}

impl Gap {
    /// Records the span of a `dropped` version, joined with the earlier gaps that end after log index `joined_after`.
    pub(crate) fn record(
        session: &mut StoreSession,
        dropped: &Version,
        cause: GapCause,
        joined_after: u64,
        has_listed_changes: bool,
    ) -> Result<Self, StateError> {
        let key = dropped.key.as_str();
        let mut gap = Self { since: dropped.since, until: dropped.until, cause: cause.into(), has_listed_changes };
        while let Some(earlier) = State(session).gap_after(key, joined_after)?.filter(|one| one.until <= gap.until) {
            gap.since = gap.since.min(earlier.since);
            gap.has_listed_changes |= earlier.has_listed_changes;
            session.delete(keys::gap(key, earlier.until));
        }
        session.put(keys::gap(key, gap.until), encode(&gap));
        Ok(gap)
    }

    /// Returns the key to which the gap at store key `at` belongs.
    pub(crate) fn key(at: &[u8]) -> Result<&str, DamagedRecord> {
        let key = at[keys::GAPS.len()..].split(|byte| *byte == 0).next().unwrap_or_default();
        std::str::from_utf8(key).map_err(|error| damaged(at, &error))
    }

    /// Returns whether no readable state lies in the gap that is stored at `at`.
    pub(crate) fn has_expired(state: &State<'_>, at: &[u8], value: &[u8]) -> Result<bool, StateError> {
        let Self { since, until, .. } = decode(at, value)?;
        let is_recent = KeyRules::read(state)?.keeps_history && until > Horizon::read(state)?.index;
        Ok(!is_recent && Snapshots::read(state)?.holding(Self::key(at)?, since..until).next().is_none())
    }
}

impl State<'_> {
    /// Returns the first gap of `key` that ends after log `index`.
    pub(crate) fn gap_after(&self, key: &str, index: u64) -> Result<Option<Gap>, StateError> {
        let found = self.page(&keys::gaps(key), &keys::gap(key, index + 1), 1)?.pop();
        Ok(found.map(|(at, stored)| decode(&at, &stored.record)).transpose()?)
    }

    /// Returns whether all gaps at log `index` have records: no older master was elected since, or a named snapshot has
    /// held that state from the start.
    pub(crate) fn are_gaps_recorded(&self, index: u64) -> Result<bool, StateError> {
        let elections = self.message::<LineageRecord>(keys::LINEAGE)?.into_iter().flat_map(|it| it.record.elections);
        Ok(elections.rev().take_while(|election| election.records_gaps).any(|election| election.found_index <= index)
            || Snapshots::read(self)?.iter().any(|snapshot| snapshot.index == index && !snapshot.name.is_empty()))
    }

    /// Returns why the state of `key` at log `index` is not known, or `None` if it is. `are_recorded` is the result of
    /// [`Self::are_gaps_recorded`].
    pub(crate) fn gap_at(&self, key: &str, index: u64, are_recorded: bool) -> Result<Option<GapCause>, StateError> {
        let recorded = self.gap_after(key, index)?.filter(|gap| gap.since <= index).map(|gap| gap.cause());
        if are_recorded || recorded.is_some() {
            return Ok(recorded);
        }
        // A version that was thinned out is followed by those that are kept whole.
        let later = self.0.scan(&keys::versions(key), &keys::version(key, index), VERSIONS_KEPT_WHOLE)?;
        if later.len() < VERSIONS_KEPT_WHOLE {
            return Ok(None);
        }
        // A version whose record was never rewritten has not been extended.
        let is_exact = match self.version_at(key, index)? {
            Some(version) => self.version(&version.store_key())? == Some(version.listed_at),
            None => false,
        };
        Ok((!is_exact).then_some(GapCause::Unrecorded))
    }
}
