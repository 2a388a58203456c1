use std::collections::HashMap;

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{
    AttributeMerge, Attributes, Blob, BlobState, ChunkPlace, DELIMITER, KeyEntry, Precondition, Segment, StampedEntry,
    UploadKey, UserAttributes, checked_layout,
};
use cairn_proto::{Refusal, wire};

use super::extents::{SegmentGeometry, check_extents};
use super::pages::add_page_uses;
use super::seal::check_sealed;
use super::sources::check_sources;
use super::versions::{check_needs_no_versioning, plan_committed_version, version_id_of_blob};
use super::{CommitRequest, Holders, KeyChanges, KeyUpdate, marker_guard};
use crate::metadata::access::{RemovalCause, check_s3_signer};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::Failure;
use crate::state::file_numbers::claim_file_number;
use crate::state::garbage::garbage_record;
use crate::state::keys;
use crate::state::overwrite::Overwrite;
use crate::state::records::RepairRecord;
use crate::state::uploads::UploadAccount;
use crate::state::{State, Stored, encode};
use crate::store::StoreSession;

/// Maximum number of successive recodings after which a precondition on the original blob still holds.
const RECODINGS_LIMIT: usize = 8;

/// The inputs of a commit other than the request and the replicated state.
#[derive(Debug, Clone)]
pub(crate) struct CommitContext {
    /// The session that sent the request.
    pub client: SessionId,
    /// The unique serial for the new blob.
    pub serial: u64,
    /// The time of the commit in milliseconds since 1970. Informational only.
    pub now_ms: u64,
    /// The locations assigned to each sealed segment. Those that it does not use become garbage.
    pub assigned_places: Vec<(SegmentId, ChunkPlace)>,
    /// Returns how many chunks of the sealed segment may be missing.
    pub allowed_holes: fn(&Layout) -> usize,
    /// The permissions of the sender.
    pub origin: CommitPermissions,
}

/// The permissions of a commit's sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitPermissions {
    /// Whether reused segments must belong to the key's current blob or to the request's sources. Set for senders with
    /// restricted read access.
    pub requires_source: bool,
    /// Whether the sender may overwrite an existing key.
    pub may_replace: bool,
}

impl Default for CommitPermissions {
    fn default() -> Self {
        Self { requires_source: false, may_replace: true }
    }
}

/// Fails unless the request's required keys exist and its access key is valid. Call it before the command's other
/// changes, which may delete a required key.
pub(super) fn check_requirements(state: &State<'_>, request: &CommitRequest, now_ms: u64) -> Result<(), Failure> {
    if let Some(signer) = &request.on_behalf_of {
        check_s3_signer(state, signer, now_ms)?;
    }
    for key in &request.required_keys {
        if !state.exists(&keys::key(key))? {
            return Err(Refusal::KeyNotFound { key: key.to_string() }.into());
        }
    }
    Ok(())
}

