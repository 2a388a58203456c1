//! Requests for the status that a verdict needs.

use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::wire::{GetStatusResponse, StatusScope};
use tokio::time::{Instant, interval};

use crate::verdict::{Health, ProblemKind, Requirement};

/// Maximum time to wait for the masters to finish checking the nodes, which is brief in a small cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(1500);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fetches the status, and waits briefly for a verdict while the redundancy is unknown.
pub async fn settled_status(client: &Client, scope: StatusScope) -> Result<GetStatusResponse, ClientError> {
    let (deadline, mut ticks) = (Instant::now() + SETTLE_TIMEOUT, interval(SETTLE_POLL_INTERVAL));
    loop {
        ticks.tick().await;
        let status = client.status_for(scope).await?;
        let is_counting = status.counting.is_some_and(|counting| counting.redundancy);
        if !(is_counting || Health::of(&status).has(ProblemKind::RedundancyUnknown)) || Instant::now() >= deadline {
            return Ok(status);
        }
    }
}

/// Returns the health for the result of a status request. Heartbeats miss a daemon that has just stopped, so full
/// redundancy is reported only after the elected master has contacted every daemon.
pub async fn confirmed_health(
    client: &Client,
    status: Result<GetStatusResponse, ClientError>,
    requirement: Requirement,
) -> Result<Health, ClientError> {
    let health = Health::of(&status?);
    if requirement < Requirement::FullRedundancy || health.blocker(requirement).is_some() {
        return Ok(health);
    }
    Ok(Health::of(&Box::pin(client.status_for(StatusScope::ConfirmedHealth)).await?))
}
