//! Gives a blob new extents in place of lost ones. The blob keeps its id, so all that points at it stays unchanged.
//!
//! A new, deleted blob inherits the old extents with their uses, so garbage collection frees them as usual.

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{Blob, BlobState, Extent, Key, Segment};
use cairn_proto::{Refusal, wire};

use super::commit::record_data;
use super::{Blobs, CommitContext, CommitPermissions, CommitRequest, Holders};
use crate::clock::WallClock;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::Failure;
use crate::state::key_rules::KeyRules;
use crate::state::moves::{MoveEdit, Occasion};
use crate::state::records::DeletedRecord;
use crate::state::{State, encode, keys};
use crate::store::{Expected, StoreSession, View};

/// Maximum number of blobs that get the new extents in one command: the supplied one and its copies.
const BLOBS_LIMIT: u64 = 64;
/// Maximum number of the users of a lost segment that are searched for copies.
const SEARCHED_USERS_LIMIT: usize = 4_096;

/// A request to replace the lost extents of a blob.
#[derive(Debug, Clone)]
pub(crate) struct Supply {
    /// The session that wrote the new segments.
    pub client: SessionId,
    /// The blob's record when the request first arrived.
    pub old: BlobRecord,
    /// The new extents, and the segments to seal.
    pub data: CommitRequest,
}

/// The result of a supply, for the audit trail.
#[derive(Debug)]
pub(crate) struct Supplied {
    pub key: Key,
    /// The number of other blobs that had the same extents and digest, and share the new extents.
    pub copies: usize,
}

/// Returns the record of a blob that a key or a version points at.
pub(crate) fn retained_blob(state: &State<'_>, id: BlobId) -> Result<BlobRecord, Failure> {
    let found = state.blob(id)?.map(|found| found.record).filter(BlobRecord::is_retained);
    Ok(found.ok_or_else(|| Refusal::BlobNotFound { blob: id.to_string() })?)
}

impl Supply {
    /// Returns whether the blob already has the new extents.
    pub(crate) fn is_applied(&self) -> bool {
        self.old.blob.extents == self.data.extents && self.old.pages == self.data.pages
    }

    /// Returns the new segment with this id, if there is one.
    pub(crate) fn sealed(&self, id: SegmentId) -> Option<&Segment> {
        self.data.all_sealed().map(|(segment, _)| segment).find(|segment| segment.id == id)
    }

    /// Returns the refusal after which the client must look the blob up again.
    pub(crate) fn outdated(&self) -> Refusal {
        Refusal::KeyChanged { key: self.old.last_key().to_string() }
    }

    /// Validates the new extents and segments like those of a commit, and returns all new extents.
    pub(crate) fn new_extents(&self, view: Box<dyn View>) -> Result<Vec<Extent>, Failure> {
        if self.data.size_bytes != self.old.blob.size_bytes {
            return Err(Refusal::invalid("the supplied data must have the size of the blob").into());
        }
        let mut session = StoreSession::new(view);
        record_data(&mut session, &self.data, &self.context(0, 0))?;
        Ok(self.with_new_extents(self.old.clone()).extents(&State(&session))?)
    }

    fn context(&self, serial: u64, now_ms: u64) -> CommitContext {
        CommitContext {
            client: self.client,
            serial,
            now_ms,
            assigned_places: Vec::new(),
            allowed_holes: Layout::most_holes,
            origin: CommitPermissions::default(),
        }
    }

    fn with_new_extents(&self, mut record: BlobRecord) -> BlobRecord {
        record.blob.extents.clone_from(&self.data.extents);
        record.pages.clone_from(&self.data.pages);
        BlobRecord { is_supplied: true, ..record }
    }

    /// Returns whether the verification of the supplied data also holds for `other`. A mere overlap of the extents is not
    /// enough, because any writer can commit them with a digest of its choice.
    fn has_same_contents(&self, other: &BlobRecord) -> bool {
        let (own, blob) = (&self.old.blob, &other.blob);
        (own.size_bytes, own.digest, &own.extents, &self.old.pages)
            == (blob.size_bytes, blob.digest, &blob.extents, &other.pages)
    }

    /// Returns the other blobs with the same contents among the users of the `lost` segment.
    fn copies(&self, state: &State<'_>, lost: SegmentId) -> Result<Vec<BlobId>, Failure> {
        let mut copies = Vec::new();
        for id in state.blobs_using(lost)?.into_iter().filter(|id| *id != self.old.blob.id).take(SEARCHED_USERS_LIMIT) {
            if (copies.len() as u64) < BLOBS_LIMIT - 1
                && state
                    .blob(id)?
                    .is_some_and(|found| found.record.is_retained() && self.has_same_contents(&found.record))
            {
                copies.push(id);
            }
        }
        Ok(copies)
    }

