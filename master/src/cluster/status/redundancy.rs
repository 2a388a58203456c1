//! Counts the blobs by redundancy. Only the blobs of *affected* segments are read; all others have their full layout.
//!
//! The indexes lead to a blob once for each of its affected segments and pages. It is counted on the path through the
//! lowest ids, so no list of visited blobs is needed.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{ChunkPlace, Extent, Segment};

use super::domains::Domains;
use crate::state::failure::StateError;
use crate::state::history::{Snapshots, Version};
use crate::state::totals::{Counter, Index, SegmentSet, Totals, each_listed_segment, unless_damaged};
use crate::state::trim::can_be_trimmed;
use crate::state::{State, keys};

/// Maximum number of lost blobs that are listed by key.
const LOST_KEYS_LIMIT: usize = 100;
/// Maximum number of segments, and of pages, whose health a count remembers.
const CACHE_LIMIT: usize = 16_384;

/// The chunks that are recorded, and those that can be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Availability {
    pub totals: Totals,
    pub domains: Domains,
    /// The prefixes of the index entries of the exposed segments.
    pub exposed: Vec<Bytes>,
    /// The responsive nodes whose chunk of a segment is absent or damaged.
    pub absent: BTreeMap<SegmentId, Vec<ChunkPlace>>,
}

impl Availability {
    /// Returns the sets of the segments that lack a chunk, apart from the absent chunks.
    pub(super) fn damaged_sets(&self) -> Vec<SegmentSet> {
        let away = self.totals.places().filter(|place| !self.domains.has(place)).map(SegmentSet::At);
        away.chain((self.totals.get(Counter::Holes) > 0).then_some(SegmentSet::WithHoles)).collect()
    }

    /// Returns the sets of the segments that cannot lose a domain even if they have all chunks.
    pub(super) fn crowded_sets(&self) -> Vec<SegmentSet> {
        let mut levels = self.domains.divided_levels();
        let Some((widest, _)) = levels.next() else { return Vec::new() };
        let Some(spreads) = self.totals.spreads() else { return vec![SegmentSet::All] };
        spreads.into_iter().filter(|spread| spread.tolerance(widest) == 0).map(SegmentSet::Spread).collect()
    }
}

/// The numbers of blobs by their redundancy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Redundancy {
    /// Number of live and noncurrent blobs, by the number of chunks that their weakest segment can still lose.
    pub by_spare_chunks: BTreeMap<u32, u64>,
    /// Number of such blobs that are currently unreadable, and of the noncurrent ones among them.
    pub lost_blobs: u64,
    pub lost_noncurrent_blobs: u64,
    /// The keys of the first lost blobs.
    pub lost_keys: Vec<String>,
    /// Number of former versions that are currently unreadable.
    pub lost_versions: u64,
    /// Number of their blobs that a snapshot holds, apart from the `lost_blobs`.
    pub lost_snapshot_blobs: u64,
    /// For each divided level, the readable blobs that the loss of one domain would make unreadable.
    pub(super) endangered: Vec<u64>,
}

impl Redundancy {
    /// Counts the blobs. Unless it `includes_crowded` segments, only blobs that lack a chunk count as endangered. An
    /// empty blob has the redundancy of the cluster's layout, and an inline one at least that.
    pub(super) fn count(state: State<'_>, chunks: &Availability, includes_crowded: bool) -> Result<Self, StateError> {
        let code = u32::try_from(state.cluster_settings()?.layout.code()).expect("a layout has at most 255 chunks");
        let mut found = Self { endangered: vec![0; chunks.domains.divided_levels().count()], ..Self::default() };
        let spreads = chunks.totals.spreads();
        // The totals do not tell inline blobs from others, except by a layout that no segment on the nodes has.
        let is_on_nodes = |own: u32| spreads.as_ref().is_none_or(|all| all.iter().any(|it| u32::from(it.code) == own));
        for (own_code, blobs) in chunks.totals.blobs_by_code() {
            let own_code = own_code.filter(|own| *own >= code || is_on_nodes(*own));
            *found.by_spare_chunks.entry(own_code.unwrap_or(code)).or_default() += blobs;
        }
        let crowded = if includes_crowded { chunks.crowded_sets() } else { Vec::new() };
        let mut lists: Vec<_> = chunks.damaged_sets().iter().chain(&crowded).map(SegmentSet::prefix).collect();
        lists.push(Bytes::from_static(keys::FOUND_TRIMS));
        let mut count = Count {
            state,
            chunks,
            includes_crowded,
            assumed_lost: None,
            snapshots: unless_damaged(Snapshots::read(&state))?,
            segments: HashMap::new(),
            pages: HashMap::new(),
            found,
        };
        each_listed_segment(state, lists, chunks.absent.keys().copied(), |id| count.visit_segment(id))?;
        count.found.by_spare_chunks.retain(|_, blobs| *blobs > 0);
        Ok(count.found)
    }

