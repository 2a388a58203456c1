//! The servers' latest reports about their hosts. The servers repeat them, so only the faults outlast an election.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::wire::{HostFault, ReportHostRequest};
use prost::Message;
use tokio::time::Instant;

use super::server_disks::ServerDisk;
use crate::cluster::scheduler::ChunkCounts;

/// Time after which the report of a silent host is dropped. Servers report at least every 10 s.
const REPORT_LIFETIME: Duration = Duration::from_secs(35);
/// Limits of the number of reports, and of the size of each.
const MAX_REPORTS: usize = 256;
const REPORT_LIMIT_BYTES: usize = 512 << 10;
/// Maximum number of faults that are kept of one host, and that the status lists.
const MAX_FAULTS: usize = 64;

pub(super) struct HostReport {
    hosts: Vec<String>,
    disks: usize,
    faults: Vec<HostFault>,
    pub(super) has_fixed_layout: bool,
    pub(super) chosen_layout: Option<ChunkCounts>,
    received: Instant,
}

pub(super) struct HostReports {
    by_host: BTreeMap<String, HostReport>,
    /// The faults of the hosts that have reported only to an earlier master.
    inherited: Vec<HostFault>,
    elected: Instant,
}

impl HostReports {
    /// Starts without reports. The `faults` of a host count as reported `now`.
    pub(super) fn inheriting(faults: Vec<HostFault>, now: Instant) -> Self {
        Self { by_host: BTreeMap::new(), inherited: faults, elected: now }
    }

    /// Replaces the report of a host. Fails if it is incomplete, or exceeds a limit.
    pub(super) fn record(&mut self, report: &ReportHostRequest, now: Instant) -> Result<(), Refusal> {
        let is_valid = |number: u32| u16::try_from(number).is_ok_and(|number| number > 0);
        let mut disks = report.disks.iter().map(|listed| listed.disk.as_ref());
        if !report.hosts.contains(&report.host)
            || !disks.all(|disk| disk.is_some_and(|disk| is_valid(disk.number) && is_valid(disk.drive)))
            || report.encoded_len() > REPORT_LIMIT_BYTES
            || (self.by_host.len() >= MAX_REPORTS && !self.by_host.contains_key(&report.host))
        {
            return Err(Refusal::invalid(format!(
                "cannot record the report: it needs a listed host, numbered disks and at most {REPORT_LIMIT_BYTES} \
                 bytes, and at most {MAX_REPORTS} hosts may report"
            )));
        }
        let attributed = |fault: &HostFault| HostFault { host: report.host.clone(), ..fault.clone() };
        let kept = HostReport {
            hosts: report.hosts.clone(),
            disks: report.disks.len(),
            faults: report.faults.iter().take(MAX_FAULTS).map(attributed).collect(),
            has_fixed_layout: report.has_fixed_layout,
            chosen_layout: report.chosen_layout.parse().ok(),
            received: now,
        };
        self.by_host.insert(report.host.clone(), kept);
        self.inherited.retain(|fault| fault.host != report.host);
        Ok(())
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.by_host.retain(|_, report| now - report.received < REPORT_LIFETIME);
        if now - self.elected >= REPORT_LIFETIME {
            self.inherited.clear();
        }
    }

    pub(super) fn is_silent(&self, host: &str, now: Instant) -> bool {
        now - self.elected >= REPORT_LIFETIME && !self.by_host.contains_key(host)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_host.is_empty()
    }

    pub(super) fn faults(&self) -> Vec<HostFault> {
        self.by_host
            .values()
            .flat_map(|report| &report.faults)
            .chain(&self.inherited)
            .take(MAX_FAULTS)
            .cloned()
            .collect()
    }

    /// Returns true if every listed host has reported, and has as many `registered` disks as it lists.
    pub(super) fn are_all_registered(&self, registered: &[ServerDisk<'_>]) -> bool {
        let is_complete = |(host, report): (&String, &HostReport)| {
            report.hosts.iter().all(|listed| self.by_host.contains_key(listed))
                && registered.iter().filter(|disk| disk.host == host).count() == report.disks
        };
        !self.is_empty() && self.by_host.iter().all(is_complete)
    }

    /// Returns the report of the host that is the first of the `staying` ones in its own list.
    pub(super) fn of_first_host(&self, staying: &BTreeMap<&str, usize>) -> Option<&HostReport> {
        let is_first = |(host, report): &(&String, &HostReport)| {
            report.hosts.iter().find(|listed| staying.contains_key(listed.as_str())) == Some(*host)
        };
        self.by_host.iter().find(is_first).map(|(_, report)| report)
    }
}
