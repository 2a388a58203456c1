//! Recodes one blob: plans the new one, has the nodes write it, and replaces the old one in a single command.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_codec::{Digest, Layout};
use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, NodeId, SegmentId};
use cairn_proto::records::{Extent, PAGED_EXTENTS_LIMIT, Pool, Segment, wire_layout};
use cairn_proto::wire::{self, NodeState};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::claims::Claims;
use super::old_blob::{OldBlob, recorded};
use super::plan::{PartLimits, RecodingPlan};
use super::sharing::{Sharing, is_intact};
use super::target::{Order, Origin};
use super::transfer::{NO_TRANSACTION, Transfer};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::cluster::scheduler::Score;
use crate::metadata::blobs::{CommitContext, CommitPermissions, CommitRequest, Holders, KeyChanges, plan_recoded_blob};
use crate::state::failure::Failure;
use crate::state::ledger::stopping;
use crate::state::recoding::{Donor, DonorIdentity};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Maximum number of blobs that administrators recode at once, and that access keys do. Jobs have their own limits.
const CONCURRENT_BLOBS: usize = 8;
/// Maximum number of attempts for a blob, if nodes fail or shared data is collected.
const ATTEMPTS: usize = 3;
/// The data in a new segment. It is more in a blob that would otherwise need over [`PARTS_LIMIT`] segments.
const PART_BYTES: u64 = 1 << 30;
const PARTS_LIMIT: u64 = 1024;
/// Maximum number of old chunks that one command to a node lists, so that it fits in a message.
const SOURCE_CHUNKS_LIMIT: usize = 8192;
/// Maximum number of donors that one command records.
const DONORS_PER_COMMAND: usize = 256;

/// The result of a recoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The blob was replaced while a key pointed at it.
    Current,
    /// The blob was replaced while only versions pointed at it.
    Former,
    /// The blob has the pool and the layout, has no data, or is not retained.
    Unchanged,
}

/// Recodes blobs for requests, drains and placement rules.
pub(crate) struct Recoder {
    pub(super) context: Context,
    score: Score,
    administrator_slots: Semaphore,
    access_key_slots: Semaphore,
    pub(super) claims: Claims,
}

impl Recoder {
    pub(crate) fn new(context: Context, score: Score) -> Self {
        let [administrator_slots, access_key_slots] = [CONCURRENT_BLOBS; 2].map(Semaphore::new);
        Self { context, score, administrator_slots, access_key_slots, claims: Claims::default() }
    }

    /// Recodes a blob, and counts each of its bytes twice in `worked_bytes`. A failure leaves the blob as it was.
    pub(super) async fn recode(&self, id: BlobId, order: &Order, worked_bytes: &AtomicU64) -> Result<Outcome, Failure> {
        let (failed, mut attempts) = (Mutex::new(Vec::new()), 1);
        loop {
            let failed_before = failed.lock().len();
            worked_bytes.store(0, Ordering::Relaxed);
            let outcome = Box::pin(self.attempt(id, order, worked_bytes, &failed)).await;
            let is_outdated = matches!(outcome, Err(Failure::Refused(Refusal::KeyChanged { .. })));
            if attempts == ATTEMPTS || outcome.is_ok() || !(is_outdated || failed.lock().len() > failed_before) {
                return outcome;
            }
            attempts += 1;
        }
    }

