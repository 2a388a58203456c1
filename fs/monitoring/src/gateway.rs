use std::time::Duration;

use cairn_s3::Gateway;
use tokio::time::timeout;

use crate::daemon::MonitoredDaemon;
use crate::metrics_snapshot::MetricsSnapshot;

/// Timeout for the elected master's response to a readiness check.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Source of an S3 gateway's readiness. The connection layer records request metrics itself.
pub struct GatewayMonitor {
    pub gateway: Gateway,
    /// The URL for S3 requests.
    pub endpoint: String,
}

impl MonitoredDaemon for GatewayMonitor {
    /// Reports readiness only while the elected master serves this gateway, because every S3 request needs that master.
    async fn readiness(&self) -> Result<String, String> {
        match timeout(REQUEST_TIMEOUT, self.gateway.check_ready()).await {
            Ok(Ok(())) => Ok(format!("serving S3 at {}", self.endpoint)),
            Ok(Err(error)) => Err(format!("listening, but {error}")),
            Err(_) => Err(format!("listening, but no elected master responded within {} s", REQUEST_TIMEOUT.as_secs())),
        }
    }

    async fn collect_metrics(&self) -> MetricsSnapshot {
        MetricsSnapshot::of_daemon("s3")
    }
}
