//! Defers an S3 deletion of a directory's marker until the directory is empty. Recursive deletions send the marker
//! first, and expect it to succeed.
//!
//! The request is a field of the marker's stored entry, so any later change of the marker cancels it. Only deletions
//! through S3 complete it, because mounts and reverts expect a directory to outlast its last file.

use std::collections::BTreeSet;

use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry, Precondition, parent_markers};
use prost::Message;

use crate::metadata::blobs::{
    KeyChanges, VersionDrop, marker_guard, plan_delete, plan_drop_version, plan_set_attributes,
};
use crate::state::failure::{Failure, StateError};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// The deletion that a marker awaits.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct DeferredRemoval {
    /// Whether the request named the latest version, which is then destroyed instead of hidden.
    #[prost(bool, tag = "1")]
    pub destroys_version: bool,
    #[prost(bool, tag = "2")]
    pub bypasses_governance: bool,
}

/// A field that follows a stored `KeyEntry`. Masters of 0.7.0 skip it, and keep the marker.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct RemovalField {
    #[prost(message, optional, tag = "1002")]
    removal: Option<DeferredRemoval>,
}

impl DeferredRemoval {
    /// Records the deletion if `key` is a marker that protects files. Returns false if the caller must delete the key.
    pub(super) fn plan(
        self,
        session: &mut StoreSession,
        key: &Key,
        precondition: Precondition,
        key_changes: &mut KeyChanges,
    ) -> Result<bool, Failure> {
        let Some(current) = State(session).stamped_entry(key)? else { return Ok(false) };
        // Without a bucket above it, the key is a bucket, which S3 deletes only when it is empty.
        if parent_markers(key.as_str()).next().is_none()
            || !(marker_guard::protects_files(session, key, &current.entry)? || protects_versions(session, key)?)
        {
            return Ok(false);
        }
        let (nothing, now) = ((Attributes::default(), AttributeMask::NONE), key_changes.time(session)?.date_ms);
        plan_set_attributes(session, key, precondition, nothing, ChangeTime::at(now), key_changes)?;
        session.append(keys::key(key), RemovalField { removal: Some(self) }.encode_to_vec());
        Ok(true)
    }
}

/// Completes the deferred deletions of the directories that have lost their last keys among `deleted`. There must be as
/// many unused serials from `first_serial` on as deleted keys.
pub(super) fn plan_due_removals(
    session: &mut StoreSession,
    deleted: &[Key],
    first_serial: u64,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let (mut markers, mut serial) = (BTreeSet::new(), first_serial);
    for key in deleted {
        markers.extend(nearest_marker(session, key)?);
    }
    // A subdirectory sorts after its parent.
    while let Some(marker) = markers.pop_last() {
        let field = State(session).message::<RemovalField>(&keys::key(&marker))?;
        let Some(removal) = field.and_then(|found| found.record.removal) else { continue };
        if marker_guard::has_files(session, &marker)? || protects_versions(session, &marker)? {
            continue;
        }
        let version = if removal.destroys_version { State(session).find_object_version(&marker, None)? } else { None };
        let terms = VersionDrop { bypasses_governance: removal.bypasses_governance, serial: Some(serial) };
        let planned = match version {
            Some(version) => plan_drop_version(session, &version, terms, key_changes),
            None => plan_delete(session, &marker, Precondition::None, key_changes).map(drop),
        };
        match planned {
            // An older version of the marker has become current, with the serial.
            Ok(()) if State(session).exists(&keys::key(&marker))? => serial += 1,
            Ok(()) => markers.extend(nearest_marker(session, &marker)?),
            // A later lock keeps the marker, which must not keep the files.
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Returns whether `marker` is private, and a key below it has object versions, of which an undelete can make one current.
fn protects_versions(session: &StoreSession, marker: &Key) -> Result<bool, StateError> {
    let (state, below) = (State(session), keys::named(keys::OBJECTS, marker.as_str()));
    let is_private = |entry: KeyEntry| marker_guard::is_marker(marker, &entry) && entry.attributes.is_private();
    if !state.entry(marker)?.is_some_and(|found| is_private(found.record)) {
        return Ok(false);
    }
    // The condition on a version makes one of two concurrent deletions see that the other has removed the last one.
    let first = state.page(&below, &keys::end_of(&keys::object_versions(marker.as_str())), 1)?.pop();
    first.map_or(Ok(false), |(witness, _)| state.exists(&witness))
}

/// Returns the innermost marker above `key`, unless that is the bucket.
fn nearest_marker(session: &StoreSession, key: &Key) -> Result<Option<Key>, StateError> {
    let parents: Vec<&str> = parent_markers(key.as_str()).skip(1).collect();
    for marker in parents.into_iter().rev().filter_map(|marker| Key::try_from(marker).ok()) {
        if State(session.view()).exists(&keys::key(&marker))? {
            return Ok(Some(marker));
        }
    }
    Ok(None)
}
