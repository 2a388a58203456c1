//! Predicts whether garbage collection is about to free space on the nodes. It decides only whether writers wait.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{Extent, RowSet};

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::history::{Horizon, Snapshots};
use crate::state::trim::{UserId, bytes_in, is_worth_trimming};
use crate::state::{State, decode_deleted, keys};

/// The longest `collection_grace` for which writers wait. An election may restart it once within their time limit.
const MAX_AWAITED_GRACE: Duration = Duration::from_mins(1);
/// The least space that is worth a wait. A node with less starts no chunk.
const MIN_FREED_BYTES: u64 = 1 << 20;
/// Number of examined records after which the prediction is that space will be freed.
const RECORDS_LIMIT: usize = 16_384;

/// Returns whether dropping the blobs that were deleted after `collected_index`, and the versions that ended after
/// `kept_index`, would free space.
pub(super) fn will_free_space(state: &State<'_>, collected_index: u64, kept_index: u64) -> Result<bool, StateError> {
    if state.cluster_settings()?.collection_grace > MAX_AWAITED_GRACE {
        return Ok(false);
    }
    let mut release = Release::default();
    for (key, found) in state.page(keys::DELETED, &keys::deleted(collected_index.saturating_add(1)), RECORDS_LIMIT)? {
        for blob in decode_deleted(&key, &found.record)? {
            release.blob(state, blob)?;
            if release.suffices() {
                return Ok(true);
            }
        }
    }
    let snapshots = Snapshots::read(state)?;
    let timeline = state.timeline_batch(Horizon::read(state)?.swept_index.max(kept_index), RECORDS_LIMIT)?;
    for (index, record) in timeline {
        release.records += record.ended.len().max(1);
        for key in &record.ended {
            let version = state.version_listed_at(key, index)?;
            if let Some(version) = version.filter(|version| !snapshots.hold(version)) {
                release.blob(state, version.entry.entry.blob)?;
            }
            if release.suffices() {
                return Ok(true);
            }
        }
    }
    Ok(release.suffices())
}

/// A simulated garbage collection, with the remaining uses of each record that it has read.
#[derive(Default)]
struct Release {
    blobs: HashMap<BlobId, u64>,
    pages: HashMap<PageId, u64>,
    segments: HashMap<SegmentId, u64>,
    bytes: u64,
    records: usize,
}

impl Release {
    fn suffices(&self) -> bool {
        self.bytes >= MIN_FREED_BYTES || self.records + self.pages.len() + self.segments.len() >= RECORDS_LIMIT
    }

    /// Returns the bytes that a trim would free in a segment with one remaining user, as after a truncation.
    fn trimmed_bytes(&self, state: &State<'_>, id: SegmentId) -> Result<u64, StateError> {
        let prefix = keys::partial_use(id, &[]);
        let remains = |user: &UserId| {
            self.blobs.get(&BlobId::from_bytes(*user)).or(self.pages.get(&PageId::from_bytes(*user))) != Some(&0)
        };
        let users = state.page(&prefix, &prefix, RECORDS_LIMIT)?;
        let user = users.iter().filter_map(|(key, _)| keys::parse_id(&prefix, key)).find(remains);
        let Some((user, found)) = user.zip(state.segment(id)?) else { return Ok(0) };
        let kept = bytes_in(&RowSet::used_by(&state.extents_of_user(user)?, id), &found.record)?;
        let held = state.held_bytes(&found.record)?;
        Ok(if is_worth_trimming(kept, held) { held.saturating_sub(kept) } else { 0 })
    }

    /// Releases one version of a blob, or a blob without versions.
    fn blob(&mut self, state: &State<'_>, id: BlobId) -> Result<(), StateError> {
        self.records += 1;
        let deleted = state.blob(id)?.map(|found| found.record).filter(BlobRecord::is_expendable);
        let Some(record) = deleted else { return Ok(()) };
        if !release(&mut self.blobs, id, || Ok(record.versions))? {
            return Ok(());
        }
        let mut segments = Extent::segments_of(&record.blob.extents);
        for page in record.distinct_pages() {
            if release(&mut self.pages, page, || Ok(state.page_record(page)?.map_or(0, |record| record.uses)))? {
                segments.extend(state.extent_page(page)?.segments());
            }
        }
        for id in segments {
            let uses = || Ok(state.segment(id)?.map_or(0, |found| found.record.uses) + state.page_uses(id)?);
            if release(&mut self.segments, id, uses)? {
                let on_nodes = state.segment(id)?.filter(|found| found.record.contents.is_none());
                self.bytes += on_nodes.map_or(Ok(0), |found| state.held_bytes(&found.record))?;
            } else if self.segments.get(&id) == Some(&1) {
                self.bytes += self.trimmed_bytes(state, id)?;
            }
        }
        Ok(())
    }
}

/// Releases one of the `uses` of `id`. Returns true if that was the last.
fn release<T: Eq + Hash>(
    remaining: &mut HashMap<T, u64>,
    id: T,
    uses: impl FnOnce() -> Result<u64, StateError>,
) -> Result<bool, StateError> {
    let left = remaining.get(&id).copied().map_or_else(uses, Ok)?.saturating_sub(1);
    remaining.insert(id, left);
    Ok(left == 0)
}

#[cfg(test)]
mod tests {
    use cairn_proto::records::VersioningMode;
    use cairn_proto::wire;

    use super::{Duration, MIN_FREED_BYTES, State, will_free_space};
    use crate::fakes::{FILE_BYTES, KeyClient};
    use crate::store::Store;

    #[tokio::test(start_paused = true)]
    async fn history_of_noncurrent_versions_frees_nothing() {
        let client = KeyClient::new(Duration::from_hours(1)).await;
        client.put("b/").await.unwrap();
        let (request, marker, setting) = (client.id(), "b/".to_owned(), Some(VersioningMode::Enabled.into()));
        let request = wire::SetBucketSettingRequest { request, marker, setting, ..Default::default() };
        client.world.leader.buckets.set(None, &request).await.unwrap();
        for _ in 0..MIN_FREED_BYTES / FILE_BYTES + 2 {
            client.put("b/a").await.unwrap();
        }
        let frees_space = || will_free_space(&State(client.world.store.view().unwrap().as_ref()), 0, 0).unwrap();
        assert!(!frees_space());
        client.purge("b/a").await;
        assert!(frees_space());
    }
}