/// Plans a commit: records the blob and its sealed segment, and points the key at the blob.
pub(crate) fn plan_commit(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<wire::CommitBlobResponse, Failure> {
    if let Some(reply) = find_existing_commit(&State(session), request)? {
        return Ok(reply);
    }
    let replaced = State(session).stamped_entry(&request.key)?.filter(|_| request.changes_key());
    let entry = replaced.map(|replaced| replaced.entry);
    let precondition = if request.keeps_recoding {
        request.precondition
    } else {
        State(session).through_recoding(request.precondition, entry.as_ref())?
    };
    precondition.check(&request.key, entry.as_ref())?;
    if let Some(entry) = &entry {
        if !context.origin.may_replace {
            return Err(Refusal::KeyExists { key: request.key.to_string() }.into());
        }
        // Reading the policy through the session makes the overwrite conditional on the policy being unchanged.
        let overwrite = State(session).cluster_settings()?.overwrite;
        overwrite.check_open(&request.key, Some(entry), precondition)?;
        check_overwrite(overwrite, &State(session), request, entry, context.client)?;
        check_marker(&State(session), request, entry)?;
    }
    check_sources(&State(session), request, entry.map(|entry| entry.blob), context.origin.requires_source)?;
    let (new, user_attributes) = plan_blob(session, request, context, replaced)?;
    let cause = if request.appends { RemovalCause::Append } else { RemovalCause::Overwrite };
    let version_id = if key_changes.has_versions(session, &request.key)? {
        plan_committed_version(session, request, new, &user_attributes, cause, key_changes)?
    } else {
        check_needs_no_versioning(&State(session), request)?;
        let update = KeyUpdate { key: &request.key, old: replaced, new: Some(new) };
        key_changes.apply_with_user_attributes(session, &[update], &[user_attributes], cause)?;
        0
    };
    if request.on_behalf_of.is_some() {
        UploadAccount::plan_open(session, &request.key)?;
    }
    Ok(wire::CommitBlobResponse { entry: Some(new.into()), version_id, ..wire::CommitBlobResponse::default() })
}

/// Plans the import of a lost commit. It replaces nothing, so neither its precondition nor `worm` applies.
pub(crate) fn plan_adopted_version(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let current = State(session).stamped_entry(&request.key)?.filter(|_| request.changes_key());
    let (new, user_attributes) = plan_blob(session, request, context, current)?;
    plan_committed_version(session, request, new, &user_attributes, RemovalCause::Overwrite, key_changes).map(drop)
}

/// Records the blob of a commit and its data. Returns the entry and the extended attributes that follow `replaced`.
pub(super) fn plan_blob(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    replaced: Option<StampedEntry>,
) -> Result<(StampedEntry, UserAttributes), Failure> {
    let entry = replaced.map(|replaced| replaced.entry);
    let recoded = entry.filter(|_| request.recodes);
    let recoded_from = recoded.map(|old| recoding_lineage(&State(session), request, &old)).transpose()?;
    let hole_bytes = record_data(session, request, context)?;
    let continues = (request.appends || request.recodes) && matches!(request.precondition, Precondition::Blob(_));
    let attributes = recoded.map_or(request.attributes, |old| old.attributes);
    // The kernel cannot change the type of an inode, and caches the targets of links.
    let starts_file =
        entry.is_some_and(|old| !request.recodes && (!old.attributes.is_regular() || !attributes.is_regular()));
    if starts_file && request.appends {
        return Err(Refusal::invalid("cannot append: the old or the new blob is not a regular file").into());
    }
    let (file, grown_since) = if starts_file {
        (context.serial, context.serial)
    } else {
        file_identity(session, request, entry.as_ref(), continues, context)?
    };
    let attributes = entry.filter(|_| !starts_file).map_or(attributes, |old| merged(request, &old, attributes));
    let new = KeyEntry {
        blob: request.blob,
        serial: context.serial,
        size_bytes: request.size_bytes,
        attributes,
        file,
        grown_since,
    };
    let user_attributes = plan_user_attributes(session, request, replaced.filter(|_| !starts_file))?;
    let has_user_attributes = !user_attributes.is_empty();
    let new = StampedEntry {
        hole_bytes,
        has_user_attributes,
        etag: if request.recodes { replaced.and_then(|replaced| replaced.etag) } else { request.etag },
        ..StampedEntry::committed(new, replaced.map(|replaced| replaced.changed))
    };
    let record = BlobRecord { file, ..blob_of(request, context, recoded_from.unwrap_or_default()) };
    session.put(keys::blob(request.blob), encode(&wire::Blob::from(&record)));
    Ok((new, user_attributes))
}

/// Returns the attributes of the file `old` after `request`, which has the attributes `new`.
fn merged(request: &CommitRequest, old: &KeyEntry, new: Attributes) -> Attributes {
    let is_marker = marker_guard::is_marker(&request.key, old);
    // A sender that does not name the marker's blob has not seen the directory, and only means to create it.
    let creates_directory = is_marker
        && request.precondition == Precondition::None
        && request.restored_file.is_none()
        && request.import.is_none();
    match request.merge_into(old.file) {
        Some(merge) if is_marker => merge.apply_to_marker(old.attributes, new),
        Some(merge) => merge.apply(old.attributes, new),
        None if creates_directory => AttributeMerge::KEEP_ACCESS.apply_to_marker(old.attributes, new),
        None => new,
    }
}

/// Returns the extended attributes of the new entry. `kept` is the current entry if the commit continues its file.
fn plan_user_attributes(
    session: &mut StoreSession,
    request: &CommitRequest,
    kept: Option<StampedEntry>,
) -> Result<UserAttributes, Failure> {
    let current = || match kept {
        Some(kept) if kept.has_user_attributes => State(session).user_attributes(&request.key),
        _ => Ok(UserAttributes::default()),
    };
    let base = kept.and_then(|kept| request.merge_into(kept.entry.file)?.user_attributes_base.as_ref());
    Ok(match (&request.user_attributes, base) {
        (Some(new), Some(base)) => current()?.merged(base, new),
        (Some(new), None) => new.clone(),
        (None, _) => current()?,
    })
}

/// Returns the blobs with the same contents as the recoded blob of `old`, beginning with that blob.
fn recoding_lineage(state: &State<'_>, request: &CommitRequest, old: &KeyEntry) -> Result<Vec<BlobId>, Failure> {
    if request.size_bytes != old.size_bytes {
        return Err(Refusal::invalid("a recoded blob must have the size of the blob that it replaces").into());
    }
    Ok(state.blob(old.blob)?.map_or_else(|| vec![old.blob], |found| recoding_sources(&found.record)))
}

/// Returns the blobs that a recoding of `old` has the contents of, beginning with `old`.
pub(crate) fn recoding_sources(old: &BlobRecord) -> Vec<BlobId> {
    [old.blob.id].iter().chain(&old.recoded_from).copied().take(RECODINGS_LIMIT).collect()
}

/// Records the blob of `request`, which nodes have computed from that of `holders`, and gives it to all holders.
pub(crate) fn plan_recoded_blob(
    session: &mut StoreSession,
    holders: &Holders,
    request: &CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let old = &holders.record;
    if request.size_bytes != old.blob.size_bytes || State(session).exists(&keys::blob(request.blob))? {
        return Err(Refusal::invalid("a recoded blob must have a new id, and the size of the old blob").into());
    }
    let hole_bytes = record_data(session, request, context)?;
    // Mounts recognize a newer entry by its serial.
    let serial = if holders.current.is_some() { context.serial } else { old.blob.serial };
    let (id, extents, digest) = (request.blob, request.extents.clone(), request.digest);
    let blob = Blob { id, serial, extents, digest, ..old.blob.clone() };
    let new = BlobRecord { blob, pages: request.pages.clone(), recoded_from: recoding_sources(old), ..old.clone() };
    key_changes.replace_blob(session, holders, new, hole_bytes)
}

/// Validates the extents, records the sealed segment and adds the blob's uses. Returns the total size of its holes.
pub(super) fn record_data(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
) -> Result<u64, Failure> {
    let used = request.segments();
    if request.all_sealed().any(|(sealed, _)| !used.contains(&sealed.id)) {
        return Err(Refusal::invalid("cannot seal the segment: no extent of the blob refers to it").into());
    }
    if !request.is_paged() {
        add_uses(session, request)?;
    }
    for (segment, layout) in request.all_sealed() {
        check_sealed(session, context.client, segment, layout, (context.allowed_holes)(layout))?;
        put_sealed(session, segment, u64::from(!request.is_paged()), context);
    }
    if request.is_paged() { add_page_uses(session, request) } else { Ok(0) }
}

/// Records a segment that an earlier, lost commit sealed. The caller must commit a blob that uses it in the same
/// command, because a segment without uses is never collected.
pub(crate) fn plan_unused_segment(
    session: &mut StoreSession,
    segment: &Segment,
    layout: &Layout,
    context: &CommitContext,
) -> Result<(), Failure> {
    check_sealed(session, segment.transaction.session, segment, layout, (context.allowed_holes)(layout))?;
    put_sealed(session, segment, 0, context);
    Ok(())
}

/// Returns the file number and the `grown_since` serial for the new key entry. `continues` is set if the new blob
/// starts with all bytes of the old one.
fn file_identity(
    session: &mut StoreSession,
    request: &CommitRequest,
    old: Option<&KeyEntry>,
    continues: bool,
    context: &CommitContext,
) -> Result<(u64, u64), Failure> {
    let serial = context.serial;
    match old {
        Some(old) if continues && request.size_bytes >= old.size_bytes => Ok((old.file, old.grown_since)),
        // Of two concurrent commits, the later may have the lower serial. `grown_since` must exceed the serial of every
        // earlier version, so that none is mistaken for a prefix of the new one.
        Some(old) => Ok((old.file, serial.max(old.serial + 1).max(old.grown_since))),
        None if request.file != 0 && claim_file_number(session, context.client, request.file)? => {
            Ok((request.file, serial))
        }
        // A refusal would lose the data of a writer whose number has lapsed.
        None => Ok((serial, serial)),
    }
}

/// Returns the response to `request` if its blob is already committed. Fails if a different blob has the same id.
pub(super) fn find_existing_commit(
    state: &State<'_>,
    request: &CommitRequest,
) -> Result<Option<wire::CommitBlobResponse>, Failure> {
    let Some(Stored { version, record: BlobRecord { blob, pages, file, object_versions, .. } }) =
        state.blob(request.blob)?
    else {
        return Ok(None);
    };
    let same = blob.key == request.key
        && blob.size_bytes == request.size_bytes
        && blob.extents == request.extents
        && pages == request.pages
        && blob.digest == request.digest;
    if !same {
        return Err(Refusal::invalid(format!("a different blob with id {} already exists", request.blob)).into());
    }
    let current = state.stamped_entry(&request.key)?.filter(|current| current.entry.blob == blob.id);
    let entry = current.unwrap_or(StampedEntry::from(KeyEntry {
        blob: blob.id,
        serial: blob.serial,
        size_bytes: blob.size_bytes,
        attributes: request.attributes,
        file: [file, request.file].into_iter().find(|file| *file != 0).unwrap_or(blob.serial),
        grown_since: blob.serial,
    }));
    let version_id = if object_versions > 0 { version_id_of_blob(state, &blob.key, blob.id)? } else { 0 };
    Ok(Some(wire::CommitBlobResponse {
        entry: Some(entry.into()),
        version_id,
        applied_index: version,
        ..Default::default()
    }))
}

/// Validates the extents and increments `uses` of each previously sealed segment.
fn add_uses(session: &mut StoreSession, request: &CommitRequest) -> Result<(), Failure> {
    let mut known: HashMap<SegmentId, SegmentGeometry> = HashMap::new();
    for (sealed, layout) in request.all_sealed() {
        known.insert(sealed.id, SegmentGeometry { layout: *layout, length_bytes: sealed.length_bytes });
    }
    for id in request.segments() {
        if known.contains_key(&id) {
            continue;
        }
        let Some(stored) = State(session).segment(id)? else {
            return Err(request.missing(&format!("segment {id}")).into());
        };
        if !request.may_lack_rows && State(session).lacks_rows(&stored.record, &request.extents)? {
            return Err(request.missing(&format!("a row of segment {id}")).into());
        }
        let layout = checked_layout(&stored.record.layout)?;
        known.insert(id, SegmentGeometry { layout, length_bytes: stored.record.length_bytes });
        let used = Segment { uses: stored.record.uses + 1, ..stored.record };
        session.put(keys::segment(id), encode(&wire::Segment::from(&used)));
    }
    check_extents(&request.extents, request.size_bytes, &known)?;
    Ok(())
}

/// Writes the segment record, a repair record for its holes, and a garbage record for unused chunk locations.
fn put_sealed(session: &mut StoreSession, segment: &Segment, uses: u64, context: &CommitContext) {
    let sealed = Segment { uses, version: 1, ..segment.clone() };
    session.put(keys::segment(segment.id), encode(&wire::Segment::from(&sealed)));
    let holes: Vec<u32> =
        (0..).zip(&segment.chunks).filter(|(_, chunk)| chunk.is_hole()).map(|(index, _)| index).collect();
    if !holes.is_empty() {
        let record = RepairRecord { chunks: holes, noticed_at_ms: context.now_ms, ..RepairRecord::default() };
        session.put(keys::repair(segment.id), encode(&record));
    }
    let named: Vec<ChunkPlace> = segment.chunks.iter().filter_map(|chunk| chunk.place).collect();
    let assigned = context.assigned_places.iter().filter(|(id, _)| *id == segment.id).map(|(_, place)| *place);
    let stray: Vec<ChunkPlace> = assigned.filter(|place| !named.contains(place)).collect();
    if !stray.is_empty() {
        session.put(keys::garbage(segment.id), encode(&garbage_record(stray)));
    }
}

pub(super) fn blob_of(request: &CommitRequest, context: &CommitContext, recoded_from: Vec<BlobId>) -> BlobRecord {
    let blob = Blob {
        id: request.blob,
        serial: context.serial,
        key: request.key.clone(),
        size_bytes: request.size_bytes,
        extents: request.extents.clone(),
        digest: request.digest,
        state: BlobState::Live,
        created_at_ms: context.now_ms,
        writer_killed_by_signal: request.writer_killed_by_signal,
        // Under `worm` a session may replace its own blobs, but the clients of a gateway share one session.
        session: if request.on_behalf_of.is_some() { SessionId(0) } else { context.client },
    };
    BlobRecord {
        blob,
        pages: request.pages.clone(),
        versions: 0,
        object_versions: 0,
        recoded_from,
        file: 0,
        renamed_to: None,
        ends_file: false,
        is_supplied: false,
        is_unfinished: false,
    }
}

/// Under [`Overwrite::Worm`], refuses an overwrite unless `client` committed the current blob.
fn check_overwrite(
    policy: Overwrite,
    state: &State<'_>,
    request: &CommitRequest,
    entry: &KeyEntry,
    client: SessionId,
) -> Result<(), Failure> {
    if policy == Overwrite::Replace {
        return Ok(());
    }
    let own = state.blob(entry.blob)?.is_some_and(|found| found.record.blob.session == client);
    if own { Ok(()) } else { Err(Refusal::KeyExists { key: request.key.to_string() }.into()) }
}

/// Fails if the commit would replace `current` by a file, and `current` is a marker. S3 clients can store contents
/// under a new key that ends in the delimiter. Such a key is a file too, and stays writable.
fn check_marker(state: &State<'_>, request: &CommitRequest, current: &KeyEntry) -> Result<(), Failure> {
    if !marker_guard::is_marker(&request.key, current) || request.restored_file == Some(current.file) {
        return Ok(());
    }
    let is_file = request.size_bytes > 0 || !request.attributes.is_regular();
    if is_file || copies_file(state, request)? { Err(marker_guard::refusal(&request.key)) } else { Ok(()) }
}

/// Returns whether the commit is the copy of a file. Only its source distinguishes an empty one from a marker.
fn copies_file(state: &State<'_>, request: &CommitRequest) -> Result<bool, Failure> {
    let ([source], None) = (&request.sources[..], request.restored_file) else { return Ok(false) };
    let key = state.blob(*source)?.map(|found| state.reported_key_of_blob(&found.record)).transpose()?;
    Ok(key.is_some_and(|key| !key.as_str().ends_with(DELIMITER) && UploadKey::parse(key.as_str()).is_none()))
}
