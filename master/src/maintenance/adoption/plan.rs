//! Plans the command that adopts one file.
//!
//! Nodes do not record renames or deletions. If the orphan's key points at another file, the orphan may have
//! overwritten that file, or that file may have been renamed first and still be needed. So adoption replaces a file
//! only if it is provably obsolete. Otherwise the older of the two files is kept under a recovery key.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Blob, ChangeTime, ExtentPage, Key, Precondition, Segment};
use cairn_proto::{Refusal, wire};

use super::found_segment::FoundSegment;
use super::parents::{is_placeholder, plan_parents};
use super::recoded::plan_recoding;
use super::recovery_key::recovery_key;
use super::uploads::{is_part, recovery_key_of_part, upload_record};
use super::versions::{lock_of, plan_version};
use super::{empty_commit, lacking_segment, refused, unrecorded_segments};
use crate::metadata::access::RemovalCause;
use crate::metadata::blobs::{
    CommitContext, CommitRequest, KeyChanges, KeyUpdate, RenameRequest, plan_commit, plan_rename, plan_unused_segment,
};
use crate::state::State;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::Failure;
use crate::state::garbage::read_garbage_places;
use crate::state::keys;
use crate::state::trim::reconcile_trim;
use crate::store::StoreSession;

/// An orphaned file to adopt, as found on the nodes.
pub(super) struct AdoptedFile {
    /// The file's commit, with all its extent pages.
    pub(super) commit: CommitRequest,
    /// The segment that the file's commit sealed.
    pub(super) own: FoundSegment,
    /// Segments of the file that earlier commits sealed and that also lack a record.
    pub(super) earlier: Vec<FoundSegment>,
    /// The blob that the file's key points at, if that blob is provably unreadable.
    pub(super) unreadable: Option<BlobId>,
    /// Whether to adopt the file under a recovery key if its own key has a newer file.
    pub(super) keep_both: bool,
}

/// The relation between an orphan and the file that its key currently points at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    /// The current file is obsolete: it is unreadable, the orphan contains all its segments, or the orphan's
    /// precondition names it.
    Superseded,
    OrphanIsNewer,
    OrphanIsOlder,
}

impl Conflict {
    fn of(orphan: &CommitRequest, current: &Blob, segments: &[SegmentId], is_unreadable: bool) -> Self {
        if orphan.precondition == Precondition::Blob(current.id) {
            return Self::Superseded;
        }
        // A blob id contains the commit time by the writer's clock. A wrong clock can only swap the two files' keys.
        if current.id > orphan.blob {
            return Self::OrphanIsOlder;
        }
        let used = orphan.segments();
        let is_contained = segments.iter().all(|id| used.binary_search(id).is_ok());
        if is_unreadable || is_contained { Self::Superseded } else { Self::OrphanIsNewer }
    }
}

