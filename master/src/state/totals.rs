//! Totals and indexes, which follow from the other records. The ledger adds their changes to every command.
//!
//! A command stores its change of the totals as one record under its log index, so commands do not conflict, and
//! masters of every release can apply them. A job merges these records into one sum.

mod derivation;
mod index;
mod recount;
mod segment_ids;
mod spread;
mod version_index;

pub(crate) use derivation::{Account, plan_totals, ranges_in, union_bytes};
pub(crate) use index::{Index, SegmentSet};
pub(crate) use recount::{Recount, plan_correction, plan_election, plan_entries};
pub(crate) use segment_ids::each_listed_segment;
pub(crate) use spread::Spread;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::records::ChunkPlace;

use crate::state::derived::Derived;
use crate::state::failure::StateError;
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::StoreSession;

/// Number of changes from which they are merged into the sum. Each reader of the totals adds up the unmerged ones.
pub(crate) const MERGE_THRESHOLD: usize = 256;
/// Maximum number of changes that one command merges.
const MERGE_LIMIT: usize = 2048;

/// What a total counts. The numbers are part of the on-disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Counter {
    Keys = 0,
    /// Segments, with the user bytes that are not trimmed.
    Segments = 1,
    /// Chunks that have cells but no node.
    Holes = 2,
    /// Repair records that list a missing chunk.
    Repairs = 3,
    /// Records under `garbage/`.
    Garbage = 4,
    /// Records under `deleted/`.
    Deletions = 5,
    /// Former and refused versions.
    Versions = 6,
    /// Non-empty chunks and their sizes, by place.
    Chunks = 7,
    /// Segments on nodes, by [`Spread`].
    Spreads = 8,
    /// Live blobs and their sizes without holes, by the number of code chunks if they have data. The blobs of noncurrent
    /// versions count without a size.
    Blobs = 9,
    /// The bytes that unpaged blobs refer to, by [`Account`]. Shared bytes count once for each blob.
    Accounts = 10,
    /// The part of the history's account that is on nodes.
    HistoryOnNodes = 11,
    /// Noncurrent object versions and their sizes without holes.
    NoncurrentVersions = 12,
    DeleteMarkers = 13,
}

/// A number of chunks and their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ChunkTotals {
    pub chunks: u64,
    pub bytes: u64,
}

/// A number and a size for each counter and subject, or a change of them. Zeros have no entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Totals {
    amounts: BTreeMap<(i32, Bytes), [i64; 2]>,
    has_outdated_spreads: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct TotalsRecord {
    #[prost(message, repeated, tag = "1")]
    amounts: Vec<AmountRecord>,
    /// In the sum, the key from which changes are unmerged. Readers thus skip the tombstones of the merged ones.
    #[prost(bytes = "bytes", tag = "2")]
    unmerged_from: Bytes,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct AmountRecord {
    #[prost(int32, tag = "1")]
    counter: i32,
    #[prost(bytes = "bytes", tag = "2")]
    subject: Bytes,
    #[prost(sint64, tag = "3")]
    count: i64,
    #[prost(sint64, tag = "4")]
    bytes: i64,
}

impl Totals {
    /// Returns the number that `counter` has over all its subjects.
    pub(crate) fn get(&self, counter: Counter) -> u64 {
        self.subjects(counter).fold(0, |sum, (_, [count, _])| sum.saturating_add(count))
    }

    /// Returns the size that `counter` has over all its subjects.
    pub(crate) fn bytes(&self, counter: Counter) -> u64 {
        self.subjects(counter).fold(0, |sum, (_, [_, bytes])| sum.saturating_add(bytes))
    }

    /// Returns the non-empty chunks that are recorded at `place`, with their trimmed sizes.
    pub(crate) fn at(&self, place: ChunkPlace) -> ChunkTotals {
        let [chunks, bytes] = self.amount(Counter::Chunks, &place_bytes(place));
        ChunkTotals { chunks, bytes }
    }

    /// Returns each place with a non-empty chunk, including former incarnations and removed nodes.
    pub(crate) fn places(&self) -> impl Iterator<Item = ChunkPlace> {
        self.subjects(Counter::Chunks).filter_map(|(subject, _)| {
            let (node, incarnation) = (*subject.first_chunk()?, *subject.last_chunk()?);
            Some(ChunkPlace { node: NodeId::from_bytes(node), incarnation: IncarnationId::from_bytes(incarnation) })
        })
    }

    /// Returns the spreads that segments have, or `None` while they are indexed again for a node's new labels.
    pub(crate) fn spreads(&self) -> Option<Vec<Spread>> {
        let spreads = self.subjects(Counter::Spreads).filter_map(|(subject, _)| Spread::from_bytes(subject));
        (!self.has_outdated_spreads).then(|| spreads.collect())
    }

    /// Returns the numbers of live and noncurrent blobs by their code chunks. A blob without data has no layout.
    pub(crate) fn blobs_by_code(&self) -> impl Iterator<Item = (Option<u32>, u64)> {
        self.subjects(Counter::Blobs).map(|(subject, [count, _])| (subject.first().copied().map(u32::from), count))
    }

    /// Returns the size of one account of [`Counter::Accounts`].
    pub(crate) fn account_bytes(&self, account: Account) -> u64 {
        self.amount(Counter::Accounts, &account.subject())[1]
    }

    /// Returns the counters that are not zero.
    pub(crate) fn counters(&self) -> Vec<Counter> {
        let mut counters: Vec<_> = self.amounts.keys().filter_map(|key| Counter::try_from(key.0).ok()).collect();
        counters.dedup();
        counters
    }

    fn amount(&self, counter: Counter, subject: &[u8]) -> [u64; 2] {
        self.amounts.get(&(counter.into(), Bytes::copy_from_slice(subject))).copied().map_or([0; 2], unsigned)
    }

    fn subjects(&self, counter: Counter) -> impl Iterator<Item = (&[u8], [u64; 2])> {
        let range = (i32::from(counter), Bytes::new())..(i32::from(counter) + 1, Bytes::new());
        self.amounts.range(range).map(|((_, subject), amount)| (subject.as_ref(), unsigned(*amount)))
    }

    fn count(&mut self, counter: Counter, subject: &[u8], count: u64, bytes: u64) {
        self.add((counter.into(), Bytes::copy_from_slice(subject)), [count, bytes].map(u64::cast_signed));
    }

    /// Sums wrap, so that subtracting a record always undoes adding it.
    fn add(&mut self, key: (i32, Bytes), [count, bytes]: [i64; 2]) {
        let mut entry = match self.amounts.entry(key) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry([0; 2]),
        };
        let sum = entry.get_mut();
        *sum = [sum[0].wrapping_add(count), sum[1].wrapping_add(bytes)];
        if *sum == [0; 2] {
            entry.remove();
        }
    }

    fn minus(mut self, other: Self) -> Self {
        for (key, amount) in other.amounts {
            self.add(key, amount.map(i64::wrapping_neg));
        }
        self
    }

    /// Adds a stored sum or change, and returns its `unmerged_from`. A damaged record counts as empty, so that the
    /// status stays available and a recount can correct the totals.
    fn add_record(&mut self, at: &[u8], value: &[u8]) -> Bytes {
        let record: TotalsRecord = decode(at, value).unwrap_or_else(|error| {
            tracing::warn!(%error, "the totals are wrong; run cairn heal start");
            TotalsRecord::default()
        });
        for AmountRecord { counter, subject, count, bytes } in record.amounts {
            self.add((counter, subject), [count, bytes]);
        }
        record.unmerged_from
    }

    fn into_value(self, unmerged_from: Bytes) -> Bytes {
        let record =
            |((counter, subject), [count, bytes]): (_, [i64; 2])| AmountRecord { counter, subject, count, bytes };
        encode(&TotalsRecord { amounts: self.amounts.into_iter().map(record).collect(), unmerged_from })
    }

    /// Plans the addition of this change to the stored totals.
    fn plan_addition(self, session: &mut StoreSession) {
        if !self.amounts.is_empty() {
            session.put_at_index(keys::TOTALS_CHANGES, self.into_value(Bytes::new()));
        }
    }
}

