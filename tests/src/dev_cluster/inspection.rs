//! Consistency checks between a cluster's metadata and the chunks on its nodes.

use std::time::Duration;

use super::DevCluster;
use crate::status::{FsckReport, ListedNode};
use crate::wait;

impl DevCluster {
    /// Runs `cairn fsck` and returns its report. Accepts exit code 0 (consistent) or 5 (problems found).
    #[must_use]
    #[track_caller]
    pub fn fsck(&self, arguments: &[&str]) -> FsckReport {
        let response = self.run(&[&["fsck", "--json"], arguments].concat());
        let report: FsckReport =
            if response.code() == Some(0) { response.json() } else { response.expect_code(5).json() };
        assert_eq!(report.ok, report.problems.is_empty(), "{report:?}");
        report
    }

    /// Returns the total number of chunks that the nodes last reported.
    #[must_use]
    #[track_caller]
    pub fn stored_chunks(&self) -> u64 {
        let nodes: Vec<ListedNode> = self.run(&["node", "list", "--json"]).expect_success().json();
        nodes.iter().map(|node| node.stored_chunks).sum()
    }

    /// Waits until `cairn fsck` finds no problems and no deletions or repairs are pending.
    #[track_caller]
    pub fn wait_clean(&self, deadline: Duration) {
        let mut last = None;
        let clean = wait::within(deadline, || {
            let report = self.fsck(&[]);
            let waiting = report.deleted_blobs + report.garbage_chunks + report.pending_repairs;
            let clean = report.ok && waiting == 0;
            last = Some(report);
            clean.then_some(())
        });
        assert!(clean.is_some(), "not clean after {deadline:?}: {last:?}");
    }
}
