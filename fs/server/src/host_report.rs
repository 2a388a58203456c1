//! The server's report to the elected master: the host's disks, and its faults.

use std::time::Duration;

#[cfg(feature = "s3")]
use cairn_daemon::certificate_warning;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::{DiskInfo, HostFault, ListedDisk, ReportHostRequest};
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::daemon_config;
use crate::disk::{Disk, NODE_DIR, read_identity};
use crate::faults::Fault;
use crate::state::ServerState;

/// Time by which a hung disk may delay the report.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct NodeIdentity {
    node: String,
}

pub(crate) async fn collect(state: &ServerState, certificate: Option<HostFault>) -> ReportHostRequest {
    let disks = join_all(state.disks.iter().map(|(number, disk)| describe(state, *number, disk))).await;
    let fault = |Fault { subject, cause }| HostFault { subject, cause, ..HostFault::default() };
    let config = &state.host.config;
    ReportHostRequest {
        host: state.host.name.clone(),
        hosts: state.host.hosts().all().to_vec(),
        disks,
        faults: certificate.into_iter().chain(state.faults().into_iter().map(fault)).collect(),
        has_fixed_layout: config.layout.is_some(),
        chosen_layout: state.record.borrow().chosen_layout.map_or_default(String::from),
    }
}

async fn describe(state: &ServerState, number: u16, disk: &Disk) -> ListedDisk {
    // A new node creates its identity after its start. The node's supervisor reports an unusable disk.
    if state.drives.lacks_node(number)
        && let Ok(Ok(Some(NodeIdentity { node }))) =
            timeout(READ_TIMEOUT, disk.access("read", |path| read_identity(path, NODE_DIR))).await
        && let Ok(node) = node.parse()
    {
        state.drives.set_node(number, node);
    }
    let (node, found) = state.drives.describe(number, &state.machine).unzip();
    let missing = || DiskInfo { number: number.into(), drive: number.into(), sharers: 1, ..DiskInfo::default() };
    let mut info = DiskInfo { path: disk.to_string(), ..found.unwrap_or_else(missing) };
    let master_disks = &state.host.config.master_disks;
    info.avoids_master = !master_disks.is_empty() && !master_disks.contains(&disk.path);
    // With a limit, the operator has divided the space.
    if state.host.config.node.contains_key("limit") {
        info.sharers = 1;
    }
    ListedDisk {
        node_name: state.record.borrow().node_name(number),
        node: node.map_or_default(NodeId::to_wire),
        disk: Some(info),
    }
}

/// Keeps `fault` current for the gateway's certificate, which the gateway reloads whenever its file changes. Returns
/// if there is none.
pub(crate) async fn watch_certificate(state: &ServerState, fault: &watch::Sender<Option<HostFault>>) {
    if !state.host.config.s3 {
        return;
    }
    let gateway = daemon_config::gateway(&state.host);
    let Some(file) = gateway.get("tls_certificate").and_then(toml::Value::as_str) else { return };
    loop {
        let path = std::path::PathBuf::from(file);
        let checked = tokio::task::spawn_blocking(move || certificate_warning(&path)).await;
        fault.send_replace(checked.unwrap_or_else(|error| Some(error.to_string())).map(|cause| HostFault {
            subject: file.to_owned(),
            cause,
            is_certificate: true,
            ..HostFault::default()
        }));
        sleep(CERTIFICATE_CHECK_INTERVAL).await;
    }
}

#[cfg(not(feature = "s3"))]
fn certificate_warning(_: &std::path::Path) -> Option<String> {
    None
}
