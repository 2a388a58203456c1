use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Minimum and maximum space reserved for an open segment. Between these limits, the reservation equals the bytes
/// written so far.
pub(crate) const MIN_RESERVED_BYTES: u64 = 64 << 10;
const MAX_RESERVED_BYTES: u64 = 64 << 20;

/// The total space reserved for further writes to a store's open segments.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservations {
    bytes: Arc<AtomicU64>,
    /// The sum of the segments' grants. Reserved space only guides the choice of a device, but a grant is binding.
    granted_bytes: Arc<AtomicU64>,
}

/// The space reserved for one open segment. Dropping the value releases the reservation.
#[derive(Debug)]
pub(crate) struct Reservation {
    all: Reservations,
    written_bytes: AtomicU64,
    granted_bytes: AtomicU64,
}

impl Reservations {
    pub(crate) fn begin(&self) -> Reservation {
        self.bytes.fetch_add(reservation_for(0), Ordering::Relaxed);
        Reservation { all: self.clone(), written_bytes: AtomicU64::new(0), granted_bytes: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the space that is granted to segments other than that of `own`.
    pub(crate) fn granted_to_others(&self, own: Option<&Reservation>) -> u64 {
        self.granted_bytes.load(Ordering::Relaxed).saturating_sub(own.map_or(0, Reservation::granted_bytes))
    }
}

impl Reservation {
    /// Returns the space that no other segment may use.
    pub(crate) fn granted_bytes(&self) -> u64 {
        self.granted_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_grant(&self, bytes: u64) {
        self.all.granted_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.all.granted_bytes.fetch_sub(self.granted_bytes.swap(bytes, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Records that `bytes` more were written to the segment. Must not be called concurrently.
    pub(crate) fn record_write(&self, bytes: u64) {
        let before = self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        // The reservation never shrinks, so the subtraction cannot underflow.
        self.all.bytes.fetch_add(reservation_for(before + bytes) - reservation_for(before), Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set_grant(0);
        self.all.bytes.fetch_sub(reservation_for(self.written_bytes.load(Ordering::Relaxed)), Ordering::Relaxed);
    }
}

/// Returns the space to reserve, assuming that a writer will send as much again as it has sent so far.
fn reservation_for(written_bytes: u64) -> u64 {
    written_bytes.clamp(MIN_RESERVED_BYTES, MAX_RESERVED_BYTES)
}

#[cfg(test)]
mod tests {
    use super::{MAX_RESERVED_BYTES, MIN_RESERVED_BYTES, Reservations};

    #[test]
    fn reservation_grows_with_bytes_written() {
        let all = Reservations::default();
        let (one, other) = (all.begin(), all.begin());
        assert_eq!(all.bytes(), 2 * MIN_RESERVED_BYTES);
        one.record_write(1 << 10);
        one.record_write(1 << 20);
        assert_eq!(all.bytes(), MIN_RESERVED_BYTES + (1 << 20) + (1 << 10));
        one.record_write(1 << 30);
        assert_eq!(all.bytes(), MIN_RESERVED_BYTES + MAX_RESERVED_BYTES);
        drop(one);
        assert_eq!(all.bytes(), MIN_RESERVED_BYTES);
        drop(other);
        assert_eq!(all.bytes(), 0);
    }
}