    async fn attempt(
        &self,
        id: BlobId,
        order: &Order,
        worked_bytes: &AtomicU64,
        failed: &Mutex<Vec<NodeId>>,
    ) -> Result<Outcome, Failure> {
        let (context, shared, wanted) = (&self.context, self.context.clone(), order.clone());
        let Some(old) = context.ledger.scan(0, move |state| OldBlob::read(*state, &shared, id, &wanted)).await? else {
            return Ok(Outcome::Unchanged);
        };
        let _slot = match order.origin {
            Origin::Administrator => Some(self.administrator_slots.acquire().await.map_err(|_| stopping())?),
            Origin::AccessKey(_) => Some(self.access_key_slots.acquire().await.map_err(|_| stopping())?),
            Origin::Drain | Origin::Rule => None,
        };
        // Blobs that share a segment take turns, so that the later ones find a donor.
        let _old_segments = self.claims.acquire(old.segments.clone()).await;
        context.nodes.wait_for_first_round().await;
        let (layout, old, wanted, shared) = (old.target.layout, Arc::new(old), order.clone(), context.clone());
        let reader = Arc::clone(&old);
        let prepare = move |state: &State<'_>| {
            check_no_recovery(&shared, *state)?;
            if !state.blob(id)?.is_some_and(|found| found.record.is_retained()) {
                return Ok(None);
            }
            let floor = reader.check(*state, &reader.holders, &wanted, &shared.nodes, &shared.clock.read(state)?)?;
            floor.check_layout(&layout)?;
            Ok(Some((floor, Sharing::find(*state, &shared.nodes, &reader)?)))
        };
        let Some((floor, sharing)) = context.ledger.scan(0, prepare).await? else { return Ok(Outcome::Unchanged) };
        if let Some(contents) = old.inline.clone() {
            // The contents are one row in every layout, so the digest stays.
            let segment = Segment::inline(SegmentId::generate(), wire_layout(&layout), contents, NO_TRANSACTION);
            let extent = Extent { segment: segment.id, first_row: 0, rows: 1, length_bytes: segment.length_bytes };
            let commit = old.commit(&[extent], Digest::from_bytes(old.holders.record.blob.digest));
            return self.replace(old, commit, vec![segment], order, context.serials.next().await?).await;
        }
        let plan = plan_within_limits(&old, &layout, &sharing)?;
        let _new_segments = self.claims.acquire(plan.parts.iter().map(|part| part.segment).collect()).await;
        let (score, bytes_per_second) = (self.score, order.bytes_per_second);
        let transfer = Transfer { context, old: &old, layout, score, bytes_per_second, worked_bytes, failed };
        if matches!(order.origin, Origin::Rule) {
            transfer.check_space(&plan.parts)?;
        }
        let can_be_rewritten = !floor.is_protected() && old.holders.current.is_some();
        let (digest, measured) = transfer.measure(&plan.parts, can_be_rewritten).await?;
        let (commit, mut sealed) = (old.commit(&plan.extents, digest), Vec::new());
        for (part, segment) in measured {
            sealed.push(transfer.write(part, segment, &commit, &floor).await?);
        }
        let new = BlobId::from_wire(&commit.blob).map_err(Refusal::from)?;
        let serial = context.serials.next().await?;
        let outcome = self.replace(Arc::clone(&old), commit, sealed, order, serial).await?;
        let serial = if outcome == Outcome::Current { serial } else { old.holders.record.blob.serial };
        if outcome != Outcome::Unchanged
            && let Err(error) = self.record_donor(DonorIdentity::new(new, serial, &plan.extents), &sharing).await
        {
            tracing::warn!(blob = %new, %error, "cannot record a recoded blob for sharing; its copies need more space");
        }
        Ok(outcome)
    }

    /// Commits the new blob in the place of `old`. The holders and their locks are read again.
    async fn replace(
        &self,
        old: Arc<OldBlob>,
        commit: wire::CommitBlobRequest,
        sealed: Vec<Segment>,
        order: &Order,
        serial: u64,
    ) -> Result<Outcome, Failure> {
        let mut request = CommitRequest::try_from(commit)?;
        request.also_sealed = sealed.iter().map(|segment| (segment.clone(), old.target.layout)).collect();
        let (request, order, context) = (Arc::new(request), order.clone(), self.context.clone());
        let commit_context = CommitContext {
            client: NO_TRANSACTION.session,
            serial,
            now_ms: context.clock.unix_ms(),
            assigned_places: Vec::new(),
            allowed_holes: |_| 0,
            origin: CommitPermissions::default(),
        };
        let plan = move |session: &mut StoreSession| {
            context.ledger.check_free_space()?;
            context.ledger.check_no_rename(&State(session))?;
            let Some(holders) = Holders::find(State(session), old.holders.record.blob.id)? else {
                return Ok(Outcome::Unchanged);
            };
            if !old.is_held_by(&holders) {
                return Err(Refusal::KeyChanged { key: request.key.to_string() }.into());
            }
            let now = context.clock.read(&State(session.view()))?;
            let floor = old.check(State(session), &holders, &order, &context.nodes, &now)?;
            plan_unstaging(session, &request, old.target.pool)?;
            for id in request.segments() {
                // Only the shared segments have a record yet.
                if State(session).segment(id)?.is_some_and(|found| !is_intact(&context.nodes, &found.record)) {
                    return Err(Refusal::KeyChanged { key: request.key.to_string() }.into());
                }
            }
            KeyChanges::collect(session, &context.clock, |session, key_changes| {
                if !matches!(order.origin, Origin::AccessKey(_)) {
                    key_changes.ignore_quota_limits();
                }
                plan_recoded_blob(session, &holders, &request, &commit_context, key_changes)?;
                let is_chosen = order.pool.is_some() && matches!(order.origin, Origin::Administrator);
                Ok(key_changes.keep_chosen_pool(session, request.blob, is_chosen)?)
            })?;
            floor.check_layout(&old.target.layout)?;
            for id in request.segments() {
                floor.check_segment(State(session), &recorded(State(session), id)?)?;
            }
            Ok(if holders.current.is_some() { Outcome::Current } else { Outcome::Former })
        };
        let outcome = self.context.ledger.transact_blocking(plan).await;
        // A command that timed out may have applied too.
        if !matches!(outcome, Ok(Outcome::Unchanged) | Err(Failure::Refused(_))) {
            for segment in &sealed {
                self.context.nodes.check_spread(segment);
            }
        }
        outcome
    }

    async fn record_donor(&self, blob: DonorIdentity, sharing: &Sharing) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession, batch: &[(SegmentId, Vec<(u64, Extent)>)]| {
            for (segment, extents) in batch {
                if State(session).exists(&keys::segment(*segment))? {
                    session.put(keys::donor(*segment), encode(&Donor::new(blob, extents)));
                }
            }
            Ok(())
        };
        self.context.ledger.transact_batches(&sharing.without_donor, DONORS_PER_COMMAND, plan).await.map(drop)
    }
}

