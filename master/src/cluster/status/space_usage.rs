//! Assigns each stored byte to the first account that refers to it: files, uploads, snapshots or history.
//!
//! A segment with one user is counted when that user is read. The ranges of shared segments are collected. If they
//! exceed the limit, the segments with the highest ids are left to a further pass over the records.

use std::collections::BTreeMap;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{BlobState, Extent, Segment, UploadKey};
use cairn_proto::wire;

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::history::{Snapshots, Version};
use crate::state::{State, decode_blob, decode_segment, keys};

/// Maximum number of ranges in memory, unless they all belong to one segment. Each needs up to 200 bytes.
pub(super) const RANGES_LIMIT: usize = 1 << 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    Files,
    Uploads,
    Snapshots,
    History,
}

/// The use of the stored bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SpaceUsage {
    /// The bytes of each [`Account`].
    used_bytes: [u64; 4],
    segment_bytes: u64,
    /// The number of former versions.
    pub versions: u64,
    /// The user bytes of the segments on nodes that only versions use.
    pub held_bytes: u64,
    /// The part of `held_bytes` that no snapshot holds.
    pub expendable_bytes: u64,
    /// The number of named snapshots.
    pub snapshots: u64,
}

impl SpaceUsage {
    /// Scans all segments, blobs and versions, with up to `ranges_limit` ranges in memory.
    pub(super) fn read(state: &State<'_>, ranges_limit: usize) -> Result<Self, StateError> {
        let snapshots = Snapshots::read(state)?;
        let mut scan = Scan { ranges_limit, ..Scan::default() };
        scan.usage.snapshots = snapshots.iter().filter(|snapshot| !snapshot.name.is_empty()).count() as u64;
        state.each(keys::SEGMENTS, |key, found| {
            scan.usage.segment_bytes += state.held_bytes(&decode_segment(key, &found.record)?)?;
            Ok(())
        })?;
        loop {
            scan.pass(state, &snapshots)?;
            (scan.from, scan.ranges) = (scan.until.take(), 0);
            if scan.from.is_none() {
                return Ok(scan.usage);
            }
        }
    }

    /// Returns the accounts, which add up to the size of all segments.
    pub(crate) fn accounts(&self) -> wire::SpaceAccounts {
        let [files_bytes, uploads_bytes, snapshots_bytes, history_bytes] = self.used_bytes;
        let reclaimable_bytes = self.segment_bytes.saturating_sub(self.used_bytes.iter().sum());
        wire::SpaceAccounts { files_bytes, uploads_bytes, snapshots_bytes, history_bytes, reclaimable_bytes }
    }

    /// Counts a segment whose users are all known.
    fn count(&mut self, uses: &SegmentUses) {
        let mut counted = 0;
        for (account, total) in self.used_bytes.iter_mut().enumerate() {
            let (mut bytes, mut reached) = (0, 0);
            for &(start, end, _) in uses.ranges.iter().filter(|range| range.2 as usize <= account) {
                bytes += end.saturating_sub(start.max(reached));
                reached = end.max(reached);
            }
            *total += bytes - std::mem::replace(&mut counted, bytes);
        }
        let first = uses.ranges.iter().map(|range| range.2).min();
        if first >= Some(Account::Snapshots) {
            self.held_bytes += uses.node_bytes;
        }
        if first == Some(Account::History) {
            self.expendable_bytes += uses.node_bytes;
        }
    }
}

/// The references to one segment.
struct SegmentUses {
    row_bytes: u64,
    /// The user bytes on nodes; 0 for inline data.
    node_bytes: u64,
    /// The distinct byte ranges as start, end and account, in order.
    ranges: Vec<(u64, u64, Account)>,
}

impl SegmentUses {
    fn new(segment: &Segment, held_bytes: u64) -> Self {
        let row_bytes = u64::from(segment.layout.data) * u64::from(segment.layout.cell_size_bytes);
        let node_bytes = if segment.contents.is_none() { held_bytes } else { 0 };
        Self { row_bytes, node_bytes, ranges: Vec::with_capacity(1) }
    }

    /// Adds `extents`, and returns the number of new ranges.
    fn add(&mut self, extents: &[Extent], account: Account) -> usize {
        let before = self.ranges.len();
        for extent in extents {
            let start = extent.first_row.saturating_mul(self.row_bytes);
            let range = (start, start.saturating_add(extent.length_bytes), account);
            if let Err(position) = self.ranges.binary_search(&range) {
                self.ranges.insert(position, range);
            }
        }
        self.ranges.len() - before
    }
}

