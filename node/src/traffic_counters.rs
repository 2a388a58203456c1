use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::wire::Traffic;

/// Counters of the cell bytes that clients have read and written since the process started.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl TrafficCounters {
    pub(crate) fn read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn wrote(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn sum(&self) -> Traffic {
        let [read_bytes, written_bytes] =
            [&self.read_bytes, &self.written_bytes].map(|count| count.load(Ordering::Relaxed));
        Traffic { read_bytes, written_bytes }
    }
}