fn unsigned(amount: [i64; 2]) -> [u64; 2] {
    amount.map(|number| number.max(0).unsigned_abs())
}

fn place_bytes(place: ChunkPlace) -> Vec<u8> {
    [*place.node.as_bytes(), *place.incarnation.as_bytes()].concat()
}

/// Treats a damaged record as absent. It must block neither commands nor the status, and fsck reports it.
pub(crate) fn unless_damaged<T>(result: Result<T, StateError>) -> Result<Option<T>, StateError> {
    if matches!(result, Err(StateError::Damaged(_))) { Ok(None) } else { result.map(Some) }
}

/// Returns the id with which a key ends.
fn trailing_id(at: &[u8]) -> Result<[u8; 16], StateError> {
    Ok(*at.last_chunk().ok_or_else(|| damaged(at, &"the record's key has no id"))?)
}

impl State<'_> {
    /// Returns the totals of this view, or `None` while they and the indexes are being built.
    pub(crate) fn totals(&self) -> Result<Option<Totals>, StateError> {
        if !self.has_totals()? {
            return Ok(None);
        }
        Ok(Some(Totals { has_outdated_spreads: self.exists(keys::RELABELLED)?, ..self.recorded_totals()? }))
    }

    /// Returns whether the totals and indexes are complete.
    pub(crate) fn has_totals(&self) -> Result<bool, StateError> {
        Derived::Totals.is_complete(self)
    }

    fn recorded_totals(&self) -> Result<Totals, StateError> {
        let (mut totals, from) = self.merged_totals()?;
        for (at, found) in self.page(keys::TOTALS_CHANGES, &from, usize::MAX)? {
            totals.add_record(&at, &found.record);
        }
        Ok(totals)
    }

    /// Returns the sum, and the key from which it lacks the changes.
    fn merged_totals(&self) -> Result<(Totals, Bytes), StateError> {
        let mut totals = Totals::default();
        let from = self.0.get(keys::TOTALS)?.map(|found| totals.add_record(keys::TOTALS, &found.value));
        Ok((totals, from.unwrap_or_default()))
    }
}

/// Merges the oldest changes into the sum, if there are enough. Returns whether more may be waiting.
pub(crate) fn plan_merge(session: &mut StoreSession) -> Result<bool, StateError> {
    let (mut totals, from) = State(session).merged_totals()?;
    let changes = State(session.view()).page(keys::TOTALS_CHANGES, &from, MERGE_LIMIT)?;
    if let Some((last, _)) = changes.last().filter(|_| changes.len() >= MERGE_THRESHOLD) {
        for (at, found) in &changes {
            totals.add_record(at, &found.record);
            session.delete(at.clone());
        }
        session.put(keys::TOTALS, totals.into_value(keys::successor(last)));
    }
    Ok(changes.len() == MERGE_LIMIT)
}
