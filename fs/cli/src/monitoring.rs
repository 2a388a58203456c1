//! HTTP endpoints of the daemons: `/livez`, `/readyz`, `/metrics`, `/log`, and on masters the cluster status page.

mod cluster_metrics;
mod cluster_view;
mod daemon;
#[cfg(feature = "s3")]
mod gateway;
mod gateway_sessions;
mod handlers;
mod http_caller;
mod listings;
mod master;
mod metrics_snapshot;
mod mount;
mod node;
mod readiness;
mod server;
mod socket_owner;
mod throughput;

#[cfg(feature = "s3")]
pub(crate) use gateway::GatewayMonitor;
pub(crate) use master::MasterMonitor;
pub(crate) use server::{HttpError, HttpServer, http_addresses};
