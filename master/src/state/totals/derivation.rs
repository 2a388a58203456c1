//! Defines what each record contributes to the totals and indexes. Commands, the build and fsck all use it.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use cairn_proto::ids::{NodeId, PageId, SegmentId};
use cairn_proto::records::{Extent, Pool, Segment, UploadKey};

use super::{Counter, Index, Spread, Totals, place_bytes, trailing_id, unless_damaged, version_index};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::host::{Locality, locality_of};
use crate::state::objects::ObjectVersion;
use crate::state::records::RepairRecord;
use crate::state::trim::{UserId, can_be_trimmed, is_partial_use, partly_used_segment, request_trim};
use crate::state::{State, damaged, decode, decode_blob, decode_segment, keys};
use crate::store::{StoreSession, View};

/// The records of which only the number matters.
pub(super) const COUNTED: [(&[u8], Counter); 3] =
    [(keys::KEYS, Counter::Keys), (keys::GARBAGE, Counter::Garbage), (keys::DELETED, Counter::Deletions)];
/// The records whose contents matter.
pub(super) const DECODED: [&[u8]; 5] = [keys::SEGMENTS, keys::BLOBS, keys::PAGE_EXTENTS, keys::REPAIRS, keys::OBJECTS];

/// The reason for keeping a byte. If there are several, the first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Account {
    Files,
    Uploads,
    Noncurrent,
    Snapshots,
    History,
}

impl Account {
    pub(crate) const ALL: [Self; 5] = [Self::Files, Self::Uploads, Self::Noncurrent, Self::Snapshots, Self::History];

    /// Returns the subject of the account's total. The numbers are part of the on-disk format.
    pub(super) fn subject(self) -> [u8; 1] {
        match self {
            Self::Files => [0],
            Self::Uploads => [1],
            Self::Snapshots => [2],
            Self::History => [3],
            Self::Noncurrent => [4],
        }
    }

    /// Returns the account of a retained blob. Its record does not show whether a snapshot holds it.
    pub(crate) fn of(record: &BlobRecord) -> Option<Self> {
        if record.is_noncurrent() {
            return Some(Self::Noncurrent);
        }
        if record.is_expendable() {
            return (record.versions > 0).then_some(Self::History);
        }
        Some(if UploadKey::parse(record.blob.key.as_str()).is_some() { Self::Uploads } else { Self::Files })
    }
}

/// Returns the start and the end of the bytes of each of the `extents` that is in `segment`.
pub(crate) fn ranges_in(segment: &Segment, extents: &[Extent]) -> impl Iterator<Item = (u64, u64)> {
    let row_bytes = u64::from(segment.layout.data) * u64::from(segment.layout.cell_size_bytes);
    extents.iter().filter(move |extent| extent.segment == segment.id).map(move |extent| {
        let start = extent.first_row.saturating_mul(row_bytes);
        (start, start.saturating_add(extent.length_bytes))
    })
}

/// Returns the number of bytes that are in any of the `ranges`.
pub(crate) fn union_bytes(ranges: impl Iterator<Item = (u64, u64)>) -> u64 {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable();
    let add = |(bytes, reached): (u64, u64), (start, end): (u64, u64)| {
        (bytes + end.saturating_sub(start.max(reached)), end.max(reached))
    };
    ranges.into_iter().fold((0, 0), add).0
}

/// A record that contributes.
enum Source {
    Counted(Counter),
    Segment(Segment),
    Blob(BlobRecord),
    Page(PageId),
    Object(Box<ObjectVersion>),
}

impl Source {
    fn decode(at: &[u8], value: &[u8]) -> Option<Self> {
        if at.starts_with(keys::SEGMENTS) {
            decode_segment(at, value).ok().map(Self::Segment)
        } else if at.starts_with(keys::BLOBS) {
            decode_blob(at, value).ok().map(Self::Blob)
        } else if at.starts_with(keys::OBJECTS) {
            ObjectVersion::decode(at, value).ok().map(Box::new).map(Self::Object)
        } else if at.starts_with(keys::REPAIRS) {
            // A repair record without missing chunks describes a move.
            (!decode::<RepairRecord>(at, value).ok()?.chunks.is_empty()).then_some(Self::Counted(Counter::Repairs))
        } else {
            let page = keys::parse_id(keys::PAGE_EXTENTS, at).map(|id| Self::Page(PageId::from_bytes(id)));
            page.or(counter_of(at).map(Self::Counted))
        }
    }

