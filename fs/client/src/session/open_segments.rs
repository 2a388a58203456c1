use std::collections::{BTreeMap, HashMap, HashSet};

use cairn_proto::ids::{BlobId, PageId, SegmentId};
use parking_lot::Mutex;

/// Segments that this client may still read, and the highest log index it has seen. Heartbeats report both, so that no
/// segment is collected while it is being read.
#[derive(Debug, Default)]
pub(crate) struct OpenSegments {
    state: Mutex<SegmentUses>,
}

#[derive(Debug, Default)]
struct SegmentUses {
    applied_index: u64,
    /// The number of handles of each open blob, and the ids of its segments.
    uses: HashMap<BlobId, (usize, Vec<SegmentId>)>,
    /// The extent pages of the open blobs that this client has committed.
    committed_pages: HashMap<BlobId, HashSet<PageId>>,
    /// Number of lookups in flight, by the lowest log index that their responses can have.
    lookups_in_flight: BTreeMap<u64, usize>,
    /// The position of the watch, while a lease can open the blobs that the key cache had there.
    watch_position: Option<u64>,
}

/// Guard that marks a lookup as in flight.
#[derive(Debug)]
pub(crate) struct LookupGuard<'a> {
    open: &'a OpenSegments,
    min_applied_index: u64,
}

impl OpenSegments {
    /// Records the log index of a master's response.
    pub(crate) fn observe_index(&self, applied_index: u64) {
        let mut state = self.state.lock();
        state.applied_index = state.applied_index.max(applied_index);
    }

    /// Returns the highest log index seen. Later responses must not be older.
    pub(crate) fn applied_index(&self) -> u64 {
        self.state.lock().applied_index
    }

    /// Limits the index of reports to `position`. The key cache may not show a later deletion by this client yet.
    pub(crate) fn set_watch_position(&self, position: Option<u64>) {
        self.state.lock().watch_position = position;
    }

    /// Registers a lookup. Hold the guard from before the request is sent until its segments are passed to
    /// [`OpenSegments::add`].
    pub(crate) fn start_lookup(&self) -> LookupGuard<'_> {
        let mut state = self.state.lock();
        let min_applied_index = state.applied_index;
        *state.lookups_in_flight.entry(min_applied_index).or_default() += 1;
        LookupGuard { open: self, min_applied_index }
    }

    pub(crate) fn add(&self, blob: BlobId, segments: Vec<SegmentId>) {
        if !segments.is_empty() {
            self.state.lock().uses.entry(blob).or_insert((0, segments)).0 += 1;
        }
    }

    pub(crate) fn remove(&self, blob: BlobId) {
        let mut state = self.state.lock();
        if let Some((uses, _)) = state.uses.get_mut(&blob) {
            *uses -= 1;
            if *uses == 0 {
                state.uses.remove(&blob);
                state.committed_pages.remove(&blob);
            }
        }
    }

    /// Remembers the extent pages of `blob` for as long as it is open.
    pub(crate) fn set_committed_pages(&self, blob: BlobId, pages: HashSet<PageId>) {
        let mut state = self.state.lock();
        if state.uses.contains_key(&blob) {
            state.committed_pages.insert(blob, pages);
        }
    }

    pub(crate) fn committed_pages(&self, blob: BlobId) -> Option<HashSet<PageId>> {
        self.state.lock().committed_pages.get(&blob).cloned()
    }

    /// Returns the open segments, the log index up to which the report is complete, and the open blobs. A lookup in
    /// flight may return segments that were deleted after it started, so the index stops at the oldest such lookup.
    pub(crate) fn report(&self) -> (HashSet<SegmentId>, u64, Vec<BlobId>) {
        let state = self.state.lock();
        let as_of = state.lookups_in_flight.keys().next().copied().unwrap_or(state.applied_index);
        let as_of = state.watch_position.map_or(as_of, |position| position.min(as_of));
        let segments = state.uses.values().flat_map(|(_, segments)| segments).copied().collect();
        (segments, as_of, state.uses.keys().copied().collect())
    }

    /// Returns whether no segment is open and no lookup is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.uses.is_empty() && state.lookups_in_flight.is_empty()
    }
}

impl Drop for LookupGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.open.state.lock();
        if let Some(count) = state.lookups_in_flight.get_mut(&self.min_applied_index) {
            *count -= 1;
            if *count == 0 {
                state.lookups_in_flight.remove(&self.min_applied_index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{BlobId, SegmentId};

    use super::OpenSegments;

    #[test]
    fn segment_is_open_until_its_last_user_closes_it() {
        let open = OpenSegments::default();
        let (blob, segment) = (BlobId::generate(), SegmentId::generate());
        open.add(blob, vec![segment]);
        open.add(blob, vec![segment]);
        open.remove(blob);
        assert_eq!(open.report(), ([segment].into(), 0, vec![blob]));
        open.remove(blob);
        assert!(open.is_empty());
    }

    #[test]
    fn lookup_in_flight_needs_a_session() {
        let open = OpenSegments::default();
        let look_up = open.start_lookup();
        assert!(!open.is_empty());
        drop(look_up);
        assert!(open.is_empty());
    }

    #[test]
    fn report_index_stops_at_pending_look_ups() {
        let open = OpenSegments::default();
        open.observe_index(5);
        let look_up = open.start_lookup();
        open.observe_index(9);
        let later = open.start_lookup();
        assert_eq!(open.report().1, 5);
        drop(look_up);
        assert_eq!(open.report().1, 9);
        drop(later);
        open.observe_index(8);
        assert_eq!(open.report().1, 9);
        open.set_watch_position(Some(7));
        assert_eq!(open.report().1, 7);
    }
}
