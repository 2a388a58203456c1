//! The advisory locks that one session holds on one file.

use crate::Refusal;
use crate::wire::RangeLock;

/// The first and the last byte of a range.
type Span = (u64, u64);

/// The union of some locks. Where a shared and an exclusive lock overlap, the exclusive one applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockSet {
    /// For each family, the bytes with any lock and the bytes with an exclusive one. The spans of a layer are sorted,
    /// and neither overlap nor touch.
    layers: [Vec<Span>; 4],
}

impl RangeLock {
    /// Returns the lock, or fails if it is missing or ends before it starts.
    pub fn checked(lock: Option<Self>) -> Result<Self, Refusal> {
        let lock = lock.ok_or_else(|| super::missing("lock"))?;
        if lock.first > lock.last {
            let why = format!("invalid lock: byte {} is after byte {}", lock.first, lock.last);
            return Err(Refusal::InvalidRequest { why });
        }
        Ok(lock)
    }

    fn layer(self) -> usize {
        2 * usize::from(self.flock) + usize::from(self.exclusive)
    }
}

impl LockSet {
    /// Returns true if no byte is locked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.layers.iter().all(Vec::is_empty)
    }

    /// Returns locks whose union is this set. A shared lock may contain exclusive ones.
    pub fn locks(&self) -> impl Iterator<Item = RangeLock> {
        let kinds = [(false, true), (false, false), (true, true), (true, false)];
        let all = kinds.into_iter().flat_map(|(flock, exclusive)| {
            let kind = RangeLock { flock, exclusive, first: 0, last: 0 };
            self.layers[kind.layer()].iter().map(move |&(first, last)| RangeLock { first, last, ..kind })
        });
        all.filter(|lock| lock.exclusive || !self.covers(RangeLock { exclusive: true, ..*lock }))
    }

    /// Returns true if adding `lock` would not change the set.
    #[must_use]
    pub fn covers(&self, lock: RangeLock) -> bool {
        self.first_overlap(lock).is_some_and(|held| held.first <= lock.first && lock.last <= held.last)
    }

    /// Returns a lock of this set that prevents another holder from acquiring `lock`.
    #[must_use]
    pub fn conflict(&self, lock: RangeLock) -> Option<RangeLock> {
        let shared = || self.first_overlap(RangeLock { exclusive: false, ..lock }).filter(|_| lock.exclusive);
        self.first_overlap(RangeLock { exclusive: true, ..lock }).or_else(shared)
    }

    /// Returns this set with `lock` added.
    #[must_use]
    pub fn with(&self, lock: RangeLock) -> Self {
        self.locks().chain([lock]).collect()
    }

    /// Returns the bytes that both sets lock, each in the weaker of its two modes.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self { layers: std::array::from_fn(|layer| intersect(&self.layers[layer], &other.layers[layer])) }
    }

    fn first_overlap(&self, lock: RangeLock) -> Option<RangeLock> {
        let spans = &self.layers[lock.layer()];
        let &(first, last) = spans.get(spans.partition_point(|span| span.1 < lock.first))?;
        (first <= lock.last).then_some(RangeLock { first, last, ..lock })
    }
}

impl FromIterator<RangeLock> for LockSet {
    fn from_iter<I: IntoIterator<Item = RangeLock>>(locks: I) -> Self {
        let mut layers: [Vec<Span>; 4] = Default::default();
        for lock in locks {
            layers[RangeLock { exclusive: false, ..lock }.layer()].push((lock.first, lock.last));
            if lock.exclusive {
                layers[lock.layer()].push((lock.first, lock.last));
            }
        }
        for spans in &mut layers {
            spans.sort_unstable();
            spans.dedup_by(|next, kept| {
                let touches = next.0 <= kept.1.saturating_add(1);
                if touches {
                    kept.1 = kept.1.max(next.1);
                }
                touches
            });
        }
        Self { layers }
    }
}

fn intersect(mut left: &[Span], mut right: &[Span]) -> Vec<Span> {
    let mut common = Vec::new();
    while let (Some(one), Some(other)) = (left.first(), right.first()) {
        let (first, last) = (one.0.max(other.0), one.1.min(other.1));
        if first <= last {
            common.push((first, last));
        }
        if one.1 < other.1 {
            left = &left[1..];
        } else {
            right = &right[1..];
        }
    }
    common
}

#[cfg(test)]
mod tests {
    use super::{LockSet, RangeLock};

    const fn shared(first: u64, last: u64) -> RangeLock {
        RangeLock { flock: false, exclusive: false, first, last }
    }

    const fn exclusive(first: u64, last: u64) -> RangeLock {
        RangeLock { exclusive: true, ..shared(first, last) }
    }

    #[test]
    fn touching_ranges_merge_up_to_the_last_byte() {
        let set: LockSet = [exclusive(5, u64::MAX), exclusive(0, 4), shared(9, u64::MAX)].into_iter().collect();
        assert_eq!(set.locks().collect::<Vec<_>>(), [exclusive(0, u64::MAX)]);
    }

    #[test]
    fn intersection_downgrades_and_splits() {
        let held = LockSet::default().with(exclusive(0, 9));
        let kept = held.intersection(&[shared(0, 3), exclusive(8, 20)].into_iter().collect());
        assert_eq!(kept.locks().collect::<Vec<_>>(), [exclusive(8, 9), shared(0, 3)]);
        assert_eq!((kept.conflict(shared(0, 7)), kept.conflict(exclusive(3, 7))), (None, Some(shared(0, 3))));
    }

    #[test]
    fn reversed_range_is_refused() {
        assert!(RangeLock::checked(Some(shared(2, 1))).is_err() && RangeLock::checked(None).is_err());
    }
}