    /// Returns whether two states of a record differ at most in what [`Derivation::add_use_counts`] adds.
    fn has_same_data(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Segment(one), Self::Segment(other)) => one.chunks == other.chunks,
            (Self::Blob(one), Self::Blob(other)) => {
                Account::of(one) == Account::of(other)
                    && (&one.blob.extents, &one.pages) == (&other.blob.extents, &other.pages)
            }
            _ => false,
        }
    }
}

fn counter_of(at: &[u8]) -> Option<Counter> {
    COUNTED.iter().find(|(prefix, _)| at.starts_with(prefix)).map(|(_, counter)| *counter)
}

/// Adds up the contributions of records. A damaged record contributes nothing.
pub(super) struct Derivation<'a> {
    /// The state that has the records.
    state: State<'a>,
    /// The state before the command. Properties that never change are read here first, which adds no condition.
    stored: State<'a>,
    localities: HashMap<NodeId, (Pool, Locality)>,
    pub totals: Totals,
    pub entries: BTreeSet<Bytes>,
}

impl<'a> Derivation<'a> {
    pub(super) fn new(state: State<'a>, stored: State<'a>) -> Self {
        Self { state, stored, localities: HashMap::new(), totals: Totals::default(), entries: BTreeSet::new() }
    }

    pub(super) fn add(&mut self, at: &[u8], value: &[u8]) -> Result<(), StateError> {
        let Some(source) = Source::decode(at, value) else { return Ok(()) };
        self.add_use_counts(&source);
        self.add_data(&source)
    }

    /// Returns whether an index entry follows from the records.
    pub(super) fn implies(&mut self, entry: &[u8]) -> Result<bool, StateError> {
        for at in Index::sources_of(entry) {
            if !self.entries.contains(entry)
                && let Some(found) = self.state.0.get(&at)?
            {
                self.add(&at, &found.value)?;
            }
        }
        Ok(self.entries.contains(entry))
    }

    fn add_use_counts(&mut self, source: &Source) {
        match source {
            Source::Segment(segment) if segment.uses > 1 => {
                self.entries.insert(Index::SharedSegments.entry(&[], segment.id.as_bytes()));
            }
            Source::Blob(record) => self.totals.count(Counter::Versions, &[], record.versions, 0),
            Source::Counted(counter) => self.totals.count(*counter, &[], 1, 0),
            Source::Object(version) => self.add_object(version),
            Source::Segment(_) | Source::Page(_) => {}
        }
    }

    fn add_data(&mut self, source: &Source) -> Result<(), StateError> {
        let added = match source {
            Source::Segment(segment) => self.add_segment(segment),
            Source::Blob(record) => self.add_blob(record),
            Source::Page(id) => self.add_page(*id),
            Source::Counted(_) | Source::Object(_) => Ok(()),
        };
        unless_damaged(added).map(drop)
    }

    fn add_object(&mut self, version: &ObjectVersion) {
        self.entries.extend(version_index::entries(version));
        match version.entry {
            None => self.totals.count(Counter::DeleteMarkers, &[], 1, 0),
            Some(_) if version.is_latest() => {}
            Some(entry) => self.totals.count(Counter::NoncurrentVersions, &[], 1, entry.stored_bytes()),
        }
    }

