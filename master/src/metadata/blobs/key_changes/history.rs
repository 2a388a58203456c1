//! Records the former entries of a command's keys in the history.

use std::collections::HashSet;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key, StampedEntry};
use cairn_proto::wire::VersionEnd;

use super::{KeyChanges, NetChange};
use crate::state::failure::Failure;
use crate::state::history::{FormerKey, TimelinePart, TimelineRecord, Version};
use crate::state::records::SessionRecord;
use crate::state::{State, encode, keys};
use crate::store::{StoreSession, View};

impl KeyChanges {
    /// Groups the keys that have other origins than the request.
    fn timeline_parts(&self) -> Vec<TimelinePart> {
        let mut parts: Vec<TimelinePart> = Vec::new();
        for (key, origin) in &self.other_origins {
            match parts.iter_mut().find(|part| part.origin == *origin.fields()) {
                Some(part) => part.keys.push(key.to_string()),
                None => parts.push(TimelinePart { origin: origin.fields().clone(), keys: vec![key.to_string()] }),
            }
        }
        parts
    }

    /// Lists a refused version of `key` in the timeline, so that it expires.
    pub(in crate::metadata::blobs) fn list_in_timeline(&mut self, key: &Key) {
        self.listed.insert(key.clone());
    }

    pub(super) fn record_history(&mut self, session: &mut StoreSession) -> Result<(), Failure> {
        let (at_ms, planned_on) = (self.now_ms, session.applied_index());
        let (listed, ends_unfinished) = (std::mem::take(&mut self.listed), self.unfinished.has_former);
        let unnamed = TimelineRecord { at_ms, planned_on, ends_unfinished, ..TimelineRecord::default() };
        if self.changed.is_empty() {
            if !listed.is_empty() {
                let ended = listed.iter().map(Key::to_string).collect();
                session.put_at_index(keys::TIMELINE, encode(&TimelineRecord { ended, ..unnamed }));
            }
            return Ok(());
        }
        let (origin, parts) = (self.origin.as_ref().map(|origin| origin.fields().clone()), self.timeline_parts());
        let mut timeline = TimelineRecord { origin, parts, ..unnamed };
        if let Some(client) = self.client
            && let Some(found) = State(session.view()).message::<SessionRecord>(&keys::session(client))?
        {
            timeline.program = found.record.purpose.split(' ').take(1).collect();
            timeline.host = found.record.host;
        }
        let old_blobs: HashSet<BlobId> = self.changed.values().filter_map(|one| Some(one.before?.entry.blob)).collect();
        for (key, NetChange { before, after }) in &self.changed {
            self.check_size(session)?;
            let Some((entry, written_at)) = before.zip(session.committed_version(&keys::key(key))?) else {
                timeline.creates = true;
                match after {
                    Some(new) if old_blobs.contains(&new.entry.blob) => timeline.rename_targets.push(key.to_string()),
                    Some(_) => timeline.created.push(key.to_string()),
                    None => {}
                }
                continue;
            };
            let since = State(session.view()).current_since(&keys::key(key))?.unwrap_or(written_at);
            let blob = self.blobs.get_mut(&entry.entry.blob).expect("`apply` has read the blob of each old entry");
            blob.versions += 1;
            let is_moved =
                blob.blob.state == BlobState::Live && after.is_none_or(|after| after.entry.blob != blob.blob.id);
            if blob.blob.state != BlobState::Live && blob.last_key() != key {
                // This command both renamed and deleted the blob, so its last key gets no version that leads here.
                let former = FormerKey { key: key.to_string(), file: entry.entry.file, through: since };
                former.write(session, blob.last_key().as_str());
            }
            let end = version_end(&entry, after.as_ref(), is_moved);
            // The view does not have the session's writes.
            let former = entry.has_user_attributes.then(|| State(session.view()).user_attributes(key));
            let user_attributes = former.transpose()?.unwrap_or_default();
            let was_public = State(session.view()).is_public(key)?;
            Version {
                key: key.clone(),
                entry,
                user_attributes,
                since,
                until: self.backdated_to,
                listed_at: 0,
                ended_at_ms: at_ms,
                end,
                is_moved,
                was_public,
                save: None,
                bucket_settings: State(session.view()).ending_settings(
                    key,
                    &entry.entry,
                    after.map(|new| new.entry),
                )?,
            }
            .write(session);
            timeline.ended.push(key.to_string());
        }
        if !listed.is_empty() {
            timeline.ended.extend(listed.iter().map(Key::to_string));
            timeline.ended.sort_unstable();
            timeline.ended.dedup();
        }
        timeline.limit_rename_targets();
        session.put_at_index(keys::TIMELINE, encode(&timeline));
        Ok(())
    }
}

/// Classifies the change of a key from `old` to `new`. `is_moved` is set if the old blob has another key now.
fn version_end(old: &StampedEntry, new: Option<&StampedEntry>, is_moved: bool) -> VersionEnd {
    match new.map(|new| new.entry) {
        _ if is_moved => VersionEnd::Renamed,
        None => VersionEnd::Deleted,
        Some(new) if new.blob == old.entry.blob => VersionEnd::Attributes,
        Some(new)
            if new.file == old.entry.file
                && new.grown_since <= old.entry.serial
                && new.size_bytes > old.entry.size_bytes =>
        {
            VersionEnd::Appended
        }
        Some(_) => VersionEnd::Overwritten,
    }
}