/// An orphan may use the segments of a recorded blob, or be its recoding.
fn check_no_recovery(context: &Context, state: State<'_>) -> Result<(), Failure> {
    if context.nodes.retains_orphans(&state)? {
        let why = "cannot recode while the metadata is outdated; finish the recovery first (see cairn status)";
        return Err(Refusal::GroupRefused { why: why.to_owned() }.into());
    }
    Ok(())
}

/// Plans the new blob. It shares no rows if that would need too many extents.
fn plan_within_limits(old: &OldBlob, layout: &Layout, sharing: &Sharing) -> Result<RecodingPlan, Refusal> {
    let extents: Vec<Extent> = old.extents.iter().map(|(_, extent)| *extent).collect();
    if old.holders.record.blob.size_bytes > layout.largest_length_bytes() {
        return Err(Refusal::InvalidLayout { why: "the file is too large for its stripe size".to_owned() });
    }
    let data_bytes: u64 = extents.iter().filter(|extent| !extent.is_hole()).map(|extent| extent.length_bytes).sum();
    let (bytes, sources) = (PART_BYTES.max(data_bytes / PARTS_LIMIT), SOURCE_CHUNKS_LIMIT / old.layout.chunks());
    let plan = |shared| RecodingPlan::new(&extents, layout, shared, PartLimits { bytes, extents: sources });
    let shared = plan(sharing.runs.clone());
    Ok(if shared.extents.len() <= PAGED_EXTENTS_LIMIT { shared } else { plan(Vec::new()) })
}

/// Ends the staging of the commit's segments. Fails if one was given up, or is on a node that drains or has left `pool`.
fn plan_unstaging(session: &mut StoreSession, request: &CommitRequest, pool: Pool) -> Result<(), Failure> {
    for (segment, _) in request.also_sealed.iter().filter(|(segment, _)| segment.contents.is_none()) {
        let mut is_valid = State(session).exists(&keys::staged_segment(segment.id))?;
        for place in segment.chunks.iter().filter_map(|chunk| chunk.place) {
            let node = State(session).node(place.node)?;
            is_valid &= node
                .is_some_and(|found| found.record.intended_state != NodeState::Draining && found.record.pool == pool);
        }
        if !is_valid {
            return Err(Refusal::KeyChanged { key: request.key.to_string() }.into());
        }
        session.delete(keys::staged_segment(segment.id));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Arc, Digest, OldBlob, Order, Origin, Outcome, Recoder, Refusal, Score, State, encode, keys, wire};
    use crate::fakes::{KeyClient, refusal};
    use crate::store::{Store, StoreSession};

    #[tokio::test(start_paused = true)]
    async fn another_blob_with_the_same_id_is_not_replaced() {
        let client = KeyClient::new(Duration::ZERO).await;
        client.put("file").await.unwrap();
        let (world, layout) = (&client.world, "1+3".parse().unwrap());
        let origin = Origin::Administrator;
        let order = Order { pool: None, layout, prefers_pool_layout: false, origin, bytes_per_second: 0 };
        let read = || {
            let view = world.store.view().unwrap();
            let id = State(view.as_ref()).entry(&"file".try_into().unwrap()).unwrap().unwrap().record.blob;
            Arc::new(OldBlob::read(State(view.as_ref()), &world.leader.context, id, &order).unwrap().unwrap())
        };
        let recoder = Recoder::new(world.leader.context.clone(), Score::default());
        let replace = async |old: Arc<OldBlob>| {
            let blob = &old.holders.record.blob;
            let commit = old.commit(&blob.extents, Digest::from_bytes(blob.digest));
            recoder.replace(old, commit, Vec::new(), &order, 1 << 40).await
        };
        let outdated = read();
        let mut other = outdated.holders.record.clone();
        other.blob.serial += 1;
        let reuse_id = |session: &mut StoreSession| {
            session.put(keys::blob(other.blob.id), encode(&wire::Blob::from(&other)));
            Ok(())
        };
        world.leader.context.ledger.transact(reuse_id).await.unwrap();
        assert!(matches!(refusal(replace(outdated).await), Refusal::KeyChanged { .. }));
        assert_eq!(replace(read()).await.unwrap(), Outcome::Current);
    }
}
