//! The HTTP server of the daemons: `/livez`, `/readyz`, `/metrics`, `/log`, and on masters the cluster status page.
//!
//! A daemon starts an [`HttpServer`] before it opens its data, and attaches the source of its metrics once it runs.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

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
mod overview;
mod readiness;
mod server;
mod throughput;

#[cfg(feature = "s3")]
pub use gateway::GatewayMonitor;
pub use http_caller::HttpAccess;
pub use master::MasterMonitor;
pub use overview::{STATUS_PAGE_SCRIPT, STATUS_PAGE_STYLE, overview};
pub use server::HttpServer;
