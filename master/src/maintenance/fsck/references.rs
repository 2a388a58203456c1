//! Verifies all reference counts with one scan and constant memory.
//!
//! Each count adds a random weight of its subject to a checksum as often as it says, and each reference subtracts that
//! weight once. So correct counts leave zero. The subjects are spread over many checksums, and a second scan counts
//! only the subjects of those that are not zero. No index is needed, so a wrong index cannot hide a wrong count.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{BlobState, Extent};
use cairn_proto::wire::FsckProblemKind;

use super::checked_page::{CheckedPage, RECORDS_PER_PAGE};
use super::keys_and_blobs::blob_of;
use super::reporter::{FsckError, Problem, Reporter, run_step};
use crate::state::failure::StateError;
use crate::state::history::Version;
use crate::state::objects::ObjectVersion;
use crate::state::records::{NumberRecord, PageRecord};
use crate::state::totals::unless_damaged;
use crate::state::{State, Stored, damaged, decode, decode_blob, decode_segment, keys};
use crate::store::View;

/// The tables that have counts or references.
const TABLES: [&[u8]; 10] = [
    keys::KEYS,
    keys::HISTORY,
    keys::REFUSED,
    keys::UNFINISHED,
    keys::FORMER_UNFINISHED,
    keys::OBJECTS,
    keys::BLOBS,
    keys::PAGES,
    keys::PAGE_USES,
    keys::SEGMENTS,
];
/// Maximum number of subjects that the second scan counts.
const SUSPECTS_LIMIT: usize = 1 << 18;

/// The references of one kind to one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Subject {
    KeysOfBlob(BlobId),
    VersionsOfBlob(BlobId),
    ObjectsOfBlob(BlobId),
    BlobsOfPage(PageId),
    BlobsOfSegment(SegmentId),
    PagesOfSegment(SegmentId),
}

/// A contribution of a record to a subject.
#[derive(Debug, Clone, Copy)]
enum Term {
    Count(u64),
    Reference,
}

/// Reports the counts that differ from the references. The checks of the referring records report references to
/// records that are missing.
pub(super) async fn check_references(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<(), FsckError> {
    let checksums = Checksums { hasher: RandomState::new(), sums: vec![0; 1 << u16::BITS] };
    let checksums = scan(view, checksums, Checksums::add, reporter).await?;
    if checksums.sums.iter().all(|sum| *sum == 0) {
        return Ok(());
    }
    let suspects = Suspects { checksums, counts: BTreeMap::new(), has_overflowed: false };
    let suspects = scan(view, suspects, Suspects::add, reporter).await?;
    for ((_, subject), (recorded, actual)) in suspects.counts {
        if let Some(recorded) = recorded.filter(|recorded| *recorded != actual) {
            let ((), problem) = run_step(view, (), move |(), state| subject.problem(state, recorded, actual)).await?;
            reporter.report(problem).await?;
        }
    }
    let why = "too many reference counts are wrong to list them all";
    Ok(reporter.report(suspects.has_overflowed.then(|| Problem::new(FsckProblemKind::WrongUses, why))).await?)
}

struct Checksums {
    hasher: RandomState,
    sums: Vec<u64>,
}

impl Checksums {
    /// Returns the subject's checksum and its weight. The weight is odd, so that one wrong count never leaves zero.
    fn position_and_weight(&self, subject: Subject) -> (usize, u64) {
        let hash = self.hasher.hash_one(subject);
        ((hash >> 48) as usize, self.hasher.hash_one(hash) | 1)
    }

    fn add(&mut self, subject: Subject, term: Term) {
        let (position, weight) = self.position_and_weight(subject);
        let sum = &mut self.sums[position];
        *sum = match term {
            Term::Count(count) => sum.wrapping_add(weight.wrapping_mul(count)),
            Term::Reference => sum.wrapping_sub(weight),
        };
    }
}

/// The subjects whose checksum is not zero.
struct Suspects {
    checksums: Checksums,
    /// The recorded and the actual counts. A full map drops its last entry, so all others stay exact.
    counts: BTreeMap<(usize, Subject), (Option<u64>, u64)>,
    has_overflowed: bool,
}

impl Suspects {
    fn add(&mut self, subject: Subject, term: Term) {
        let (position, _) = self.checksums.position_and_weight(subject);
        if self.checksums.sums[position] == 0 {
            return;
        }
        let (recorded, actual) = self.counts.entry((position, subject)).or_default();
        match term {
            Term::Count(count) => *recorded = Some(recorded.unwrap_or(0) + count),
            Term::Reference => *actual += 1,
        }
        if self.counts.len() > SUSPECTS_LIMIT {
            self.counts.pop_last();
            self.has_overflowed = true;
        }
    }
}

/// Adds the terms of all records to `sink`. Skips damaged records, which other checks report.
async fn scan<S: Send + 'static>(
    view: &Arc<dyn View>,
    mut sink: S,
    add: fn(&mut S, Subject, Term),
    reporter: &mut Reporter,
) -> Result<S, FsckError> {
    for table in TABLES {
        let mut next = Some(Bytes::from_static(table));
        while let Some(start) = next {
            let step = move |sink: &mut S, state: &State<'_>| {
                let page = state.page(table, &start, RECORDS_PER_PAGE)?;
                for (at, found) in &page {
                    unless_damaged(each_term(state, table, at, found, |subject, term| add(sink, subject, term)))?;
                }
                Ok(CheckedPage::of(&page).next)
            };
            (sink, next) = run_step(view, sink, step).await?;
            reporter.report([]).await?;
        }
    }
    Ok(sink)
}

