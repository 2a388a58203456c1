//! Makes unfinished versions follow the deletions, renames and attribute changes of their keys.
//!
//! A command collects these events, and applies them at its end if one seek finds a version near their keys. A cluster
//! that has never had an unfinished version collects none.

use cairn_proto::Refusal;
use cairn_proto::records::{Attributes, DELIMITER, Key, KeyEntry, SHARED_BITS};

use super::unfinished::{VERSIONS_PER_KEY_LIMIT, rewrite};
use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::RemovalCause;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{DirectorySweep, Version};
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::StoreSession;

/// A change of a key.
#[derive(Debug)]
pub(super) struct NameEvent {
    key: Key,
    kind: EventKind,
}

#[derive(Debug)]
enum EventKind {
    Deleted,
    /// The missing key got back the state of this log index.
    Restored(u64),
    Renamed(Key),
    /// The file with the first entry got another mode or owner.
    Access(KeyEntry, Attributes),
}

impl KeyChanges {
    fn note_event(&mut self, key: &Key, kind: EventKind) {
        if self.rules.tracks_unfinished {
            self.name_events.push(NameEvent { key: key.clone(), kind });
        }
    }

    /// Notes the deletions and attribute changes among `updates`. Renames are noted by their callers.
    pub(super) fn note_for_unfinished(&mut self, updates: &[KeyUpdate<'_>], cause: RemovalCause) {
        let access = |entry: KeyEntry| (entry.attributes.mode, entry.attributes.uid, entry.attributes.gid);
        for update in updates.iter().filter(|_| !matches!(cause, RemovalCause::Rename)) {
            match (update.old.map(|old| old.entry), update.new.map(|new| new.entry)) {
                (Some(_), None) => self.note_event(update.key, EventKind::Deleted),
                (Some(old), Some(new)) if old.blob == new.blob && access(old) != access(new) => {
                    self.note_event(update.key, EventKind::Access(old, new.attributes));
                }
                _ => {}
            }
        }
    }

    /// Notes that the file `from` has moved to `to`.
    pub(in crate::metadata::blobs) fn note_rename(&mut self, from: &Key, to: &Key) {
        self.note_event(from, EventKind::Renamed(to.clone()));
    }

    /// Notes that the missing `key` has returned as it was at log `index`.
    pub(in crate::metadata::blobs) fn note_restore(&mut self, key: &Key, index: u64) {
        self.note_event(key, EventKind::Restored(index));
    }

    /// Deletes the unfinished versions of the missing `key`. Returns false if it has none.
    pub(in crate::metadata::blobs) fn delete_missing(
        &mut self,
        session: &StoreSession,
        key: &Key,
    ) -> Result<bool, StateError> {
        let is_deletable = |version: &Version| version.deleted_at().is_none() && !self.is_own(version);
        let has_versions =
            self.rules.tracks_unfinished && State(session).unfinished_versions(key.as_str())?.iter().any(is_deletable);
        if has_versions {
            self.note_event(key, EventKind::Deleted);
        }
        Ok(has_versions)
    }

    /// Moves the first `limit` unfinished versions below the directory `from` to `to`, and returns their number. Call
    /// it after the markers have moved. Fails if a new key would be too long.
    pub(crate) fn move_unfinished_below(
        &mut self,
        session: &mut StoreSession,
        [from, to]: [&str; 2],
        limit: usize,
    ) -> Result<usize, Failure> {
        if !self.rules.tracks_unfinished {
            return Ok(0);
        }
        let page = State(session).page(&keys::named(keys::UNFINISHED, from), &[], limit)?;
        for (at, stored) in &page {
            let version = Version::decode(at, stored).map_err(StateError::from)?;
            let key = Key::try_from([to, &version.key.as_str()[from.len()..]].concat()).map_err(Refusal::from)?;
            self.move_unfinished(session, &version, key)?;
        }
        Ok(page.len())
    }

    /// Applies the noted events.
    pub(super) fn follow_name_events(&mut self, session: &mut StoreSession) -> Result<(), Failure> {
        let events = std::mem::take(&mut self.name_events);
        let Some(start) = events.iter().map(|event| event.key.as_str().as_bytes()).reduce(common_start) else {
            return Ok(());
        };
        let has = |table: &[u8]| State(session).page(&[table, start].concat(), &[], 1).map(|found| !found.is_empty());
        let restores = events.iter().any(|event| matches!(event.kind, EventKind::Restored(_)));
        // The seek could reach the fence of a rename that concerns none of the keys.
        if self.pending_rename.is_some() || has(keys::UNFINISHED)? || (restores && has(keys::FORMER_UNFINISHED)?) {
            events.iter().try_for_each(|event| skip_if_damaged(self.follow(session, event)))?;
        }
        Ok(())
    }

    fn follow(&mut self, session: &mut StoreSession, NameEvent { key, kind }: &NameEvent) -> Result<(), Failure> {
        if key.as_str().ends_with(DELIMITER) {
            return Ok(request_sweep(session, key.as_str(), kind)?);
        }
        let mut versions = State(session).unfinished_versions(key.as_str())?;
        // A version that was deleted belongs to an earlier file.
        versions.retain(|version| version.deleted_at().is_some() == matches!(kind, EventKind::Restored(_)));
        match kind {
            EventKind::Deleted => {
                versions.retain(|version| !self.is_own(version));
                versions.iter().try_for_each(|version| self.delete_unfinished(session, version, 0))
            }
            EventKind::Restored(index) => {
                versions.extend(State(session).former_unfinished_versions(key.as_str())?);
                versions.iter().try_for_each(|version| self.undelete_unfinished(session, version, *index))
            }
            EventKind::Renamed(to) if !versions.is_empty() && !to.as_str().ends_with(DELIMITER) => {
                let free =
                    VERSIONS_PER_KEY_LIMIT.saturating_sub(State(session).unfinished_versions(to.as_str())?.len());
                versions.iter().take(free).try_for_each(|version| self.move_unfinished(session, version, to.clone()))
            }
            EventKind::Renamed(_) => Ok(()),
            EventKind::Access(old, new) => {
                for mut version in versions {
                    version.entry.entry.attributes = followed_access(&version.entry.entry, old, *new);
                    rewrite(session, &version, |save| save)?;
                }
                Ok(())
            }
        }
    }

    /// Returns whether the sender is writing `version`. A mount defers its deletions, so one may concern an earlier
    /// file. It discards the save of a deleted file itself.
    fn is_own(&self, version: &Version) -> bool {
        version.save.zip(self.client).is_some_and(|(save, client)| save.session == client.0)
    }

    /// Continues the first sweep of a directory with up to `limit` versions. Returns false if there is none.
    pub(crate) fn continue_sweep(&mut self, session: &mut StoreSession, limit: usize) -> Result<bool, Failure> {
        let Some((at, stored)) = State(session).page(keys::DIRECTORY_SWEEPS, &[], 1)?.pop() else { return Ok(false) };
        session.committed_version(&at)?;
        let marker = std::str::from_utf8(&at[keys::DIRECTORY_SWEEPS.len()..]);
        let marker = marker.map_err(|error| StateError::from(damaged(&at, &error)))?;
        let sweep: DirectorySweep = decode(&at, &stored.record).map_err(StateError::from)?;
        let index = if sweep.index == 0 { stored.version } else { sweep.index };
        let is_in_former = sweep.start.starts_with(keys::FORMER_UNFINISHED);
        let table = if is_in_former { keys::FORMER_UNFINISHED } else { keys::UNFINISHED };
        let page = State(session).page(&keys::named(table, marker), &sweep.start, limit)?;
        for (at, stored) in &page {
            skip_if_damaged(match (Version::decode(at, stored), sweep.restored_index) {
                (Err(error), _) => Err(StateError::from(error).into()),
                // It belongs to a later directory with that name, or was deleted from there.
                (Ok(version), _) if version.deleted_at().unwrap_or(version.span().start) > index => Ok(()),
                (Ok(version), Some(restored)) => self.undelete_unfinished(session, &version, restored),
                (Ok(version), None) => self.delete_unfinished(session, &version, index),
            })?;
        }
        let next = page.last().filter(|_| page.len() == limit).map(|(last, _)| keys::successor(last));
        match next.or_else(|| is_in_former.then(|| keys::named(keys::UNFINISHED, marker))) {
            Some(start) => session.put(at, encode(&DirectorySweep { start, index, ..sweep })),
            None => session.delete(at),
        }
        Ok(true)
    }
}

/// Leaves the versions below a deleted or restored directory to a job, because their number has no limit.
fn request_sweep(session: &mut StoreSession, marker: &str, kind: &EventKind) -> Result<(), StateError> {
    let has = |table| State(session).page(&keys::named(table, marker), &[], 1).map(|found| !found.is_empty());
    let (table, restored_index) = match *kind {
        // A directory that has files outlasts its marker.
        EventKind::Deleted if has(keys::UNFINISHED)? && !has(keys::KEYS)? => (keys::UNFINISHED, None),
        EventKind::Restored(index) if has(keys::FORMER_UNFINISHED)? || has(keys::UNFINISHED)? => {
            (keys::FORMER_UNFINISHED, Some(index))
        }
        _ => return Ok(()),
    };
    let sweep = DirectorySweep { start: keys::named(table, marker), index: 0, restored_index };
    session.put(keys::named(keys::DIRECTORY_SWEEPS, marker), encode(&sweep));
    Ok(())
}

/// Returns the attributes of the version `saved`, after the file `old` under its key got the attributes `new`. The
/// version of another file only loses permissions, because it may belong to another user.
fn followed_access(saved: &KeyEntry, old: &KeyEntry, new: Attributes) -> Attributes {
    let (own, before) = (saved.attributes, old.attributes);
    if saved.file != old.file || !new.is_regular() {
        return Attributes { mode: own.mode & !(before.mode & !new.mode & SHARED_BITS), ..own };
    }
    let follow = |own: u32, before: u32, new: u32| if before == new { own } else { new };
    Attributes {
        mode: follow(own.mode, before.mode, new.mode),
        uid: follow(own.uid, before.uid, new.uid),
        gid: follow(own.gid, before.gid, new.gid),
        ..own
    }
}

fn common_start<'a>(one: &'a [u8], other: &[u8]) -> &'a [u8] {
    &one[..one.iter().zip(other).take_while(|(left, right)| left == right).count()]
}

/// Keeps a damaged version, which `fsck` reports, from failing the changes of other keys.
pub(crate) fn skip_if_damaged(result: Result<(), Failure>) -> Result<(), Failure> {
    if let Err(Failure::State(StateError::Damaged(error))) = &result {
        tracing::error!(%error, "cannot change an unfinished version because a record is damaged; keeping it");
        return Ok(());
    }
    result
}
