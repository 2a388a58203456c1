//! Queues the blobs that a command leaves outside their pools.

use cairn_proto::ids::BlobId;
use cairn_proto::records::Key;

use super::{KeyChanges, KeyUpdate};
use crate::metadata::blobs::holders::Holders;
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::moves::{Destination, MoveEdit, Occasion, WITHOUT_RULE};
use crate::store::StoreSession;

/// The last change of a blob's holders in a command.
#[derive(Debug, Clone)]
pub(super) enum BlobChange {
    GotKey(Key, Occasion),
    /// It has a version that was never current.
    GotVersion(Key),
    LostKey,
    /// It is the recoding of this blob, and has this destination.
    Replaced(BlobId, Option<Destination>),
}

impl KeyChanges {
    /// Notes the blobs that `updates` give or cost a key.
    pub(super) fn note_for_moves(&mut self, updates: &[KeyUpdate<'_>]) {
        if !self.rules.queues_moves {
            return;
        }
        let blobs = |update: &KeyUpdate<'_>| [update.old, update.new].map(|entry| Some(entry?.entry.blob));
        let changes = || updates.iter().map(|update| (update.key, blobs(update))).filter(|(_, [old, new])| old != new);
        self.blob_changes.extend(changes().filter_map(|(_, [old, _])| Some((old?, BlobChange::LostKey))));
        for (key, [old, new]) in changes() {
            let occasion = if old.is_some() { Occasion::Modified } else { Occasion::Written };
            self.blob_changes.extend(new.map(|new| (new, BlobChange::GotKey(key.clone(), occasion))));
        }
    }

    /// Notes a new blob that belongs to a version of `key`, but not to the key.
    pub(in crate::metadata::blobs) fn note_version(&mut self, key: &Key, blob: BlobId) {
        if self.rules.queues_moves {
            self.blob_changes.insert(blob, BlobChange::GotVersion(key.clone()));
        }
    }

    /// Notes that the blob `new` replaces that of `holders`.
    pub(super) fn note_recoding(
        &mut self,
        session: &StoreSession,
        holders: &Holders,
        new: BlobId,
    ) -> Result<(), StateError> {
        if self.rules.queues_moves {
            let destination = holders.destination(State(session), &self.time(session)?)?;
            self.blob_changes.insert(new, BlobChange::Replaced(holders.record.blob.id, destination));
        }
        Ok(())
    }

    /// Lets the recoded blob `new` of a file without a rule stay in its pool, if an administrator has chosen that pool
    /// now (`is_chosen`) or earlier. In the second case, the old blob is not queued.
    pub(crate) fn keep_chosen_pool(
        &mut self,
        session: &StoreSession,
        new: BlobId,
        is_chosen: bool,
    ) -> Result<(), StateError> {
        if let Some(BlobChange::Replaced(old, destination)) = self.blob_changes.get_mut(&new)
            && (is_chosen || State(session).queued_move(*old)?.is_none())
        {
            destination.take_if(|it| it.queue == WITHOUT_RULE);
        }
        Ok(())
    }

    /// Writes the noted changes to the internal queues.
    pub(super) fn record_moves(&mut self, session: &mut StoreSession) -> Result<(), StateError> {
        if self.blob_changes.is_empty() {
            return Ok(());
        }
        let mut edit = MoveEdit::new(self.time(session)?);
        for (blob, change) in std::mem::take(&mut self.blob_changes) {
            match change {
                BlobChange::GotKey(key, occasion) => edit.note_key(session, &key, blob, occasion)?,
                BlobChange::GotVersion(key) => edit.note_version(session, &key, blob, Occasion::Written)?,
                BlobChange::Replaced(old, destination) => edit.replace(session, (old, blob), destination)?,
                BlobChange::LostKey => drop(edit.update(session, blob, None, Occasion::Written)?),
            }
        }
        edit.finish(session);
        self.needs_large_limit = true;
        Ok(())
    }
}
