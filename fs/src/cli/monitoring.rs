//! HTTP endpoints of the daemons: `/livez`, `/readyz`, `/metrics`, `/log`, and on masters the cluster status page.

mod cluster_metrics;
mod cluster_view;
mod handlers;
mod http_caller;
mod master;
mod metrics_snapshot;
mod mount;
mod node;
mod process;
mod readiness;
mod server;
mod socket_owner;
mod throughput;

pub(crate) use master::MasterMonitor;
pub(crate) use mount::MountMonitor;
pub(crate) use node::NodeMonitor;
pub(crate) use server::{HttpError, HttpServer, http_addresses};

use handlers::{HttpPage, MonitoredDaemon};
use metrics_snapshot::MetricsSnapshot;