fn each_term(
    state: &State<'_>,
    table: &[u8],
    at: &[u8],
    found: &Stored<Bytes>,
    mut add: impl FnMut(Subject, Term),
) -> Result<(), StateError> {
    let id = || keys::parse_id(table, at).ok_or_else(|| damaged(at, &"the record's key has no valid id"));
    match table {
        keys::KEYS => add(Subject::KeysOfBlob(blob_of(at, &found.record)?), Term::Reference),
        keys::OBJECTS => {
            if let Some(stamped) = ObjectVersion::decode(at, &found.record)?.entry {
                add(Subject::ObjectsOfBlob(stamped.entry.blob), Term::Reference);
            }
        }
        keys::BLOBS => {
            let record = decode_blob(at, &found.record)?;
            if record.blob.state == BlobState::Live {
                add(Subject::KeysOfBlob(record.blob.id), Term::Count(1));
            }
            if record.versions > 0 {
                add(Subject::VersionsOfBlob(record.blob.id), Term::Count(record.versions));
            }
            if record.object_versions > 0 {
                add(Subject::ObjectsOfBlob(record.blob.id), Term::Count(record.object_versions));
            }
            let segments = Extent::segments_of(&record.blob.extents).into_iter().map(Subject::BlobsOfSegment);
            for used in segments.chain(record.distinct_pages().into_iter().map(Subject::BlobsOfPage)) {
                add(used, Term::Reference);
            }
        }
        keys::PAGES => {
            let page = PageId::from_bytes(id()?);
            for segment in unless_damaged(state.extent_page(page))?.map_or_default(|page| page.segments()) {
                add(Subject::PagesOfSegment(segment), Term::Reference);
            }
            add(Subject::BlobsOfPage(page), Term::Count(decode::<PageRecord>(at, &found.record)?.uses));
        }
        keys::PAGE_USES => {
            let NumberRecord { value } = decode(at, &found.record)?;
            add(Subject::PagesOfSegment(SegmentId::from_bytes(id()?)), Term::Count(value));
        }
        keys::SEGMENTS => {
            let segment = decode_segment(at, &found.record)?;
            add(Subject::BlobsOfSegment(segment.id), Term::Count(segment.uses));
            // A segment without a record in `PAGE_USES` has the count 0.
            add(Subject::PagesOfSegment(segment.id), Term::Count(0));
        }
        _ => add(Subject::VersionsOfBlob(Version::decode(at, found)?.entry.entry.blob), Term::Reference),
    }
    Ok(())
}

impl Subject {
    fn problem(self, state: &State<'_>, recorded: u64, actual: u64) -> Result<Option<Problem>, StateError> {
        use FsckProblemKind::{BlobWithoutKey, WrongHistory, WrongObjectVersion, WrongUses};
        let why = |users: &str| format!("the number of {users} is {actual}, but its record says {recorded}");
        Ok(Some(match self {
            Self::KeysOfBlob(id) => {
                // The check of the file numbers reports a blob with several keys.
                let Some(found) = state.blob(id)?.filter(|_| actual == 0) else { return Ok(None) };
                let key = found.record.blob.key.as_str();
                let why = format!("no key points at this live blob, which was committed as {key:?}");
                Problem::of_blob(BlobWithoutKey, id, None, why)
            }
            Self::VersionsOfBlob(id) => Problem::of_blob(WrongHistory, id, None, why("versions that use the blob")),
            Self::ObjectsOfBlob(id) => {
                Problem::of_blob(WrongObjectVersion, id, None, why("object versions that use the blob"))
            }
            Self::BlobsOfPage(id) => Problem::new(WrongUses, why(&format!("blobs that use extent page {id}"))),
            Self::BlobsOfSegment(id) => Problem::of_segment(WrongUses, id, why("blobs that use the segment")),
            Self::PagesOfSegment(id) => Problem::of_segment(WrongUses, id, why("extent pages that use the segment")),
        }))
    }
}
