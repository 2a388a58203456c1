//! The server's description of the cluster: usable space, tolerated failures and addresses.

use std::collections::BTreeMap;

use super::daemon_config;
use super::host::{Host, Port};
use super::host_list::LOOPBACK_HOST;
use super::layout::ChunkCounts;
use crate::output::{plural, size};

/// The properties of a cluster that determine which failures it survives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClusterShape {
    pub(super) layout: ChunkCounts,
    /// The number of registered disks of each host.
    pub(super) disks: BTreeMap<String, usize>,
    pub(super) masters: usize,
}

impl ClusterShape {
    pub(super) fn disks_per_host(&self) -> Vec<usize> {
        self.disks.values().copied().collect()
    }

    pub(super) fn summary(&self, host: &Host, usable_bytes: u64) -> String {
        let counts = [(self.disks.len(), "host"), (self.disks.values().sum(), "disk"), (self.masters, "master")];
        let masters = host.master_addresses().join(",");
        let page_host = if host.config.private_http { LOOPBACK_HOST } else { &host.name };
        let mut lines = vec![
            format!(" Cluster    {}", counts.map(|(count, noun)| plural(count as u64, noun)).join(", ")),
            format!(" Layout     {}, {} usable", self.layout, size(usable_bytes)),
            format!(" May fail   {}", self.tolerance().join("\n            ")),
        ];
        if host.initial_master_id().is_some() {
            lines.push(format!(" Status     http://{}", host.address(page_host, Port::MasterHttp)));
        }
        if host.config.s3 {
            let gateway = daemon_config::gateway(host);
            let scheme = if gateway.contains_key("tls_certificate") { "https" } else { "http" };
            lines.extend(gateway["listen"].as_str().map(|listen| format!(" S3         {scheme}://{listen}")));
        }
        let key = if host.config.security.is_some() { " --access-key administrator.pem" } else { "" };
        lines.push(format!(" Mount      cairn mount DIR --masters {masters}{key}"));
        lines.join("\n")
    }

    /// Describes the failures that a new file survives, and their exceptions.
    fn tolerance(&self) -> Vec<String> {
        let (layout, per_host) = (self.layout, self.disks_per_host());
        let spare = per_host.iter().sum::<usize>().saturating_sub(layout.data);
        if layout.code.min(spare) == 0 {
            return vec!["nothing: the loss of a disk loses data".to_owned()];
        }
        let disks = plural(layout.code.min(spare) as u64, "disk");
        let survives_host = layout.is_readable_without_a_host(&per_host);
        let mut lines = vec![match (survives_host, self.masters) {
            (true, 3..) => format!("any one host, or {disks}"),
            (true, _) => format!("one host without a master, or {disks}"),
            (false, _) => format!("{disks}, but no host"),
        }];
        if spare <= layout.code || (survives_host && !layout.is_writable_without_a_host(&per_host)) {
            lines.push(format!("writes need {} working disks", layout.data + 1));
        }
        lines.push(match self.masters {
            3.. => "the metadata needs a majority of the masters, which are on each host's first disk".to_owned(),
            _ => "if the master's disk (the first) is lost, the metadata must be restored from a backup".to_owned(),
        });
        lines
    }
}

#[test]
fn tolerance_promises_no_more_than_the_cluster_has() {
    let text = |per_host: &[usize], masters| {
        let disks = per_host.iter().enumerate().map(|(host, disks)| (host.to_string(), *disks)).collect();
        ClusterShape { layout: ChunkCounts::fitting(per_host), disks, masters }.tolerance().join("; ")
    };
    assert!(text(&[1], 1).starts_with("nothing"));
    assert!(text(&[4], 1).starts_with("2 disks, but no host; writes need 3 working disks; if the master's disk"));
    assert!(text(&[4, 1], 1).starts_with("one host without a master, or 2 disks; writes need 2"));
    assert!(text(&[4, 4, 4], 3).starts_with("any one host, or 2 disks; the metadata needs"));
}