    fn add_segment(&mut self, segment: &Segment) -> Result<(), StateError> {
        let (id, mut holders) = (segment.id.as_bytes(), Vec::new());
        let kept = unless_damaged(self.state.trim(segment))?.flatten().map_or_default(|trim| trim.chunks);
        for (index, chunk) in segment.chunks.iter().enumerate() {
            let bytes = kept.get(index).map_or(chunk.length_bytes, |kept| kept.length_bytes);
            if let Some(place) = chunk.place {
                let subject = place_bytes(place);
                self.entries.insert(Index::SegmentsAtPlace.entry(&subject, id));
                if chunk.cells > 0 {
                    self.totals.count(Counter::Chunks, &subject, 1, bytes);
                    holders.push(place.node);
                }
            } else if chunk.is_hole() {
                self.entries.insert(Index::SegmentsWithHoles.entry(&[], id));
                self.totals.count(Counter::Holes, &[], 1, bytes);
            }
        }
        let held_bytes = if kept.is_empty() { segment.length_bytes } else { self.state.held_bytes(segment)? };
        self.totals.count(Counter::Segments, &[], 1, held_bytes);
        for node in &holders {
            if let Entry::Vacant(unknown) = self.localities.entry(*node) {
                unknown.insert(read_locality(self.state, *node)?.unwrap_or_default());
            }
        }
        if let Some(first) = holders.first() {
            let labels = holders.iter().map(|node| &self.localities[node].1).collect();
            let spread = Spread::of(segment, self.localities[first].0, labels).to_bytes();
            self.entries.insert(Index::SegmentsWithSpread.entry(&spread, id));
            self.totals.count(Counter::Spreads, &spread, 1, 0);
        }
        Ok(())
    }

    fn add_blob(&mut self, record: &BlobRecord) -> Result<(), StateError> {
        let (id, extents) = (record.blob.id.as_bytes(), &record.blob.extents);
        let (segments, account) = (Extent::segments_of(extents), Account::of(record));
        self.entries.extend(segments.iter().map(|used| Index::BlobsOfSegment.entry(used.as_bytes(), id)));
        self.entries.extend(record.pages.iter().map(|used| Index::BlobsOfPage.entry(used.as_bytes(), id)));
        let (mut layout, mut stored_bytes) = (None, if segments.is_empty() { 0 } else { record.blob.size_bytes });
        for used in segments {
            let segment = self.add_use(used, id, extents)?;
            let Some(account) = account else { continue };
            let bytes = union_bytes(ranges_in(&segment, extents));
            self.totals.count(Counter::Accounts, &account.subject(), 0, bytes);
            if account == Account::History && segment.contents.is_none() {
                self.totals.count(Counter::HistoryOnNodes, &[], 0, bytes);
            }
            layout = Some(segment.layout);
        }
        if !record.is_expendable() {
            for used in &record.pages {
                let page =
                    self.constant(|state| state.page_record(*used))?.ok_or_else(|| missing(&keys::page(*used)))?;
                stored_bytes = stored_bytes.wrapping_add(page.length_bytes.saturating_sub(page.hole_bytes));
                layout = layout.or(page.layout);
            }
            let code = layout.and_then(|layout| u8::try_from(layout.code).ok());
            self.totals.count(
                Counter::Blobs,
                code.as_slice(),
                1,
                if record.is_noncurrent() { 0 } else { stored_bytes },
            );
        }
        Ok(())
    }

    fn add_page(&mut self, id: PageId) -> Result<(), StateError> {
        let (page, id) = (self.state.extent_page(id)?, id.as_bytes());
        let segments = Extent::segments_of(page.extents());
        self.entries.extend(segments.iter().map(|used| Index::PagesOfSegment.entry(used.as_bytes(), id)));
        segments.into_iter().try_for_each(|used| self.add_use(used, id, page.extents()).map(drop))
    }

    /// Indexes a user if it uses only a small part of the segment, and returns the segment.
    fn add_use(&mut self, id: SegmentId, user: &UserId, extents: &[Extent]) -> Result<Segment, StateError> {
        let segment = self.constant(|state| state.segment(id))?.ok_or_else(|| missing(&keys::segment(id)))?.record;
        if unless_damaged(is_partial_use(&segment, extents))? == Some(true) {
            self.entries.insert(keys::partial_use(id, user));
        }
        Ok(segment)
    }

