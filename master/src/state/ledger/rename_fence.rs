//! Refuses the requests that would read keys or versions under either name of a [`PendingRename`]. Clients retry them.
//!
//! The fence is in the view, so it also stops a request that reaches those keys through an anchor or a parent directory.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_proto::Refusal;

use super::{Ledger, stopping};
use crate::state::failure::Failure;
use crate::state::pending_rename::PendingRename;
use crate::state::{State, keys};
use crate::store::{Cursor, ReadError, Versioned, View};

impl Ledger {
    /// Runs a client's read of keys on `view`, behind the fence.
    pub(crate) fn read_keys<T>(
        &self,
        view: Box<dyn View>,
        read: impl FnOnce(&State<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.fenced(view, |view| read(&State(view.as_ref())))
    }

    /// Like [`Self::scan`], behind the fence.
    pub(crate) async fn scan_keys<T: Send + 'static>(
        &self,
        min_applied_index: u64,
        read: impl FnOnce(&State<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let (ledger, view) = (self.clone(), self.view_at(min_applied_index).await?);
        cairn_proto::spawn_blocking(move || ledger.read_keys(view, read)).await.map_err(|_| stopping())?
    }

    /// Counts a checked key or a committed batch. Waiting clients extend their deadlines while the count changes.
    pub(crate) fn count_rename_step(&self) {
        self.rename_steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the refusal of a request that must wait for the pending rename.
    fn renaming(&self) -> Refusal {
        Refusal::renaming(self.rename_steps.load(Ordering::Relaxed))
    }

    /// Fails while a rename is pending.
    pub(crate) fn check_no_rename(&self, state: &State<'_>) -> Result<(), Failure> {
        if state.exists(keys::PENDING_RENAME)? { Err(self.renaming().into()) } else { Ok(()) }
    }

    /// Calls `run` with `view`, and replaces the result by a refusal if a read has reached the fence.
    pub(super) fn fenced<T>(
        &self,
        view: Box<dyn View>,
        run: impl FnOnce(Box<dyn View>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(pending) = PendingRename::read(&State(view.as_ref()))? else { return run(view) };
        let view = FencedView::new(view, &pending);
        let is_reached = Arc::clone(&view.is_reached);
        let result = run(Box::new(view));
        if is_reached.load(Ordering::Relaxed) { Err(self.renaming().into()) } else { result }
    }
}

/// A view that cancels each read whose result depends on one of `ranges`, even if that range has no records.
struct FencedView {
    view: Box<dyn View>,
    ranges: Vec<Range<Bytes>>,
    is_reached: Arc<AtomicBool>,
}

impl FencedView {
    fn new(view: Box<dyn View>, pending: &PendingRename) -> Self {
        let tables = [keys::KEYS, keys::HISTORY, keys::OBJECTS, keys::OBJECT_HEADS, keys::UNFINISHED];
        let prefixes = tables.map(|table| pending.names().map(|name| keys::named(table, name)));
        let ranges = prefixes.as_flattened().iter().map(|prefix| prefix.clone()..keys::end_of(prefix)).collect();
        Self { view, ranges, is_reached: Arc::default() }
    }

    fn check(&self, start: &[u8], end: &[u8]) -> Result<(), ReadError> {
        if self.ranges.iter().any(|range| start.max(&range.start[..]) < end.min(&range.end[..])) {
            self.is_reached.store(true, Ordering::Relaxed);
            return Err(ReadError::Stopping);
        }
        Ok(())
    }
}

impl View for FencedView {
    fn applied_index(&self) -> u64 {
        self.view.applied_index()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        self.check(key, &keys::successor(key))?;
        self.view.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        // The scan stops at the fence, so that retries do not cross the tombstones of the moved keys.
        let ahead = self.ranges.iter().filter(|range| start < &range.end[..]);
        let stop = ahead.map(|range| &range.start[..]).fold(end, Ord::min);
        let found = if start < stop { self.view.scan(start, stop, limit)? } else { Vec::new() };
        if found.len() < limit {
            self.check(start, end)?;
        }
        Ok(found)
    }

    fn cursor(&self, end: Bytes) -> Box<dyn Cursor + '_> {
        Box::new(FencedCursor { view: self, cursor: self.view.cursor(end.clone()), position: end.clone(), end })
    }
}

struct FencedCursor<'a> {
    view: &'a FencedView,
    cursor: Box<dyn Cursor + 'a>,
    /// The start of the range that the cursor has not passed yet.
    position: Bytes,
    end: Bytes,
}

impl FencedCursor<'_> {
    /// Checks the range that the cursor has passed on its way to `found`.
    fn pass(&mut self, found: Option<(Bytes, Versioned)>) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        let next = found.as_ref().map_or_else(|| self.end.clone(), |(at, _)| keys::successor(at));
        self.view.check(&self.position, &next)?;
        self.position = next;
        Ok(found)
    }
}

impl Cursor for FencedCursor<'_> {
    fn seek(&mut self, start: &[u8]) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        self.position = Bytes::copy_from_slice(start);
        let found = self.cursor.seek(start)?;
        self.pass(found)
    }

    fn advance(&mut self) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        let found = self.cursor.advance()?;
        self.pass(found)
    }
}
