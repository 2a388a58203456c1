//! Assigns each stored byte to the first [`Account`] that refers to it.
//!
//! The totals have the accounts of the segments that one unpaged blob uses. The other segments are *shared*, and are
//! read with their users. The versions are read only while a snapshot exists.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{BlobState, Extent, Segment};
use cairn_proto::wire;

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::history::{Snapshots, Version};
use crate::state::totals::{
    Account, Counter, Index, Totals, each_listed_segment, ranges_in, union_bytes, unless_damaged,
};
use crate::state::{State, keys};

/// Maximum number of blobs and pages whose extents a count remembers.
const CACHE_LIMIT: usize = 2048;

/// The use of the stored bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SpaceUsage {
    /// The bytes of each [`Account`].
    by_account: [u64; Account::ALL.len()],
    segment_bytes: u64,
    /// The user bytes of the segments on nodes that only former versions use.
    pub held_bytes: u64,
    /// The part of `held_bytes` that no snapshot holds.
    pub expendable_bytes: u64,
    /// The bytes on nodes that only the history uses, in segments that also have other users.
    pub trimmable_bytes: u64,
}

impl SpaceUsage {
    pub(super) fn count(state: State<'_>, totals: &Totals) -> Result<Self, StateError> {
        let held_bytes = totals.bytes(Counter::HistoryOnNodes);
        let usage = Self {
            by_account: Account::ALL.map(|account| totals.account_bytes(account)),
            segment_bytes: totals.bytes(Counter::Segments),
            held_bytes,
            expendable_bytes: held_bytes,
            trimmable_bytes: 0,
        };
        let snapshots = Snapshots::read(&state)?;
        let has_former_unfinished =
            snapshots.iter().next().is_some() && !state.page(keys::FORMER_UNFINISHED, &[], 1)?.is_empty();
        let mut count = Count { state, snapshots, has_former_unfinished, users: HashMap::new(), usage };
        if count.snapshots.iter().next().is_some() {
            for table in [keys::HISTORY, keys::FORMER_UNFINISHED] {
                state.each(table, |at, found| {
                    let version = Version::decode(at, found).map_err(StateError::from);
                    unless_damaged(version.and_then(|version| count.visit_version(&version))).map(drop)
                })?;
            }
        }
        let shared = vec![Index::SharedSegments.prefix(&[]), Bytes::from_static(keys::PAGE_USES)];
        each_listed_segment(state, shared, [], |id| unless_damaged(count.visit_shared(id)).map(drop))?;
        Ok(count.usage)
    }

    /// Returns the accounts, which add up to the size of all segments.
    pub(crate) fn accounts(&self) -> wire::SpaceAccounts {
        let [files_bytes, uploads_bytes, noncurrent_bytes, snapshots_bytes, history_bytes] = self.by_account;
        let reclaimable_bytes = self.by_account.into_iter().fold(self.segment_bytes, u64::saturating_sub);
        wire::SpaceAccounts {
            files_bytes,
            uploads_bytes,
            snapshots_bytes,
            history_bytes,
            reclaimable_bytes,
            noncurrent_bytes,
        }
    }

    /// Takes back what the totals have for one unpaged blob in `segment`, and returns those bytes.
    fn remove(&mut self, segment: &Segment, extents: &[Extent], account: Account) -> u64 {
        let (bytes, is_former) = (union_bytes(ranges_in(segment, extents)), account >= Account::Snapshots);
        let subtract = |total: &mut u64| *total = total.saturating_sub(bytes);
        subtract(&mut self.by_account[if is_former { Account::History } else { account } as usize]);
        if is_former && segment.contents.is_none() {
            subtract(&mut self.held_bytes);
            subtract(&mut self.expendable_bytes);
        }
        bytes
    }

    /// Adds a segment with `node_bytes` of user data on nodes, given the byte `ranges` of all its users.
    fn add(&mut self, ranges: &BTreeSet<(Account, (u64, u64))>, node_bytes: u64) {
        let (mut counted, history_before) = (0, self.by_account[Account::History as usize]);
        for (account, total) in Account::ALL.into_iter().zip(&mut self.by_account) {
            let bytes = union_bytes(ranges.iter().filter(|(own, _)| *own <= account).map(|(_, range)| *range));
            *total += bytes - std::mem::replace(&mut counted, bytes);
        }
        let first = ranges.first().map(|(account, _)| *account);
        if first >= Some(Account::Snapshots) {
            self.held_bytes += node_bytes;
        }
        if first == Some(Account::History) {
            self.expendable_bytes += node_bytes;
        } else if node_bytes > 0 {
            self.trimmable_bytes += self.by_account[Account::History as usize] - history_before;
        }
    }
}

/// The account and the extents of a blob or page, or `None` if it awaits collection.
type User = Option<(Account, Rc<[Extent]>)>;

struct Count<'a> {
    state: State<'a>,
    snapshots: Snapshots,
    has_former_unfinished: bool,
    /// The users by whether they are pages, and by id.
    users: HashMap<(bool, [u8; 16]), User>,
    usage: SpaceUsage,
}

