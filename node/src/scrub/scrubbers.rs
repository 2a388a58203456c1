use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::RateLimit;
use cairn_proto::ids::SegmentId;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Scrubber;
use crate::store::Store;

/// Maximum number of damaged chunks in one heartbeat response.
const PAGE_CHUNKS: usize = 1_024;

/// The scrubbers of a node, one per online device. They share the scrub period and the background rate limiter.
pub(crate) struct Scrubbers {
    devices: Mutex<BTreeMap<String, Arc<Scrubber>>>,
    period: Duration,
    spreads_passes: bool,
    background: Arc<RateLimit>,
}

impl Scrubbers {
    pub(crate) fn new(period: Duration, spreads_passes: bool, background: Arc<RateLimit>) -> Self {
        Self { devices: Mutex::default(), period, spreads_passes, background }
    }

    /// Adds a scrubber for a device, and returns the task that runs it until `stop` is cancelled.
    pub(crate) fn add(
        &self,
        device: &str,
        store: Arc<Store>,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let scrub = Scrubber::new(store, self.period, Arc::clone(&self.background), stop);
        let scrub = Arc::new(Scrubber { spreads_passes: self.spreads_passes, ..scrub });
        self.devices.lock().insert(device.to_owned(), Arc::clone(&scrub));
        scrub.run()
    }

    /// Removes the scrubber of an offline device. Its findings return with the device.
    pub(crate) fn remove(&self, device: &str) {
        self.devices.lock().remove(device);
    }

    /// Returns the rate limiter shared by all background work on the node.
    pub(crate) fn background(&self) -> &Arc<RateLimit> {
        &self.background
    }

    /// Requests an immediate pass on every device and splits `bytes_per_second` evenly among the devices. With 0, only
    /// the node's background bandwidth limits the passes.
    pub(crate) fn request_pass(&self, bytes_per_second: u64) {
        let part = bytes_per_second.div_ceil(self.devices.lock().len().max(1) as u64);
        self.devices.lock().values().for_each(|scrub| scrub.request_pass(part));
    }

    /// Records a damaged chunk with the scrubber of the device that stores it.
    pub(crate) fn record_damage(&self, device: &str, segment: SegmentId, chunk_index: u8, why: &str) {
        if let Some(scrub) = self.devices.lock().get(device) {
            scrub.record_damage(segment, chunk_index, why);
        }
    }

    /// Records that the segment's chunk was repaired.
    pub(crate) fn repaired(&self, segment: SegmentId) {
        self.devices.lock().values().for_each(|scrub| scrub.repaired(segment));
    }

    /// Returns the page of damaged chunks that follows the segment `after`, and whether there are more.
    pub(crate) fn damaged(&self, after: Option<SegmentId>) -> (Vec<wire::DamagedChunk>, bool) {
        let chunks: BTreeMap<SegmentId, u8> =
            self.devices.lock().values().flat_map(|scrub| scrub.damaged(after, PAGE_CHUNKS + 1)).collect();
        let page = chunks.iter().take(PAGE_CHUNKS).map(|(segment, chunk_index)| wire::DamagedChunk {
            segment: segment.to_wire(),
            chunk_index: u32::from(*chunk_index),
        });
        (page.collect(), chunks.len() > PAGE_CHUNKS)
    }

    /// Returns the combined scrub status of all devices.
    pub(crate) fn status(&self) -> wire::ScrubStatus {
        combine(self.devices.lock().iter().map(|(device, scrub)| (device.clone(), scrub.status())).collect())
    }
}

/// Combines the scrub status of all devices. The node's number of full passes is the minimum over its devices.
fn combine(devices: Vec<(String, wire::ScrubStatus)>) -> wire::ScrubStatus {
    let several = devices.len() > 1;
    let mut combine = wire::ScrubStatus { full_passes: u64::MAX, since_full_pass_s: Some(0), ..Default::default() };
    let (mut damaged_records, mut failures) = (Vec::new(), Vec::new());
    for (device, status) in devices {
        combine.running |= status.running;
        combine.ordered |= status.ordered;
        combine.verified_chunks += status.verified_chunks;
        combine.verified_bytes += status.verified_bytes;
        combine.rate_bytes_per_s += status.rate_bytes_per_s;
        combine.full_passes = combine.full_passes.min(status.full_passes);
        combine.since_full_pass_s =
            combine.since_full_pass_s.zip(status.since_full_pass_s).map(|(one, other)| one.max(other));
        combine.found_chunks += status.found_chunks;
        combine.repaired_chunks += status.repaired_chunks;
        combine.unrepaired_chunks += status.unrepaired_chunks;
        for (messages, message) in [(&mut damaged_records, status.damaged_records), (&mut failures, status.failure)] {
            if !message.is_empty() {
                messages.push(if several { format!("device {device}: {message}") } else { message });
            }
        }
    }
    combine.damaged_records = damaged_records.join("; ");
    combine.failure = failures.join("; ");
    combine
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::ScrubStatus;

    use super::combine;

    #[test]
    fn node_status_combines_device_statuses() {
        let one = ScrubStatus {
            running: true,
            verified_bytes: 5,
            full_passes: 3,
            since_full_pass_s: Some(7),
            unrepaired_chunks: 1,
            ..ScrubStatus::default()
        };
        let other =
            ScrubStatus { verified_bytes: 2, full_passes: 1, since_full_pass_s: Some(90), ..ScrubStatus::default() };
        let both = combine(vec![("a".to_owned(), one.clone()), ("b".to_owned(), other.clone())]);
        assert!(both.running && !both.ordered);
        assert_eq!((both.verified_bytes, both.unrepaired_chunks), (7, 1));
        assert_eq!((both.full_passes, both.since_full_pass_s), (1, Some(90)));
        let never = ScrubStatus { full_passes: 0, since_full_pass_s: None, ..other };
        let status = combine(vec![("a".to_owned(), one.clone()), ("b".to_owned(), never)]);
        assert_eq!((status.full_passes, status.since_full_pass_s), (0, None));
        assert_eq!(combine(vec![("a".to_owned(), one.clone())]), one);
    }

    #[test]
    fn damaged_records_message_names_the_device() {
        let damaged = ScrubStatus { damaged_records: "empty it".to_owned(), ..ScrubStatus::default() };
        assert_eq!(combine(vec![("a".to_owned(), damaged.clone())]).damaged_records, "empty it");
        let both = combine(vec![("a".to_owned(), ScrubStatus::default()), ("b".to_owned(), damaged)]);
        assert_eq!(both.damaged_records, "device b: empty it");
    }
}
