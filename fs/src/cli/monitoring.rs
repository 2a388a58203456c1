//! HTTP endpoints of the daemons: `/livez`, `/readyz`, `/metrics`, `/log`, and on masters the cluster status page.

mod answers;
mod cluster_metrics;
mod cluster_view;
mod http_caller;
mod master;
mod mount;
mod node;
mod process;
mod readiness;
mod reading;
mod server;
mod socket_owner;
mod throughput;

pub(crate) use master::MasterMonitor;
pub(crate) use mount::MountMonitor;
pub(crate) use node::NodeMonitor;
pub(crate) use server::{HttpError, HttpServer, http_addresses};

use answers::{HttpPage, Monitored};
use reading::Reading;