#[derive(Default)]
struct Scan {
    usage: SpaceUsage,
    shared: BTreeMap<SegmentId, SegmentUses>,
    /// The bounds of the ids of the shared segments that this pass counts. The first pass counts all other segments.
    from: Option<SegmentId>,
    until: Option<SegmentId>,
    ranges: usize,
    ranges_limit: usize,
}

impl Scan {
    fn pass(&mut self, state: &State<'_>, snapshots: &Snapshots) -> Result<(), StateError> {
        state.each(keys::BLOBS, |key, found| {
            let record = decode_blob(key, &found.record)?;
            if record.blob.state != BlobState::Live {
                return Ok(());
            }
            let is_upload = UploadKey::parse(record.blob.key.as_str()).is_some();
            skip_damaged(self.add_blob(state, &record, if is_upload { Account::Uploads } else { Account::Files }))
        })?;
        self.usage.versions = 0;
        state.each_version(|at, found| {
            self.usage.versions += 1;
            skip_damaged(Version::decode(at, found).map_err(StateError::from).and_then(|version| {
                let account = if snapshots.hold(&version) { Account::Snapshots } else { Account::History };
                let blob = state.blob(version.entry.entry.blob)?;
                let deleted = blob.filter(|found| found.record.blob.state != BlobState::Live);
                deleted.map_or(Ok(()), |found| self.add_blob(state, &found.record, account))
            }))
        })?;
        for uses in std::mem::take(&mut self.shared).values() {
            self.usage.count(uses);
        }
        Ok(())
    }

    fn add_blob(&mut self, state: &State<'_>, record: &BlobRecord, account: Account) -> Result<(), StateError> {
        let is_read_once = record.blob.state == BlobState::Live || record.versions == 1;
        let mut extents = record.extents(state)?;
        extents.retain(|extent| !extent.is_hole() && Some(extent.segment) >= self.from);
        extents.sort_unstable_by_key(|extent| (extent.segment, extent.first_row));
        for extents in extents.chunk_by(|one, other| one.segment == other.segment) {
            let id = extents[0].segment;
            if let Some(uses) = self.shared.get_mut(&id) {
                self.ranges += uses.add(extents, account);
            } else if let Some(segment) = state.segment(id)? {
                let mut uses = SegmentUses::new(&segment.record, state.held_bytes(&segment.record)?);
                let added = uses.add(extents, account);
                let is_shared = !is_read_once || segment.record.uses != 1 || state.page_uses(id)? > 0;
                if is_shared && self.until.is_none_or(|until| id < until) {
                    self.ranges += added;
                    self.shared.insert(id, uses);
                } else if !is_shared && self.from.is_none() {
                    self.usage.count(&uses);
                }
            }
        }
        while self.ranges > self.ranges_limit
            && self.shared.len() > 1
            && let Some((id, uses)) = self.shared.pop_last()
        {
            self.ranges -= uses.ranges.len();
            self.until = Some(id);
        }
        Ok(())
    }
}

/// Ignores a damaged record. The status must stay available, and fsck reports the record.
fn skip_damaged(result: Result<(), StateError>) -> Result<(), StateError> {
    if matches!(result, Err(StateError::Damaged(_))) { Ok(()) } else { result }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Account, RANGES_LIMIT, SegmentUses, SpaceUsage, State};
    use crate::fakes::KeyClient;
    use crate::store::Store;

    #[test]
    fn overlapping_bytes_belong_to_the_first_account() {
        let ranges = vec![(0, 50, Account::History), (10, 30, Account::Files), (20, 40, Account::Snapshots)];
        let mut usage = SpaceUsage { segment_bytes: 70, ..SpaceUsage::default() };
        usage.count(&SegmentUses { row_bytes: 10, node_bytes: 70, ranges });
        assert_eq!((usage.used_bytes, usage.accounts().reclaimable_bytes, usage.held_bytes), ([20, 0, 10, 20], 20, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn memory_limit_does_not_change_the_result() {
        let client = KeyClient::new(Duration::from_hours(1)).await;
        for _ in 0..5 {
            client.put("a").await.unwrap();
            client.change([KeyClient::rename("a", "b")]).await;
            client.change([KeyClient::delete("b")]).await;
        }
        let size = client.put("a").await.unwrap().size_bytes;
        let view = client.world.store.view().unwrap();
        for limit in [0, 2, RANGES_LIMIT] {
            let usage = SpaceUsage::read(&State(view.as_ref()), limit).unwrap();
            assert_eq!((usage.used_bytes, usage.versions), ([size, 0, 0, 5 * size], 10));
        }
    }
}
