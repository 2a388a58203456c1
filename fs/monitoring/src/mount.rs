use std::time::Duration;

use cairn_client::Client;
use tokio::time::timeout;

use crate::daemon::MonitoredDaemon;
use crate::metrics_snapshot::MetricsSnapshot;

/// Timeout for looking up the elected master.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Source of a mount's readiness and metrics. The FUSE layer records request metrics itself.
impl MonitoredDaemon for Client {
    async fn readiness(&self) -> Result<String, String> {
        let leader = timeout(REQUEST_TIMEOUT, self.leader()).await;
        match leader {
            Ok(Ok(leader)) if leader.address.is_empty() => Err("mounted, but no master is elected".to_owned()),
            Ok(Ok(leader)) => Ok(format!("mounted; the elected master is at {}", leader.address)),
            Ok(Err(error)) => Err(format!("mounted, but {error}")),
            Err(_) => Err(format!("mounted, but no master responded within {} s", REQUEST_TIMEOUT.as_secs())),
        }
    }

    async fn collect_metrics(&self) -> MetricsSnapshot {
        let snapshot = MetricsSnapshot::of_daemon("mount");
        let help = "Changes that the mount acknowledged to a program and could not store";
        snapshot.counter("cairn_mount_lost_writes_total", help, self.lost_writes());
        snapshot
    }
}