impl Count<'_> {
    /// Moves the unshared segments of a deleted blob to the snapshots' account, for one of its held versions.
    fn visit_version(&mut self, version: &Version) -> Result<(), StateError> {
        let blob = if self.snapshots.hold(version) { self.state.blob(version.entry.entry.blob)? } else { None };
        let Some(record) = blob.map(|found| found.record) else { return Ok(()) };
        if !record.is_expendable()
            || (record.versions > 1 && self.held_version(&record, version.key.as_str())?.as_ref() != Some(version))
        {
            return Ok(());
        }
        for id in Extent::segments_of(&record.blob.extents) {
            if let Some(segment) = self.state.segment(id)?.map(|found| found.record)
                && segment.uses == 1
                && self.state.page_uses(id)? == 0
            {
                let bytes = self.usage.remove(&segment, &record.blob.extents, Account::History);
                let node_bytes = if segment.contents.is_none() { bytes } else { 0 };
                self.usage.add(&[(Account::Snapshots, (0, bytes))].into(), node_bytes);
            }
        }
        Ok(())
    }

    /// Returns the latest version of a deleted blob that a snapshot holds. The blob had `known_key` at some time.
    fn held_version(&self, record: &BlobRecord, known_key: &str) -> Result<Option<Version>, StateError> {
        let BlobState::Deleted { index: deleted, .. } = record.blob.state else { return Ok(None) };
        for key in [record.last_key(), &record.blob.key].into_iter().filter(|_| self.has_former_unfinished) {
            let is_held = |it: &Version| it.entry.entry.blob == record.blob.id && self.snapshots.hold(it);
            if let Some(version) = self.state.former_unfinished_versions(key.as_str())?.into_iter().find(is_held) {
                return Ok(Some(version));
            }
        }
        for snapshot in self.snapshots.iter().rev().filter(|snapshot| snapshot.index < deleted) {
            let moves = self.state.moves(record.blob.id, record.file, 0..deleted, usize::MAX)?;
            let former = moves.iter().map(|former| former.key.as_str());
            let names: BTreeSet<_> = former.chain([record.last_key().as_str(), known_key]).collect();
            for key in names.into_iter().filter(|key| key.starts_with(&snapshot.prefix)) {
                let version = self.state.version_at(key, snapshot.index)?;
                if version.as_ref().is_some_and(|version| version.entry.entry.blob == record.blob.id) {
                    return Ok(version);
                }
            }
            if snapshot.prefix.is_empty() {
                // The blob is newer than this snapshot, and thus than the remaining ones.
                break;
            }
        }
        Ok(None)
    }

    fn visit_shared(&mut self, id: SegmentId) -> Result<(), StateError> {
        let Some(segment) = self.state.segment(id)?.map(|found| found.record) else { return Ok(()) };
        let mut ranges = BTreeSet::new();
        for (is_page, index) in [(false, Index::BlobsOfSegment), (true, Index::PagesOfSegment)] {
            for user in self.state.ids_under(index.prefix(id.as_bytes())) {
                let Some((account, extents)) = self.user(is_page, user?)? else { continue };
                ranges.extend(ranges_in(&segment, &extents).map(|range| (account, range)));
                if !is_page {
                    self.usage.remove(&segment, &extents, account);
                }
            }
        }
        self.usage.add(&ranges, if segment.contents.is_none() { self.state.held_bytes(&segment)? } else { 0 });
        Ok(())
    }

    fn user(&mut self, is_page: bool, id: [u8; 16]) -> Result<User, StateError> {
        if let Some(known) = self.users.get(&(is_page, id)) {
            return Ok(known.clone());
        }
        let user =
            if is_page { self.read_page(PageId::from_bytes(id)) } else { self.read_blob(BlobId::from_bytes(id)) };
        if self.users.len() == CACHE_LIMIT {
            self.users.clear();
        }
        Ok(self.users.entry((is_page, id)).or_insert(unless_damaged(user)?.flatten()).clone())
    }

    fn read_blob(&self, id: BlobId) -> Result<User, StateError> {
        let Some(record) = self.state.blob(id)?.map(|found| found.record) else { return Ok(None) };
        let is_held = Account::of(&record) == Some(Account::History)
            && self.held_version(&record, record.blob.key.as_str())?.is_some();
        let account = if is_held { Some(Account::Snapshots) } else { Account::of(&record) };
        Ok(account.map(|account| (account, record.blob.extents.into())))
    }

    fn read_page(&mut self, id: PageId) -> Result<User, StateError> {
        let mut first = None;
        for blob in self.state.ids_under(Index::BlobsOfPage.prefix(id.as_bytes())) {
            first = self.user(false, blob?)?.map(|(account, _)| account).into_iter().chain(first).min();
            if first == Some(Account::Files) {
                break;
            }
        }
        first.map(|account| Ok((account, self.state.extent_page(id)?.extents().into()))).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::{Account, SpaceUsage};

    #[test]
    fn overlapping_bytes_belong_to_the_first_account() {
        let ranges = [(Account::History, (0, 50)), (Account::Files, (10, 30)), (Account::Snapshots, (20, 40))];
        let mut usage = SpaceUsage { segment_bytes: 70, ..SpaceUsage::default() };
        usage.add(&ranges.into(), 70);
        assert_eq!(
            (usage.by_account, usage.accounts().reclaimable_bytes, usage.held_bytes),
            ([20, 0, 0, 10, 20], 20, 0)
        );
    }
}
