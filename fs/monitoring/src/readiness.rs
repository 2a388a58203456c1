//! `/readyz`: the daemon's own readiness, and on masters the health of the cluster.

use std::time::Duration;

use cairn_health::{Health, Level, Requirement};
use http::StatusCode;
use tokio::time::timeout;

use crate::daemon::MonitoredDaemon;

/// Maximum time that a probe without `require` waits for the cluster's health. Load balancers often time out after one
/// second.
const HEALTH_TIMEOUT: Duration = Duration::from_millis(400);

/// Returns the status and text of `/readyz`.
///
/// Without `require` in the query the status depends only on the daemon: a load balancer that dropped the masters of a
/// full cluster would block reads, and the deletions that free space.
pub(crate) async fn readiness(daemon: &impl MonitoredDaemon, query: Option<&str>) -> (StatusCode, String) {
    let requirement = match query.unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("require=")) {
        None => None,
        Some("writes") => Some(Requirement::Writes),
        Some("redundancy") => Some(Requirement::DiskTolerance),
        Some(_) => {
            return (
                StatusCode::BAD_REQUEST,
                "unknown requirement; use require=writes or require=redundancy".to_owned(),
            );
        }
    };
    let own = match daemon.readiness().await {
        Ok(how) => how,
        Err(why) => return (StatusCode::SERVICE_UNAVAILABLE, why),
    };
    let Some(requirement) = requirement else {
        return match timeout(HEALTH_TIMEOUT, daemon.cluster_health(Requirement::Writes)).await {
            Ok(None) => (StatusCode::OK, own),
            Ok(Some(health)) => (StatusCode::OK, with_problems(own, &health)),
            Err(_) => (StatusCode::OK, format!("{own}\nthe cluster's health is unknown: the elected master is slow")),
        };
    };
    let Some(health) = daemon.cluster_health(requirement).await else {
        return (
            StatusCode::BAD_REQUEST,
            "only masters know the cluster's health; send this request to a master".to_owned(),
        );
    };
    match health.blocker(requirement) {
        None => (StatusCode::OK, with_problems(own, &health)),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, with_problems(format!("not ready: {why}"), &health)),
    }
}

fn with_problems(first_line: String, health: &Health) -> String {
    if health.level() == Level::Healthy {
        return first_line;
    }
    let problems: Vec<&str> = health.messages().collect();
    format!("{first_line}\nthe cluster is {}\n{}", health.level().name(), problems.join("\n"))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use http::StatusCode;

    use super::{Health, MonitoredDaemon, Requirement, readiness};
    use crate::metrics_snapshot::MetricsSnapshot;

    /// A follower whose elected master never responds.
    struct Follower;

    impl MonitoredDaemon for Follower {
        async fn readiness(&self) -> Result<String, String> {
            Ok("follows m1".to_owned())
        }

        async fn cluster_health(&self, _: Requirement) -> Option<Health> {
            pending().await
        }

        async fn collect_metrics(&self) -> MetricsSnapshot {
            MetricsSnapshot::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn plain_probe_does_not_wait_for_unresponsive_master() {
        let (status, text) = readiness(&Follower, Some("verbose")).await;
        assert_eq!(status, StatusCode::OK);
        assert!(text.starts_with("follows m1\nthe cluster's health is unknown"), "{text}");
    }

    #[tokio::test]
    async fn misspelled_requirement_is_refused() {
        assert_eq!(readiness(&Follower, Some("require=redundant")).await.0, StatusCode::BAD_REQUEST);
    }
}