    /// Plans the change of the blob and of its `copies`. One serial for each must follow that of `context`.
    fn plan(
        &self,
        session: &mut StoreSession,
        copies: &[BlobId],
        context: &CommitContext,
    ) -> Result<Supplied, Failure> {
        // The end of the session makes the nodes delete its uncommitted chunks.
        if !State(session.view()).exists(&keys::session(self.client))? {
            return Err(Refusal::SessionExpired { session: self.client.to_string() }.into());
        }
        session.require(keys::session(self.client), Expected::Present);
        let own = retained_blob(&State(session), self.old.blob.id)?;
        if !self.has_same_contents(&own) {
            return Err(self.outdated().into());
        }
        let key = State(session.view()).reported_key_of_blob(&own)?;
        let mut records = vec![own];
        for id in copies {
            let found = State(session).blob(*id)?.map(|found| found.record);
            records.extend(found.filter(|record| record.is_retained() && self.has_same_contents(record)));
        }
        let shared = CommitRequest { sealed: None, also_sealed: Vec::new(), ..self.data.clone() };
        let mut heirs = Vec::new();
        for (serial, record) in (context.serial..).zip(records) {
            record_data(session, if heirs.is_empty() { &self.data } else { &shared }, context)?;
            let heir = heir_of(&record, serial, context.now_ms);
            heirs.push(heir.blob.id);
            for written in [heir, self.with_new_extents(record)] {
                session.put(keys::blob(written.blob.id), encode(&wire::Blob::from(&written)));
            }
        }
        session.put_at_index(keys::DELETED, encode(&DeletedRecord::of(&heirs)));
        Ok(Supplied { key, copies: heirs.len() - 1 })
    }
}

/// Returns a deleted blob with the extents of `old`.
fn heir_of(old: &BlobRecord, serial: u64, now_ms: u64) -> BlobRecord {
    let state = BlobState::Deleted { index: 0, at_ms: now_ms };
    BlobRecord {
        blob: Blob { id: BlobId::generate(), serial, state, ..old.blob.clone() },
        pages: old.pages.clone(),
        versions: 0,
        object_versions: 0,
        recoded_from: Vec::new(),
        file: 0,
        renamed_to: old.renamed_to.clone(),
        ends_file: false,
        is_supplied: false,
        is_unfinished: false,
    }
}

impl Blobs {
    /// Commits a supply whose data the caller has verified. `lost` is one of the replaced segments.
    pub(crate) async fn commit_supply(&self, supply: &Supply, lost: SegmentId) -> Result<Supplied, Failure> {
        let (ledger, searched) = (&self.context.ledger, supply.clone());
        let copies = ledger.scan(0, move |state| searched.copies(state, lost)).await?;
        let serial = self.context.serials.range(1 + copies.len() as u64).await?.start;
        let places_of =
            |(sealed, _): &(Segment, Layout)| std::iter::repeat(sealed.id).zip(self.assigned_places(sealed));
        let assigned_places = supply.data.all_sealed().flat_map(places_of).collect();
        let context = CommitContext { assigned_places, ..supply.context(serial, self.context.clock.unix_ms()) };
        let plan = |session: &mut StoreSession| {
            ledger.check_free_space()?;
            let supplied = supply.plan(session, &copies, &context)?;
            self.plan_moves(session, std::iter::once(&supply.old.blob.id).chain(&copies))?;
            Ok(supplied)
        };
        let committed = ledger.changing_extents(ledger.transact(plan)).await;
        // A command that timed out may have applied too.
        for (sealed, _) in supply.data.all_sealed() {
            self.context.nodes.check_spread(sealed);
        }
        let supplied = committed?.result;
        self.close_transactions(supply.client, &supply.data);
        Ok(supplied)
    }

    /// Queues those of `blobs` whose new extents are outside their pools.
    fn plan_moves<'a>(
        &self,
        session: &mut StoreSession,
        blobs: impl Iterator<Item = &'a BlobId>,
    ) -> Result<(), Failure> {
        if !KeyRules::read(&State(session))?.queues_moves {
            return Ok(());
        }
        let mut edit = MoveEdit::new(self.context.clock.read(&State(session.view()))?);
        for id in blobs {
            let Some(holders) = Holders::find(State(session), *id)? else { continue };
            edit.update(session, *id, holders.destination(State(session), edit.time())?, Occasion::Reviewed)?;
        }
        edit.finish(session);
        Ok(())
    }
}