/// Plans the commit of an orphaned file. Writes nothing if the file is already adopted. The serials after
/// that of `context` must be reserved for the parent directories.
pub(super) fn plan_adoption(
    session: &mut StoreSession,
    file: &AdoptedFile,
    context: &CommitContext,
    clock: &Arc<ClusterClock>,
) -> Result<wire::AdoptOrphanResponse, Failure> {
    let mut commit = file.commit.clone();
    if let Some(adopted) = State(session).blob(commit.blob)? {
        return Ok(wire::AdoptOrphanResponse { key: adopted.record.blob.key.to_string(), ..Default::default() });
    }
    let lacks_rows = uses_trimmed_rows(&State(session), &commit, file.earlier.iter().chain([&file.own]))?;
    if lacks_rows && !commit.may_lack_rows {
        let key = commit.key.as_str();
        return Err(refused(format!(
            "parts of this version of {key:?} were freed; adopt a later version, or restore a backup"
        ))
        .into());
    }
    commit.sealed = Some(locate_readable(session, &file.own, &commit.key)?);
    for earlier in &file.earlier {
        plan_earlier_segment(session, earlier, &commit.key, context)?;
    }
    if file.own.is_recoded() {
        if lacks_rows {
            commit.sources.clear();
        } else if let Some(adopted) = plan_recoding(session, &mut commit, context, clock)? {
            return Ok(adopted);
        }
    }
    KeyChanges::collect(session, clock, |session, key_changes| {
        // The files were within their quota when they were written, and a refusal would lose them.
        key_changes.ignore_quota_limits();
        let (mut displaced_to, mut closed_directories) = (String::new(), Vec::new());
        if !is_part(&commit.key) {
            closed_directories = plan_parents(session, &commit, context, key_changes)?;
            if let Some((record, _)) = upload_record(&commit) {
                plan_removal(session, record, key_changes)?;
            }
        } else if let Some(key) = recovery_key_of_part(&State(session), &commit)? {
            // The directories that protected the object do not cover this key.
            (commit.key, commit.attributes.mode) = (key, 0o600);
        }
        if commit.precondition == Precondition::Blob(commit.blob) {
            // An unfinished version must not replace the file. The saves of one session supersede each other.
            let writer = commit.sealed.as_ref().map_or(0, |(sealed, _)| sealed.transaction.session.0);
            commit.key = recovery_key(&commit.key, BlobId::from_bytes(u128::from(writer).to_be_bytes()))?;
        }
        commit.lock = lock_of(&State(session), &commit, &key_changes.time(session)?)?;
        if lacks_rows {
            // The file counts as lost until it is deleted, which a lock would prevent.
            (commit.key, commit.lock) = (recovery_key(&commit.key, commit.blob)?, wire::ObjectLock::default());
        }
        if key_changes.has_versions(session, &commit.key)? {
            plan_version(session, &mut commit, context, key_changes)?;
            return Ok(wire::AdoptOrphanResponse { key: commit.key.to_string(), displaced_to, closed_directories });
        }
        if commit.import.take().is_some_and(|import| !import.is_latest && !lacks_rows) {
            commit.key = recovery_key(&commit.key, commit.blob)?;
        }
        if is_part(&commit.key) || is_placeholder(&State(session), &commit.key)? {
            plan_removal(session, &commit.key, key_changes)?;
        }
        let stamped = State(session).stamped_entry(&commit.key)?;
        let current = stamped.map(|stamped| State(session).blob(stamped.entry.blob)).transpose()?.flatten();
        if let Some(current) = current.map(|current| current.record) {
            let (segments, current) = (current.segments(&State(session))?, current.blob);
            match Conflict::of(&commit, &current, &segments, file.unreadable == Some(current.id)) {
                Conflict::Superseded => {
                    // An overwrite keeps the extended attributes unless it sets them.
                    commit.user_attributes.get_or_insert(State(session).user_attributes(&commit.key)?);
                    plan_removal(session, &commit.key, key_changes)?;
                }
                Conflict::OrphanIsNewer => {
                    let to = recovery_key(&commit.key, current.id)?;
                    displaced_to = to.to_string();
                    let rename = RenameRequest { from: commit.key.clone(), to, no_replace: true };
                    plan_rename(session, &rename, ChangeTime::at(context.now_ms), key_changes)?;
                }
                Conflict::OrphanIsOlder if file.keep_both => commit.key = recovery_key(&commit.key, commit.blob)?,
                Conflict::OrphanIsOlder => return Err(Refusal::KeyExists { key: commit.key.to_string() }.into()),
            }
        }
        commit.precondition = Precondition::Absent;
        plan_commit(session, &commit, context, key_changes)?;
        Ok(wire::AdoptOrphanResponse { key: commit.key.to_string(), displaced_to, closed_directories })
    })
}

/// Records earlier segments of `commit` ahead of its adoption, each with a deleted blob as its user. Those blobs are
/// not dropped before the review has ended, and then free the segments if the adoption never followed.
pub(super) fn plan_held_segments(
    session: &mut StoreSession,
    commit: &CommitRequest,
    segments: &[FoundSegment],
    context: &CommitContext,
    clock: &Arc<ClusterClock>,
) -> Result<(), Failure> {
    let extents = commit.sent_pages.values().flat_map(ExtentPage::extents).chain(&commit.extents);
    let extents: HashMap<_, _> = extents.map(|extent| (extent.segment, *extent)).collect();
    let key = temporary_key()?;
    KeyChanges::collect(session, clock, |session, key_changes| {
        key_changes.ignore_quota_limits();
        for (serial, found) in (context.serial..).zip(segments) {
            plan_earlier_segment(session, found, &commit.key, context)?;
            let (extent, empty) = (extents[&found.id()], empty_commit(&key, commit.attributes)?);
            let holder = CommitRequest {
                extents: vec![extent],
                size_bytes: extent.length_bytes,
                may_lack_rows: commit.may_lack_rows,
                ..empty
            };
            plan_commit(session, &holder, &CommitContext { serial, ..context.clone() }, key_changes)?;
            plan_removal(session, &key, key_changes)?;
        }
        Ok(())
    })
}

