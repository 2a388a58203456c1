//! Finds the records that point at a blob.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key, StampedEntry};

use crate::state::blob_record::BlobRecord;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Snapshot, Snapshots, Version};
use crate::state::moves::Destination;
use crate::state::objects::ObjectVersion;
use crate::state::{State, Stored, damaged, keys};

/// A retained blob, and all records that point at it.
#[derive(Debug, Clone)]
pub(crate) struct Holders {
    pub record: BlobRecord,
    /// The key of a live blob, with its entry.
    pub current: Option<(Key, StampedEntry)>,
    /// The former, refused and unfinished versions.
    pub versions: Vec<Version>,
    pub objects: Vec<ObjectVersion>,
}

impl Holders {
    /// Returns `None` if the blob is gone or only awaits collection. The blob's record counts its holders, so in a
    /// session the result stays complete until the command applies.
    pub(crate) fn find(state: State<'_>, id: BlobId) -> Result<Option<Self>, Failure> {
        let Some(record) = state.blob(id)?.map(|found| found.record).filter(BlobRecord::is_retained) else {
            return Ok(None);
        };
        let (key, mut current) = (state.latest_key_of_blob(&record)?, None);
        if record.blob.state == BlobState::Live {
            let entry = state.stamped_entry(&key)?.filter(|found| found.entry.blob == id);
            let why = "the masters are still indexing the files; try again later".to_owned();
            current = Some((key.clone(), entry.ok_or(Refusal::NotReady { why })?));
        }
        let (versions, objects) =
            (versions_of(state, &record, &key)?, state.object_versions_of_blob(&record, usize::MAX)?);
        if (versions.len() as u64, objects.len() as u64) != (record.versions, record.object_versions) {
            return Err(StateError::from(damaged(&keys::blob(id), &"the blob miscounts its versions")).into());
        }
        Ok(Some(Self { record, current, versions, objects }))
    }

    /// Returns the pool in which the placement rules want the blob, unless it may be anywhere.
    pub(crate) fn destination(&self, state: State<'_>, now: &ClusterTime) -> Result<Option<Destination>, StateError> {
        let former = self.objects.iter().map(|it| &it.key).chain(self.versions.iter().map(|it| &it.key));
        Destination::of(state, now, self.current.as_ref().map(|(key, _)| key), former)
    }

    /// Returns whether a lock protects the blob. With `includes_unlocked`, so does any snapshot that holds it.
    pub(crate) fn is_protected(
        &self,
        state: State<'_>,
        now: &ClusterTime,
        includes_unlocked: bool,
    ) -> Result<bool, StateError> {
        let snapshots = Snapshots::read(&state)?;
        let protects = |snapshot: &&Snapshot| includes_unlocked || snapshot.lock_end(now).is_some();
        Ok(self.objects.iter().any(|version| version.is_locked(now))
            || self.snapshots(state, &snapshots)?.iter().any(protects))
    }

    /// Returns those of `snapshots` that hold the blob.
    pub(crate) fn snapshots<'a>(
        &self,
        state: State<'_>,
        snapshots: &'a Snapshots,
    ) -> Result<Vec<&'a Snapshot>, StateError> {
        let mut spans: Vec<_> = self.versions.iter().map(|it| (&it.key, it.span())).collect();
        if let Some((key, _)) = &self.current {
            spans.push((key, state.current_since(&keys::key(key))?.unwrap_or(0)..u64::MAX));
        }
        Ok(spans.into_iter().flat_map(|(key, span)| snapshots.holding(key.as_str(), span)).collect())
    }
}

/// Returns the versions of a blob. They are under the keys that its file has had, which older masters did not link.
fn versions_of(state: State<'_>, record: &BlobRecord, latest_key: &Key) -> Result<Vec<Version>, StateError> {
    let id = record.blob.id;
    let mut found = BTreeMap::new();
    let mut add = |at: &[u8], stored: &Stored<Bytes>| -> Result<u64, StateError> {
        let version = Version::decode(at, stored)?;
        if version.entry.entry.blob == id {
            found.insert(at.to_vec(), version);
        }
        Ok(found.len() as u64)
    };
    let (mut count, mut visited) = (0, HashSet::new());
    let mut pending = vec![record.blob.key.to_string(), latest_key.to_string()];
    if record.versions > 0 {
        pending.extend(state.moves(id, record.file, 0..u64::MAX, usize::MAX)?.into_iter().map(|former| former.key));
    }
    while count < record.versions
        && let Some(key) = pending.pop()
    {
        if visited.insert(key.clone()) {
            let uncommitted = keys::UNCOMMITTED.map(|table| keys::uncommitted_versions(table, &key));
            for prefix in [keys::versions(&key)].into_iter().chain(uncommitted) {
                state.each(&prefix, |at, stored| add(at, stored).map(|total| count = total))?;
            }
            pending.extend(state.former_keys(&key, None)?.into_iter().map(|former| former.key));
        }
    }
    if count < record.versions {
        state.each_version(|at, stored| add(at, stored).map(drop))?;
    }
    Ok(found.into_values().collect())
}
