use bytes::Bytes;
use cairn_proto::records::{ChangeTime, DIRECTORY_RENAME_LIMIT, Key, StampedEntry};
use cairn_proto::wire::DirectoryOutcome;
use cairn_proto::{Refusal, wire};

use super::marker::{Marker, Occupancy};
use crate::metadata::access::RemovalCause;
use crate::metadata::blobs::{KeyChanges, KeyUpdate, check_directory_rename, check_parent};
use crate::state::failure::{Failure, StateError};
use crate::state::overwrite::Overwrite;
use crate::state::{State, Stored, decode_key, decode_stamped_entry, keys};
use crate::store::StoreSession;

/// A request to rename a directory.
#[derive(Debug, Clone)]
pub(super) struct DirectoryRename {
    pub from: Marker,
    pub to: Marker,
    /// Whether to fail if the target directory exists.
    no_replace: bool,
    /// The file number that the marker of the target's parent must have, or 0.
    parent_file: u64,
}

impl TryFrom<&wire::RenameDirectoryRequest> for DirectoryRename {
    type Error = Refusal;

    fn try_from(request: &wire::RenameDirectoryRequest) -> Result<Self, Refusal> {
        let (from, to) = (request.from.as_str(), request.to.as_str());
        let checked = Self {
            from: from.try_into()?,
            to: to.try_into()?,
            no_replace: request.no_replace,
            parent_file: request.parent_file,
        };
        if from != to && to.starts_with(from) {
            return Err(Refusal::invalid(format!("cannot move the directory {from:?} into itself")));
        }
        Ok(checked)
    }
}

impl DirectoryRename {
    /// Returns whether the new keys are longer than the old keys.
    pub(super) fn is_longer(&self) -> bool {
        self.to.as_str().len() > self.from.as_str().len()
    }

    /// Plans the rename of every key in the directory, and raises the marker's change time to at least `now`.
    pub(super) fn plan(
        &self,
        session: &mut StoreSession,
        now: ChangeTime,
        key_changes: &mut KeyChanges,
    ) -> Result<DirectoryOutcome, Failure> {
        let records = self.from.scan(session, DIRECTORY_RENAME_LIMIT + 1)?;
        if records.is_empty() {
            return Err(self.from.not_found().into());
        }
        if self.from == self.to {
            return if self.no_replace { Err(exists(self.to.key())) } else { Ok(DirectoryOutcome::Done) };
        }
        if !self.clear_target(session, key_changes)? {
            return Ok(DirectoryOutcome::NotEmpty);
        }
        if records.len() > DIRECTORY_RENAME_LIMIT {
            return Ok(DirectoryOutcome::TooLarge);
        }
        self.from.require(session, &records);
        self.move_keys(session, &records, now, key_changes)?;
        let limit = DIRECTORY_RENAME_LIMIT + 1 - records.len();
        let fits = self.move_unfinished(session, limit, key_changes)? < limit;
        Ok(if fits { DirectoryOutcome::Done } else { DirectoryOutcome::TooLarge })
    }

    /// Plans the move of up to `limit` unfinished versions, which follow the keys. Returns their number.
    pub(super) fn move_unfinished(
        &self,
        session: &mut StoreSession,
        limit: usize,
        key_changes: &mut KeyChanges,
    ) -> Result<usize, Failure> {
        key_changes.move_unfinished_below(session, [self.from.as_str(), self.to.as_str()], limit)
    }

    /// Checks both names, and plans the removal of an empty directory that has it. Returns false if that directory is
    /// not empty.
    pub(super) fn clear_target(
        &self,
        session: &mut StoreSession,
        key_changes: &mut KeyChanges,
    ) -> Result<bool, Failure> {
        check_parent(&State(session), self.to.key(), self.parent_file)?;
        if let Some(file) = self.to.file_key()
            && State(session).exists(&keys::key(&file))?
        {
            return Err(exists(&file));
        }
        let replaced = match self.to.occupancy(session)? {
            Occupancy::Absent => None,
            _ if self.no_replace => return Err(exists(self.to.key())),
            Occupancy::Occupied => return Ok(false),
            Occupancy::Empty(marker) if State(session).cluster_settings()?.overwrite == Overwrite::Replace => {
                Some(marker)
            }
            Occupancy::Empty(_) => return Err(exists(self.to.key())),
        };
        check_directory_rename(session, self.from.key(), self.to.key())?;
        // The old marker goes first, so that the quotas count the room that it leaves.
        if replaced.is_some() {
            let removal = KeyUpdate { key: self.to.key(), old: replaced, new: None };
            key_changes.apply(session, &[removal], RemovalCause::Rename)?;
        }
        Ok(true)
    }

    /// Plans the move of the entries in `records`, which are under the old name.
    pub(super) fn move_keys(
        &self,
        session: &mut StoreSession,
        records: &[(Bytes, Stored<Bytes>)],
        now: ChangeTime,
        key_changes: &mut KeyChanges,
    ) -> Result<(), Failure> {
        for (at, stored) in records {
            let from = Key::try_from(decode_key(at).map_err(StateError::from)?).map_err(Refusal::from)?;
            let name = &from.as_str()[self.from.as_str().len()..];
            let to = Key::try_from([self.to.as_str(), name].concat()).map_err(Refusal::from)?;
            let old = decode_stamped_entry(at, &stored.record).map_err(StateError::from)?;
            let new = if name.is_empty() { StampedEntry { changed: now.after(old.changed), ..old } } else { old };
            let updates = [
                KeyUpdate { key: &to, old: None, new: Some(new) },
                KeyUpdate { key: &from, old: Some(old), new: None },
            ];
            key_changes.apply(session, &updates, RemovalCause::Rename)?;
        }
        Ok(())
    }
}

fn exists(key: &Key) -> Failure {
    Refusal::KeyExists { key: key.to_string() }.into()
}