/// Fails if `file` cannot be adopted under any key, even after other orphans. The caller must discard the session.
pub(super) fn check_adoptable(
    session: &mut StoreSession,
    file: &AdoptedFile,
    context: &CommitContext,
    clock: &Arc<ClusterClock>,
) -> Result<(), Failure> {
    let key = temporary_key()?;
    if uses_trimmed_rows(&State(session), &file.commit, file.earlier.iter().chain([&file.own]))? {
        return Err(refused("parts of the file were freed".to_owned()).into());
    }
    for earlier in &file.earlier {
        let (segment, layout) = locate_readable(session, earlier, &key)?;
        plan_unused_segment(session, &segment, &layout, context)?;
    }
    let (sealed, lock) = (Some(locate_readable(session, &file.own, &key)?), wire::ObjectLock::default());
    let commit = CommitRequest {
        key,
        sealed,
        lock,
        import: None,
        precondition: Precondition::Absent,
        sources: Vec::new(),
        ..file.commit.clone()
    };
    KeyChanges::collect(session, clock, |session, key_changes| {
        key_changes.ignore_quota_limits();
        plan_commit(session, &commit, context, key_changes).map(drop)
    })
}

/// Returns an unused key outside all buckets, where a blob leaves no object version.
fn temporary_key() -> Result<Key, Refusal> {
    Ok(format!(".adopted-{}", BlobId::generate()).try_into()?)
}

/// Deletes `key` if it exists.
fn plan_removal(session: &mut StoreSession, key: &Key, key_changes: &mut KeyChanges) -> Result<(), Failure> {
    let old @ Some(_) = State(session).stamped_entry(key)? else { return Ok(()) };
    key_changes.apply(session, &[KeyUpdate { key, old, new: None }], RemovalCause::Overwrite)
}

/// Returns whether `commit` refers to trimmed rows of a recorded segment, or of one of `found`.
fn uses_trimmed_rows<'a>(
    state: &State<'_>,
    commit: &CommitRequest,
    found: impl IntoIterator<Item = &'a FoundSegment>,
) -> Result<bool, Failure> {
    let extents: Vec<_> =
        commit.sent_pages.values().flat_map(ExtentPage::extents).chain(&commit.extents).copied().collect();
    for id in commit.segments() {
        if let Some(recorded) = state.segment(id)?
            && state.lacks_rows(&recorded.record, &extents)?
        {
            return Ok(true);
        }
    }
    Ok(found.into_iter().any(|found| found.lacks_rows(&extents)))
}

/// Returns a segment of the file `key` with its chunk locations, and records its trim. Fails if too few chunks were
/// found to read it.
fn locate_readable(session: &mut StoreSession, found: &FoundSegment, key: &Key) -> Result<(Segment, Layout), Failure> {
    let (segment, layout) = found.with_locations(&read_garbage_places(&State(session), found.id())?)?;
    let missing = segment.chunks.iter().filter(|chunk| chunk.is_hole()).count();
    if missing > layout.code() {
        let (key, lacking) = (key.as_str(), missing - layout.code());
        return Err(
            refused(format!("too few chunks of {key:?} were found; start the nodes that have {lacking} more")).into()
        );
    }
    reconcile_trim(session, &segment, found.trim())?;
    Ok((segment, layout))
}

/// Records a segment that the file `key` shares with a part, or with an earlier version that cannot be adopted itself.
fn plan_earlier_segment(
    session: &mut StoreSession,
    found: &FoundSegment,
    key: &Key,
    context: &CommitContext,
) -> Result<(), Failure> {
    let state = State(session);
    if state.exists(&keys::segment(found.id()))? {
        return Ok(());
    }
    let earlier = found.commit().map_err(|_| lacking_segment(found.id(), key))?;
    // Recording the segment would hide the other file from the orphan listing.
    if earlier.key != *key
        && !is_part(&earlier.key)
        && unrecorded_segments(&state, &earlier, found.id())?.is_empty()
        && !uses_trimmed_rows(&state, &earlier, [found])?
    {
        let (key, other) = (key.as_str(), earlier.key.as_str());
        return Err(refused(format!("{key:?} shares data with {other:?}; adopt {other:?} first")).into());
    }
    let (segment, layout) = locate_readable(session, found, key)?;
    plan_unused_segment(session, &segment, &layout, context)
}
