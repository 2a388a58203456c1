//! Plans the command that adopts one file.
//!
//! Nodes do not record renames and deletions. A key that has another file may have been overwritten, or that file may
//! have been renamed first and still be wanted. So adoption replaces a file only on proof, and otherwise keeps the older
//! of the two under a recovery key.

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Blob, ChangeTime, Key, Precondition, Segment};
use cairn_proto::{Refusal, wire};

use super::found_segment::FoundSegment;
use super::refused;
use crate::access::Cause;
use crate::blobs::{
    CommitContext, CommitRequest, RenameRequest, Retired, plan_commit, plan_rename, plan_unused_segment,
};
use crate::failure::{Failure, StateError};
use crate::garbage::garbage_of;
use crate::keys;
use crate::state::State;
use crate::store::StoreSession;

/// The longest file name that a mount shows.
const NAME_LIMIT_BYTES: usize = 255;

/// What the nodes have of an orphaned file.
pub(super) struct AdoptedFile {
    /// The segment that the file's commit sealed.
    pub(super) own: FoundSegment,
    /// Segments of the file that earlier commits sealed, and that have no record either.
    pub(super) earlier: Vec<FoundSegment>,
    /// The blob under the file's key, if it is proven unreadable.
    pub(super) unreadable: Option<BlobId>,
    /// Whether the file gets a recovery key if its own key has a newer file.
    pub(super) keep_both: bool,
}

/// How an orphan relates to the file that its key has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    /// The current file holds nothing that the orphan lacks, or the orphan's writer replaced it by name.
    Superseded,
    OrphanIsNewer,
    OrphanIsOlder,
}

impl Conflict {
    fn of(orphan: &CommitRequest, current: &Blob, is_unreadable: bool) -> Self {
        if orphan.precondition == Precondition::Blob(current.id) {
            return Self::Superseded;
        }
        // A blob id has the writer's time of the commit. A wrong clock can only swap the two files' keys.
        if current.id > orphan.blob {
            return Self::OrphanIsOlder;
        }
        let used = orphan.segments();
        let is_contained = current.extents.iter().all(|extent| used.contains(&extent.segment));
        if is_unreadable || is_contained { Self::Superseded } else { Self::OrphanIsNewer }
    }
}

/// Commits the file. Writes nothing if it is adopted already.
pub(super) fn plan_adoption(
    session: &mut StoreSession,
    file: &AdoptedFile,
    context: &CommitContext,
) -> Result<wire::AdoptOrphanResponse, Failure> {
    let mut commit = file.own.commit()?;
    if let Some(adopted) = State(session).blob(commit.blob)? {
        return Ok(wire::AdoptOrphanResponse { key: adopted.record.key.to_string(), displaced_to: String::new() });
    }
    commit.sealed = Some(located(&State(session), &file.own, &commit.key)?);
    for earlier in &file.earlier {
        plan_earlier_segment(session, earlier, &commit.key, context)?;
    }
    Retired::by(session, context.now_ms, |session, retired| {
        let mut displaced_to = String::new();
        let entry = State(session).entry(&commit.key)?.map(|entry| entry.record);
        let current = entry.map(|entry| State(session).blob(entry.blob)).transpose()?.flatten();
        if let Some(current) = current.map(|current| current.record) {
            match Conflict::of(&commit, &current, file.unreadable == Some(current.id)) {
                Conflict::Superseded => {
                    retired.add(session, current.id, &commit.key, Cause::Overwrite)?;
                    session.delete(keys::key(&commit.key));
                }
                Conflict::OrphanIsNewer => {
                    let to = recovery_key(&commit.key, current.id)?;
                    displaced_to = to.to_string();
                    let rename = RenameRequest { from: commit.key.clone(), to, no_replace: true };
                    plan_rename(session, &rename, ChangeTime::at(context.now_ms), retired)?;
                }
                Conflict::OrphanIsOlder if file.keep_both => commit.key = recovery_key(&commit.key, commit.blob)?,
                Conflict::OrphanIsOlder => return Err(Refusal::KeyExists { key: commit.key.to_string() }.into()),
            }
        }
        commit.precondition = Precondition::Absent;
        plan_commit(session, &commit, context, retired)?;
        Ok(wire::AdoptOrphanResponse { key: commit.key.to_string(), displaced_to })
    })
}

/// Returns a segment of the file `key` with its places. Fails if it cannot be read.
fn located(state: &State<'_>, found: &FoundSegment, key: &Key) -> Result<(Segment, Layout), Failure> {
    let (segment, layout) = found.located(&garbage_of(state, found.id())?)?;
    let missing = segment.chunks.iter().filter(|chunk| chunk.is_hole()).count();
    if missing > layout.code() {
        let (key, lacking) = (key.as_str(), missing - layout.code());
        return Err(
            refused(format!("too few chunks of {key:?} were found; start the nodes that have {lacking} more")).into()
        );
    }
    Ok((segment, layout))
}

/// Records a segment that the file `key` shares with an earlier version which cannot be adopted itself.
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
    let lacking =
        |_| refused(format!("no responding node has segment {} of {:?}; start all nodes", found.id(), key.as_str()));
    let earlier = found.commit().map_err(lacking)?;
    // Once its segment has a record, the other file is no longer listed as an orphan.
    if earlier.key != *key && has_other_segments(&state, &earlier, found.id())? {
        let (key, other) = (key.as_str(), earlier.key.as_str());
        return Err(refused(format!("{key:?} shares data with {other:?}; adopt {other:?} first")).into());
    }
    let (segment, layout) = located(&state, found, key)?;
    plan_unused_segment(session, &segment, &layout, context)
}

/// Whether all segments of a commit other than its `own` have records.
fn has_other_segments(state: &State<'_>, commit: &CommitRequest, own: SegmentId) -> Result<bool, StateError> {
    for segment in commit.segments() {
        if segment != own && !state.exists(&keys::segment(segment))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns `KEY.recovered-ID`, with the random end of the blob's id. Shortens the key if the result would be too long
/// for a key, or for a mount that shows the key itself.
pub(super) fn recovery_key(key: &Key, blob: BlobId) -> Result<Key, Refusal> {
    let id = blob.to_string();
    let suffix = format!(".recovered-{}", &id[id.len() - 8..]);
    let key = key.as_str();
    let limit = if key.len() <= NAME_LIMIT_BYTES { NAME_LIMIT_BYTES } else { cairn_proto::records::KEY_LIMIT_BYTES };
    let stem = &key[..key.floor_char_boundary(limit - suffix.len())];
    Ok(format!("{stem}{suffix}").try_into()?)
}
