//! The interface between the HTTP server and a daemon.

use std::future::ready;

use bytes::Bytes;
use cairn_health::{Health, Requirement};

use crate::metrics_snapshot::MetricsSnapshot;

/// A daemon that reports its readiness and metrics over HTTP.
pub trait MonitoredDaemon: Send + Sync + 'static {
    /// Returns a description of the daemon's state if it is ready, or the reason why it is not.
    fn readiness(&self) -> impl Future<Output = Result<String, String>> + Send;

    /// Returns the health of the cluster, or `None` if this kind of daemon does not know it.
    fn cluster_health(&self, _requirement: Requirement) -> impl Future<Output = Option<Health>> + Send {
        ready(None)
    }

    /// Collects the daemon's current metrics, except those in the process-wide Prometheus registry.
    fn collect_metrics(&self) -> impl Future<Output = MetricsSnapshot> + Send;

    /// Returns the daemon-specific page at `path`, if there is one.
    fn page(&self, _path: &str) -> impl Future<Output = Option<HttpPage>> + Send {
        ready(None)
    }
}

/// A daemon-specific HTTP page, such as the status page.
#[derive(Debug, Clone)]
pub struct HttpPage {
    pub(crate) content_type: &'static str,
    pub(crate) body: Bytes,
    /// Replaces `body` for administrators.
    pub(crate) administrator_body: Option<Bytes>,
}