    /// Reads a segment or page for its constant properties.
    fn constant<T>(&self, read: impl Fn(State<'_>) -> Result<Option<T>, StateError>) -> Result<Option<T>, StateError> {
        read(self.stored)?.map_or_else(|| read(self.state), |found| Ok(Some(found)))
    }
}

fn missing(at: &[u8]) -> StateError {
    damaged(at, &"the record is in use but missing").into()
}

fn read_locality(state: State<'_>, node: NodeId) -> Result<Option<(Pool, Locality)>, StateError> {
    Ok(unless_damaged(state.node(node))?.flatten().map(|found| (found.record.pool, locality_of(&found.record))))
}

/// Adds the changes of the totals and indexes that follow from the session's writes. Each record that they depend on
/// becomes a condition of the command.
pub(crate) fn plan_totals(session: &mut StoreSession) -> Result<(), StateError> {
    let (stored, planned) = (State(session.view()), State(session));
    let mut sides = [Derivation::new(stored, stored), Derivation::new(planned, stored)];
    let (mut changed, mut trimmed, mut is_relabelled) = (BTreeSet::new(), BTreeSet::new(), false);
    for at in session.written_keys() {
        if let Some(counter) = counter_of(at) {
            let exists = [session.committed_version(at)?.is_some(), planned.exists(at)?];
            for (side, exists) in sides.iter_mut().zip(exists) {
                side.totals.count(counter, &[], exists.into(), 0);
            }
        } else if DECODED.iter().any(|prefix| at.starts_with(prefix)) {
            changed.insert(at.clone());
        } else if at.starts_with(keys::TRIMS) {
            trimmed.insert(keys::segment(SegmentId::from_bytes(trailing_id(at)?)));
        } else if let Some(node) = keys::parse_id(keys::NODES, at).map(NodeId::from_bytes) {
            is_relabelled |= session.committed_version(at)?.is_some()
                && read_locality(stored, node)? != read_locality(planned, node)?;
        }
    }
    for at in changed.union(&trimmed) {
        add_change(session, at, trimmed.contains(at), &mut sides)?;
    }
    let [before, mut after] = sides;
    for counter in session.prefixes_written_at_index().filter_map(|prefix| counter_of(prefix)) {
        after.totals.count(counter, &[], 1, 0);
    }
    for node in before.localities.keys() {
        session.committed_version(&keys::node(*node))?;
    }
    let (change, old, new) = (after.totals.minus(before.totals), before.entries, after.entries);
    old.difference(&new).for_each(|entry| session.delete(entry.clone()));
    for entry in new.difference(&old) {
        session.put(entry.clone(), Bytes::new());
        // Only the first user can leave rows unused that were not unused before.
        if let Some(segment) = partly_used_segment(entry)
            && session.committed_version(&keys::segment(segment))?.is_none()
        {
            request_trim(session, segment);
        }
    }
    change.plan_addition(session);
    if is_relabelled {
        session.put(keys::RELABELLED, Bytes::new());
    }
    Ok(())
}

/// Adds the old and the new state of a record to the two `sides`, except for what they have in common.
fn add_change(
    session: &StoreSession,
    at: &[u8],
    is_trimmed: bool,
    sides: &mut [Derivation<'_>; 2],
) -> Result<(), StateError> {
    let old = if session.committed_version(at)?.is_some() { session.view().get(at)? } else { None };
    let sources = [old, session.get(at)?].map(|found| Source::decode(at, &found?.value));
    let has_same_data = !is_trimmed && matches!(&sources, [Some(old), Some(new)] if old.has_same_data(new));
    for (side, source) in sides.iter_mut().zip(&sources) {
        let Some(source) = source else { continue };
        side.add_use_counts(source);
        if !has_same_data {
            side.add_data(source)?;
            if let Source::Segment(segment) = source
                && can_be_trimmed(segment)
            {
                session.committed_version(&keys::trim(segment.id))?;
            }
        }
    }
    Ok(())
}
