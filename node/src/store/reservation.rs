use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Minimum and maximum space reserved for an open segment. Between these limits, the reservation equals the bytes
/// written so far.
const FIRST_BYTES: u64 = 64 << 10;
const MOST_BYTES: u64 = 64 << 20;

/// The total space reserved for further writes to a store's open segments.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservations {
    bytes: Arc<AtomicU64>,
}

/// The space reserved for one open segment. Dropping the value releases the reservation.
#[derive(Debug)]
pub(crate) struct Reservation {
    all: Reservations,
    taken_bytes: AtomicU64,
}

impl Reservations {
    pub(crate) fn begin(&self) -> Reservation {
        self.bytes.fetch_add(ahead_of(0), Ordering::Relaxed);
        Reservation { all: self.clone(), taken_bytes: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Reservation {
    /// Records that `bytes` more were written to the segment. Must not be called concurrently.
    pub(crate) fn took(&self, bytes: u64) {
        let before = self.taken_bytes.fetch_add(bytes, Ordering::Relaxed);
        // The reservation never shrinks, so the subtraction cannot underflow.
        self.all.bytes.fetch_add(ahead_of(before + bytes) - ahead_of(before), Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.bytes.fetch_sub(ahead_of(self.taken_bytes.load(Ordering::Relaxed)), Ordering::Relaxed);
    }
}

/// Returns the space to reserve, assuming that a writer will send as much again as it has sent so far.
fn ahead_of(taken_bytes: u64) -> u64 {
    taken_bytes.clamp(FIRST_BYTES, MOST_BYTES)
}

#[cfg(test)]
mod tests {
    use super::{FIRST_BYTES, MOST_BYTES, Reservations};

    #[test]
    fn each_open_segment_is_expected_to_take_as_much_again() {
        let all = Reservations::default();
        let (one, other) = (all.begin(), all.begin());
        assert_eq!(all.bytes(), 2 * FIRST_BYTES);
        one.took(1 << 10);
        one.took(1 << 20);
        assert_eq!(all.bytes(), FIRST_BYTES + (1 << 20) + (1 << 10));
        one.took(1 << 30);
        assert_eq!(all.bytes(), FIRST_BYTES + MOST_BYTES);
        drop(one);
        assert_eq!(all.bytes(), FIRST_BYTES);
        drop(other);
        assert_eq!(all.bytes(), 0);
    }
}
