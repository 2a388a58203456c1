//! The blob that a recoding starts from, and the rules that its sender must meet.

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{
    Extent, ExtentPage, InlineData, Pool, Precondition, Segment, UserAttributes, checked_layout,
};
use cairn_proto::{Refusal, wire};

use super::floor::{Floor, Protection};
use super::plan::with_offsets;
use super::target::{Order, Origin, Target};
use crate::cluster::context::Context;
use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::Remaining;
use crate::metadata::access::check_manages_versions;
use crate::metadata::blobs::{Holders, recoding_sources};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::with_stored_etag;
use crate::state::recoding::AcceptedDrains;
use crate::state::{State, damaged, keys};

/// A retained blob with data.
pub(super) struct OldBlob {
    pub holders: Holders,
    /// The extended attributes of its key.
    user_attributes: UserAttributes,
    pub layout: Layout,
    /// Each extent with its offset.
    pub extents: Vec<(u64, Extent)>,
    pub segments: Vec<SegmentId>,
    /// The contents, if they are in one segment record and may stay there.
    pub inline: Option<InlineData>,
    pub target: Target,
}

impl OldBlob {
    /// Returns `None` if the blob is not retained, has no data, or has the pool and the numbers of chunks that `order` wants.
    pub(super) fn read(
        state: State<'_>,
        context: &Context,
        id: BlobId,
        order: &Order,
    ) -> Result<Option<Self>, Failure> {
        let Some(found) = state.blob(id)?.filter(|found| found.record.is_retained()) else { return Ok(None) };
        let extents = found.record.extents(&state)?;
        let segments = Extent::segments_of(&extents);
        let Some(first) = segments.first().map(|id| recorded(state, *id)).transpose()? else { return Ok(None) };
        let layout = checked_layout(&first.layout)?;
        let pool_of = |id: &SegmentId| state.pool_of(&recorded(state, *id)?);
        let pools: Vec<Option<Pool>> = segments.iter().map(pool_of).collect::<Result<_, _>>()?;
        let (own, is_for_rule) =
            (pools.iter().find_map(|pool| *pool).unwrap_or_default(), matches!(order.origin, Origin::Rule));
        let has_layout =
            |target: &Target| (layout.data(), layout.code()) == (target.layout.data(), target.layout.code());
        // The search for the holders is slow if a key has many versions.
        if !is_for_rule && order.pool.is_none() && has_layout(&order.target(&context.nodes, own, None)?) {
            return Ok(None);
        }
        let Some(holders) = Holders::find(state, id)? else { return Ok(None) };
        let destination = holders.destination(state, &context.clock.read(&state)?)?;
        let target = order.target(&context.nodes, own, destination)?;
        let is_in_pool = pools.iter().all(|pool| pool.map_or(target.allows_inline, |pool| pool == target.pool));
        if is_in_pool && (is_for_rule || has_layout(&target)) || is_for_rule && destination.is_none() {
            return Ok(None);
        }
        let inline = match (&extents[..], first.contents) {
            ([Extent { first_row: 0, length_bytes, .. }], Some(contents)) if target.allows_inline => {
                let length = usize::try_from(*length_bytes).unwrap_or(usize::MAX).min(contents.bytes().len());
                InlineData::new(contents.bytes().slice(..length))
            }
            _ => None,
        };
        let extents = with_offsets(&extents);
        let user_attributes = holders.current.as_ref().map(|(key, _)| state.user_attributes(key)).transpose()?;
        Ok(Some(Self {
            holders,
            user_attributes: user_attributes.unwrap_or_default(),
            layout,
            extents,
            segments,
            inline,
            target,
        }))
    }

    /// Returns whether `holders` are those of this blob. Clients choose ids, so another blob may have its id by now.
    pub(super) fn is_held_by(&self, holders: &Holders) -> bool {
        let (own, found) = (&self.holders.record.blob, &holders.record.blob);
        (own.serial, own.digest) == (found.serial, found.digest)
    }

    /// Fails unless `order` may recode the blob, which has `holders` by now. Returns the redundancy that must remain.
    pub(super) fn check(
        &self,
        state: State<'_>,
        holders: &Holders,
        order: &Order,
        nodes: &Nodes,
        now: &ClusterTime,
    ) -> Result<Floor, Failure> {
        let (origin, Target { pool, layout, .. }) = (&order.origin, self.target);
        if order.pool_for(pool, holders.destination(state, now)?)? != pool {
            return Err(Refusal::KeyChanged { key: holders.record.last_key().to_string() }.into());
        }
        let target = Remaining::new(nodes.staying_in(pool, &[]), layout);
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
            Origin::Administrator | Origin::AccessKey(_) | Origin::Rule if is_protected()? => Protection::Lock,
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
