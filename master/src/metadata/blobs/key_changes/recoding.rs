//! Replaces a blob by one that nodes have computed from it. This is no change of any file, so it adds nothing to the
//! history and no version gets another id, time, ETag or lock.

use std::collections::BTreeMap;

use cairn_proto::records::{BlobState, KeyEntry, StampedEntry, UserAttributes};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::blobs::holders::Holders;
use crate::state::blob_record::BlobRecord;
use crate::state::cluster_clock::with_arrival;
use crate::state::failure::Failure;
use crate::state::history::{Version, backdated};
use crate::state::objects::{ObjectVersion, with_stored_etag};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

impl KeyChanges {
    /// Points all `holders` at the blob `new`, whose holes have `hole_bytes`, and queues their old blob for collection.
    pub(in crate::metadata::blobs) fn replace_blob(
        &mut self,
        session: &mut StoreSession,
        holders: &Holders,
        new: BlobRecord,
        hole_bytes: u64,
    ) -> Result<(), Failure> {
        let (blob, serial) = (new.blob.id, new.blob.serial);
        // Former entries keep their serials, which order them among the file's other versions.
        let former = |old: StampedEntry| StampedEntry { entry: KeyEntry { blob, ..old.entry }, hole_bytes, ..old };
        let current = |old: StampedEntry| former(StampedEntry { entry: KeyEntry { serial, ..old.entry }, ..old });
        let mut old = BlobRecord { versions: 0, object_versions: 0, ends_file: false, ..holders.record.clone() };
        let mut counted = Vec::new();
        // An object that is older than its bucket's versioning has no record.
        let versioning = holders.current.as_ref().map(|(key, _)| State(session).versioning_of(key.as_str()));
        let is_object_version = !holders.objects.is_empty() || versioning.transpose()?.flatten().is_some();
        // Placement rules recode files that no user has touched.
        let keeps_etag = is_object_version || self.rules.queues_moves;
        let described = |entry: StampedEntry, attributes: &UserAttributes| {
            if keeps_etag { with_stored_etag(entry, attributes) } else { (entry, attributes.clone()) }
        };
        if let Some((key, entry)) = &holders.current {
            let (state, at, mut since) = (State(session), keys::key(key), 0);
            let (kept, user_attributes) = described(*entry, &state.user_attributes(key)?);
            let value = encode(&user_attributes.attach_to(current(kept).into()));
            let value = with_arrival(&value, state.arrival(key)?);
            if self.rules.keeps_history {
                since = state.current_since(&at)?.unwrap_or(0);
            }
            session.put(at, backdated(value, since));
            counted.push(KeyUpdate { key, old: Some(*entry), new: Some(current(kept)) });
            (old.file, old.renamed_to) = (entry.entry.file, (*key != old.blob.key).then(|| key.clone()));
        }
        for version in &holders.versions {
            let (kept, user_attributes) = described(version.entry, &version.user_attributes);
            Version { user_attributes, ..version.clone() }.repoint(session, former(kept))?;
            let update = KeyUpdate { key: &version.key, old: Some(version.entry), new: Some(former(kept)) };
            // A recorded charge stays as it is.
            counted.extend(version.save.filter(|save| save.charge.is_none()).map(|_| update));
        }
        for version in &holders.objects {
            let (kept, user_attributes) = version.entry.map(|entry| described(entry, &version.user_attributes)).unzip();
            let entry = if version.is_latest() { kept.map(current) } else { kept.map(former) };
            counted.extend((!version.is_latest()).then_some(KeyUpdate {
                key: &version.key,
                old: version.entry,
                new: entry,
            }));
            ObjectVersion { entry, user_attributes: user_attributes.unwrap_or_default(), ..version.clone() }
                .rewrite(session)?;
        }
        // Holes consist of whole rows, so their size depends on the layout.
        let mut accounts = BTreeMap::new();
        let usage = self.checked_usage(session, &counted, &[], &mut accounts)?;
        self.quotas.extend(usage);
        for (id, account) in accounts {
            account.write(session, id);
        }
        old.blob.state = BlobState::Deleted { index: 0, at_ms: self.now_ms };
        self.blobs.extend([(old.blob.id, old), (blob, new)]);
        self.needs_large_limit = true;
        Ok(self.note_recoding(session, holders, blob)?)
    }
}
