//! The blob that a recoding starts from, and the rules that its sender must meet.

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Extent, ExtentPage, InlineData, Precondition, Segment, UserAttributes, checked_layout};
use cairn_proto::wire;

use super::floor::{Floor, Protection};
use super::plan::with_offsets;
use crate::cluster::scheduler::Remaining;
use crate::metadata::access::check_manages_versions;
use crate::metadata::blobs::{Holders, recoding_sources};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::with_stored_etag;
use crate::state::recoding::AcceptedDrains;
use crate::state::{State, damaged, keys};

/// The cause of a recoding.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    Administrator,
    /// The holder of an access key with these rights. It is bound by quotas, and cannot weaken any snapshot.
    AccessKey(wire::Rights),
    /// A drain. It weakens only unlocked data, and only if an administrator has accepted that.
    Drain,
}

/// A retained blob with data.
pub(super) struct OldBlob {
    pub holders: Holders,
    /// The extended attributes of its key.
    user_attributes: UserAttributes,
    pub layout: Layout,
    /// Each extent with its offset.
    pub extents: Vec<(u64, Extent)>,
    pub segments: Vec<SegmentId>,
    /// The contents, if they are in one segment record.
    pub inline: Option<InlineData>,
}

impl OldBlob {
    /// Returns `None` if the blob is not retained, has no data, or has the numbers of chunks of `wanted`.
    pub(super) fn read(state: State<'_>, id: BlobId, wanted: &Layout) -> Result<Option<Self>, Failure> {
        let Some(found) = state.blob(id)?.filter(|found| found.record.is_retained()) else { return Ok(None) };
        let extents = found.record.extents(&state)?;
        let segments = Extent::segments_of(&extents);
        let Some(first) = segments.first().map(|id| recorded(state, *id)).transpose()? else { return Ok(None) };
        let layout = checked_layout(&first.layout)?;
        if (layout.data(), layout.code()) == (wanted.data(), wanted.code()) {
            return Ok(None);
        }
        let inline = match (&extents[..], first.contents) {
            ([Extent { first_row: 0, length_bytes, .. }], Some(contents)) => {
                let length = usize::try_from(*length_bytes).unwrap_or(usize::MAX).min(contents.bytes().len());
                InlineData::new(contents.bytes().slice(..length))
            }
            _ => None,
        };
        let extents = with_offsets(&extents);
        let Some(holders) = Holders::find(state, id)? else { return Ok(None) };
        let user_attributes = holders.current.as_ref().map(|(key, _)| state.user_attributes(key)).transpose()?;
        Ok(Some(Self {
            holders,
            user_attributes: user_attributes.unwrap_or_default(),
            layout,
            extents,
            segments,
            inline,
        }))
    }

    /// Returns whether `holders` are those of this blob. Clients choose ids, so another blob may have its id by now.
    pub(super) fn is_held_by(&self, holders: &Holders) -> bool {
        let (own, found) = (&self.holders.record.blob, &holders.record.blob);
        (own.serial, own.digest) == (found.serial, found.digest)
    }

    /// Fails unless `origin` may recode the blob, which has `holders` by now. Returns the redundancy that must remain.
    /// `target` has the new layout, and the nodes that are meant to stay.
    pub(super) fn check(
        &self,
        state: State<'_>,
        holders: &Holders,
        origin: &Origin,
        target: Remaining,
        now: &ClusterTime,
    ) -> Result<Floor, Failure> {
        if let Origin::AccessKey(rights) = origin {
            let current = holders.current.iter().map(|(key, _)| key);
            for key in current.chain(holders.objects.iter().map(|version| &version.key)) {
                if state.versioning_of(key.as_str())?.is_some() {
                    check_manages_versions(&state, Some(rights), None, key.as_str())?;
                }
            }
        }
        let is_protected = || holders.is_protected(state, now, matches!(origin, Origin::AccessKey(_)));
        let protection = match origin {
            Origin::Drain if !AcceptedDrains::read(state)?.allow(target.layout()) || is_protected()? => {
                Protection::Drain
            }
            Origin::Administrator | Origin::AccessKey(_) if is_protected()? => Protection::Lock,
            _ => Protection::Unprotected(target),
        };
        let mut floor = Floor::new(self.layout.code(), protection);
        for id in &self.segments {
            floor.add_old_segment(state, &recorded(state, *id)?)?;
        }
        Ok(floor)
    }

    /// Returns the commit of the new blob, without its sealed segments. It has all that adoption needs if the masters
    /// lose the old blob too.
    pub(super) fn commit(&self, extents: &[Extent], digest: Digest) -> wire::CommitBlobRequest {
        let Holders { record, current, versions, objects } = &self.holders;
        let of_objects = objects.iter().filter_map(|it| Some((&it.key, it.entry?, Some(&it.user_attributes))));
        let of_key = current.iter().map(|(key, entry)| (key, *entry, None));
        let of_history = versions.iter().map(|it| (&it.key, it.entry, Some(&it.user_attributes)));
        let (key, entry, user_attributes) =
            of_objects.chain(of_key).chain(of_history).next().expect("a retained blob has a holder");
        let user_attributes = user_attributes.unwrap_or(&self.user_attributes);
        let (entry, user_attributes) = if objects.is_empty() {
            (entry, user_attributes.clone())
        } else {
            with_stored_etag(entry, user_attributes)
        };
        let is_paged = ExtentPage::are_needed_for(extents);
        let pages = if is_paged { ExtentPage::split(extents) } else { Vec::new() };
        wire::CommitBlobRequest {
            key: key.to_string(),
            precondition: Precondition::Blob(record.blob.id).to_wire(),
            blob: successor_of(record.blob.id).to_wire(),
            extents: extents.iter().filter(|_| !is_paged).map(wire::Extent::from).collect(),
            pages: pages.iter().map(wire::ExtentPage::from).collect(),
            size_bytes: record.blob.size_bytes,
            digest: Bytes::copy_from_slice(digest.as_bytes()),
            attributes: Some(entry.entry.attributes.into()),
            user_attributes: Some((&user_attributes).into()),
            writer_killed_by_signal: record.blob.writer_killed_by_signal,
            etag: entry.etag.map(Into::into),
            lock: objects.first().and_then(|version| version.lock.to_wire()),
            parts: recoding_sources(record).into_iter().map(BlobId::to_wire).collect(),
            ..wire::CommitBlobRequest::default()
        }
    }
}

/// Returns a segment that a blob uses.
pub(super) fn recorded(state: State<'_>, id: SegmentId) -> Result<Segment, StateError> {
    let missing = || damaged(&keys::segment(id), &"the segment is missing, but a blob still uses it");
    Ok(state.segment(id)?.ok_or_else(missing)?.record)
}

/// Returns a new id with the time of `old`, from which some times of its file follow.
fn successor_of(old: BlobId) -> BlobId {
    const TIME_BYTES: usize = 6;
    let mut bytes = *BlobId::generate().as_bytes();
    bytes[..TIME_BYTES].copy_from_slice(&old.as_bytes()[..TIME_BYTES]);
    BlobId::from_bytes(bytes)
}
