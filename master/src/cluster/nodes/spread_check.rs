//! Finds the poorly spread segments that are committed after a survey of the repair job.
//!
//! A survey sets the topology before it opens its view, and a commit is checked after it has applied. So at least one
//! of them judges each segment by the survey's topology.

use std::sync::Arc;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::Segment;
use parking_lot::Mutex;

use crate::cluster::scheduler::Topology;

/// Maximum number of segments that wait for the repair job's next round.
const SEGMENTS_LIMIT: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct SpreadCheck {
    topology: Mutex<Arc<Topology>>,
    found: Mutex<Vec<SegmentId>>,
}

impl SpreadCheck {
    /// Returns the topology of the latest survey.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.lock())
    }

    pub(crate) fn set_topology(&self, topology: Arc<Topology>) {
        *self.topology.lock() = topology;
    }

    /// Remembers the segment if it is poorly spread. Returns false if the list is too long for that.
    pub(super) fn check(&self, segment: &Segment) -> bool {
        if self.topology().crowded_chunk(segment).is_none() {
            return true;
        }
        let mut found = self.found.lock();
        let fits = found.len() < SEGMENTS_LIMIT;
        if fits {
            found.push(segment.id);
        }
        fits
    }

    pub(crate) fn count(&self) -> usize {
        self.found.lock().len()
    }

    pub(crate) fn take(&self) -> Vec<SegmentId> {
        std::mem::take(&mut self.found.lock())
    }
}