    /// Counts the blobs and versions that would be lost without the exposed segments.
    pub(super) fn count_exposed(state: State<'_>, chunks: &Availability) -> Result<Self, StateError> {
        let (assumed_lost, (segments, pages, found)) = (Some(chunks.exposed.as_slice()), Default::default());
        let mut count =
            Count { state, chunks, includes_crowded: false, assumed_lost, snapshots: None, segments, pages, found };
        each_listed_segment(state, chunks.exposed.clone(), [], |id| count.visit_segment(id))?;
        Ok(count.found)
    }
}

/// Returns whether the segment has an index entry under one of the prefixes in `lists`.
pub(super) fn is_listed(state: State<'_>, lists: &[Bytes], id: SegmentId) -> Result<bool, StateError> {
    lists.iter().try_fold(false, |found, list| Ok(found || state.exists(&[&list[..], id.as_bytes()].concat())?))
}

/// The way from an affected segment to a blob.
type Path = (SegmentId, Option<PageId>);

/// The redundancy of a segment, a page or a blob.
#[derive(Clone, Copy, Default)]
struct Health {
    is_lost: bool,
    code: u32,
    /// The highest number of chunks that a segment lacks.
    missing: u32,
    /// The number of divided levels at which no domain may be lost. Domains are nested, so these are the widest.
    endangered_levels: usize,
    first_path: Option<Path>,
}

impl Health {
    fn lost() -> Self {
        Self { is_lost: true, ..Self::default() }
    }

    fn and(self, other: Self) -> Self {
        Self {
            is_lost: self.is_lost || other.is_lost,
            code: self.code.max(other.code),
            missing: self.missing.max(other.missing),
            endangered_levels: self.endangered_levels.max(other.endangered_levels),
            first_path: self.first_path.into_iter().chain(other.first_path).min(),
        }
    }
}

struct Count<'a> {
    state: State<'a>,
    chunks: &'a Availability,
    includes_crowded: bool,
    /// If set, the segments in these lists count as lost, and all others as complete.
    assumed_lost: Option<&'a [Bytes]>,
    /// The snapshots whose lost blobs are counted.
    snapshots: Option<Snapshots>,
    segments: HashMap<SegmentId, Health>,
    pages: HashMap<PageId, Health>,
    found: Redundancy,
}

