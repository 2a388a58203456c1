use std::collections::VecDeque;

use cairn_proto::ids::SegmentId;

/// An item that belongs to a segment, and is sorted by the segment's id.
pub(super) trait HasSegmentId {
    fn segment(&self) -> SegmentId;
}

/// A buffer over a sorted, paginated list.
#[derive(Debug)]
pub(super) struct PagedList<T> {
    buffered: VecDeque<T>,
    more: bool,
}

impl<T> Default for PagedList<T> {
    fn default() -> Self {
        Self { buffered: VecDeque::new(), more: true }
    }
}

impl<T: HasSegmentId> PagedList<T> {
    /// Returns whether the buffer is empty and more pages may follow.
    pub(super) fn needs_page(&self) -> bool {
        self.buffered.is_empty() && self.more
    }

    /// Appends the next page. Its items must sort after all previous items.
    pub(super) fn add(&mut self, page: impl IntoIterator<Item = T>, more: bool) {
        self.buffered.extend(page);
        self.more = more;
    }

    /// Returns the last buffered segment id, or `None` if the rest of the list is fully buffered.
    pub(super) fn complete_through(&self) -> Option<SegmentId> {
        self.buffered.back().filter(|_| self.more).map(T::segment)
    }

    /// Removes and returns the items up to and including segment `bound`, or all items if `bound` is `None`.
    pub(super) fn take_through(&mut self, bound: Option<SegmentId>) -> Vec<T> {
        let count = bound.map_or(self.buffered.len(), |bound| {
            self.buffered.iter().take_while(|item| item.segment() <= bound).count()
        });
        self.buffered.drain(..count).collect()
    }

    /// Returns whether the whole list has been consumed.
    pub(super) fn is_done(&self) -> bool {
        self.buffered.is_empty() && !self.more
    }
}

/// Returns the highest segment id up to which all lists are buffered, or `None` if all are fully buffered.
pub(super) fn bound(complete_through: impl IntoIterator<Item = Option<SegmentId>>) -> Option<SegmentId> {
    complete_through.into_iter().flatten().min()
}
