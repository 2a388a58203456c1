//! Requests for the status that a verdict needs.

use std::net::SocketAddr;
use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::transport::LinkProber;
use cairn_proto::wire::{Fact, GetStatusResponse, LinkTarget, MasterState, StatusScope};
use tokio::time::{Instant, interval};

use crate::verdict::{Health, ProblemKind, Requirement};

/// Maximum time to wait for the masters to finish checking the nodes, which is brief in a small cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(1500);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fetches the status, and waits briefly for a verdict while the redundancy or another fact is unknown.
pub async fn settled_status(client: &Client, scope: StatusScope) -> Result<GetStatusResponse, ClientError> {
    let (deadline, mut ticks) = (Instant::now() + SETTLE_TIMEOUT, interval(SETTLE_POLL_INTERVAL));
    loop {
        ticks.tick().await;
        let status = client.status_for(scope).await?;
        let is_counting = status.counting.is_some_and(|counting| counting.redundancy);
        let health = Health::of(&status);
        let is_unknown = health.has(ProblemKind::RedundancyUnknown) || health.has(ProblemKind::FactsUnknown);
        if !(is_counting || is_unknown) || Instant::now() >= deadline {
            return Ok(status);
        }
    }
}

/// Returns the health for the result of a status request. Heartbeats miss a daemon that has just stopped, so full
/// redundancy is reported only after the elected master has contacted every daemon, and the hosts each other.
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

/// Like [`confirmed_health`], but full redundancy also needs a current probe of each disk that may sleep. Wakes those
/// disks, and returns whether a probe is still running.
pub async fn probed_health(
    client: &Client,
    status: &GetStatusResponse,
    requirement: Requirement,
) -> Result<(Health, bool), ClientError> {
    let health = Health::of(status);
    if requirement < Requirement::FullRedundancy || health.blocker(requirement).is_some() {
        return Ok((health, false));
    }
    let status = Box::pin(client.status_waking_disks()).await?;
    let mut unknown = status.evidence.iter().flat_map(|evidence| &evidence.unknown);
    Ok((Health::of(&status), unknown.any(|unknown| unknown.fact() == Fact::SleepingDisk)))
}

/// Returns the addresses of the running daemons that `client` cannot reach. The masters cannot probe a client's links.
pub async fn unreachable_daemons(client: &Client, status: &GetStatusResponse) -> Vec<String> {
    let masters = status.masters.iter().filter(|master| master.state() == MasterState::Active);
    let nodes = status.nodes.iter().filter(|node| node.is_responding()).map(|node| (&node.address, false));
    let targets: Vec<LinkTarget> = (masters.map(|master| (&master.address, true)).chain(nodes))
        .filter(|(address, _)| !address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback()))
        .map(|(address, is_master)| LinkTarget { address: address.clone(), is_master })
        .take(LinkProber::MAX_TARGETS)
        .collect();
    let results = client.link_prober().probe(&targets, LinkProber::TIMEOUT).await;
    let failed = targets.into_iter().zip(results).filter(|(_, result)| !result.error.is_empty());
    failed.map(|(target, _)| target.address).collect()
}