impl Count<'_> {
    fn visit_segment(&mut self, id: SegmentId) -> Result<(), StateError> {
        self.visit_blobs(Index::BlobsOfSegment.prefix(id.as_bytes()), (id, None))?;
        // A lookup of an absent record ends in the Bloom filters, whereas a scan seeks in every level.
        if !self.state.exists(&keys::page_uses(id))? {
            return Ok(());
        }
        for page in self.state.ids_under(Index::PagesOfSegment.prefix(id.as_bytes())) {
            let page = PageId::from_bytes(page?);
            if self.page_health(page)?.first_path == Some((id, Some(page))) {
                self.visit_blobs(Index::BlobsOfPage.prefix(page.as_bytes()), (id, Some(page)))?;
            }
        }
        Ok(())
    }

    fn visit_blobs(&mut self, list: Bytes, path: Path) -> Result<(), StateError> {
        for id in self.state.ids_under(list) {
            let blob = unless_damaged(self.state.blob(BlobId::from_bytes(id?)))?.flatten();
            let Some(record) = blob.filter(|found| found.record.is_retained()).map(|found| found.record) else {
                continue;
            };
            let mut health = self.extents_health(&record.blob.extents)?;
            for page in &record.pages {
                health = health.and(self.page_health(*page)?);
            }
            if health.first_path != Some(path) {
                continue;
            }
            let found = &mut self.found;
            found.lost_versions += if health.is_lost { record.versions } else { 0 };
            if record.is_expendable() {
                if let Some(snapshots) = self.snapshots.as_ref().filter(|all| health.is_lost && all.count_named() > 0) {
                    let versions = unless_damaged(Version::of_deleted_blob(&self.state, &record))?.unwrap_or_default();
                    found.lost_snapshot_blobs += u64::from(versions.iter().any(|version| snapshots.hold(version)));
                }
                continue;
            }
            found.by_spare_chunks.entry(health.code).and_modify(|blobs| *blobs = blobs.saturating_sub(1));
            if health.is_lost {
                found.lost_blobs += 1;
                found.lost_noncurrent_blobs += u64::from(record.is_noncurrent());
                if found.lost_keys.len() < LOST_KEYS_LIMIT {
                    found.lost_keys.push(self.state.reported_key_of_blob(&record)?.to_string());
                }
            } else {
                *found.by_spare_chunks.entry(health.code - health.missing).or_default() += 1;
                found.endangered.iter_mut().take(health.endangered_levels).for_each(|blobs| *blobs += 1);
            }
        }
        Ok(())
    }

    fn page_health(&mut self, id: PageId) -> Result<Health, StateError> {
        if let Some(known) = self.pages.get(&id) {
            return Ok(*known);
        }
        let Some(page) = unless_damaged(self.state.extent_page(id))? else { return Ok(Health::lost()) };
        let mut health = self.extents_health(page.extents())?;
        health.first_path = health.first_path.map(|(segment, _)| (segment, Some(id)));
        if self.pages.len() == CACHE_LIMIT {
            self.pages.clear();
        }
        Ok(*self.pages.entry(id).or_insert(health))
    }

    fn extents_health(&mut self, extents: &[Extent]) -> Result<Health, StateError> {
        Extent::segments_of(extents).into_iter().try_fold(Health::default(), |health, id| {
            Ok(health.and(unless_damaged(self.segment_health(id, extents))?.unwrap_or_else(Health::lost)))
        })
    }

    fn segment_health(&mut self, id: SegmentId, extents: &[Extent]) -> Result<Health, StateError> {
        if let Some(lists) = self.assumed_lost {
            let is_lost = is_listed(self.state, lists, id)?;
            return Ok(Health { is_lost, first_path: is_lost.then_some((id, None)), ..Health::default() });
        }
        if let Some(known) = self.segments.get(&id) {
            return Ok(*known);
        }
        let Some(segment) = self.state.segment(id)?.map(|found| found.record) else { return Ok(Health::lost()) };
        let health = self.health_of_chunks(&segment);
        if can_be_trimmed(&segment) && self.state.exists(&keys::found_trim(id))? {
            let is_lost = health.is_lost || self.state.lacks_rows(&segment, extents)?;
            return Ok(Health { is_lost, first_path: Some((id, None)), ..health });
        }
        if self.segments.len() == CACHE_LIMIT {
            self.segments.clear();
        }
        Ok(*self.segments.entry(id).or_insert(health))
    }

    /// An empty chunk never counts as missing.
    fn health_of_chunks(&self, segment: &Segment) -> Health {
        let (domains, absent, code) = (&self.chunks.domains, self.chunks.absent.get(&segment.id), segment.layout.code);
        let is_missing = |place| !domains.has(&place) || absent.is_some_and(|absent| absent.contains(&place));
        let stored = segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        let missing: u32 = stored.map(|chunk| u32::from(chunk.place.is_none_or(is_missing))).sum();
        let (most, spare) = (domains.max_chunks_per_domain(segment), code.saturating_sub(missing) as usize);
        let endangered_levels = domains.divided_levels().filter(|(level, _)| most[*level] > spare).count();
        let is_affected = missing > 0 || (self.includes_crowded && endangered_levels > 0);
        let first_path = is_affected.then_some((segment.id, None));
        Health { is_lost: missing > code, code, missing, endangered_levels, first_path }
    }
}
