//! Reads the wall clocks of the other voters, for the cluster clock.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::RESPONSE_TIMEOUT;
use cairn_proto::wire;
use cairn_proto::wire::connectivity_client::ConnectivityClient;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};
use tonic::async_trait;

use crate::clock::Clock;
use crate::state::cluster_clock::{Agreement, ClockSample, ClusterClock};
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};
use crate::store::{MemberRole, MemberStatus, ReplicatedStore};

/// Interval between comparisons.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a response on a fast network. Half of the actual timeout is the largest error of a sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of the other masters' clocks. Without a store, there are no other masters.
#[derive(Clone, Default)]
pub(super) struct ClockProbe(pub(super) Option<Arc<ReplicatedStore>>);

impl ClockProbe {
    /// Creates the job that keeps `clock`.
    pub(super) fn job(self, clock: Arc<ClusterClock>) -> impl Job {
        ClockUpkeep { probe: self, clock }
    }

    /// Reads the other voters' clocks. With this master's `own` clock, returns as soon as a majority agrees, so that a
    /// dead master does not delay an election.
    pub(super) async fn sample(&self, own: Option<&dyn Clock>) -> Vec<ClockSample> {
        let Some(store) = &self.0 else { return Vec::new() };
        let mut others = store.members_status();
        others.retain(|status| status.role == MemberRole::Voter && status.disk != store.master_id());
        let mut responses: FuturesUnordered<_> = others.iter().map(|other| read_clock(store, other)).collect();
        let mut samples = Vec::new();
        while let Some(response) = responses.next().await {
            samples.extend(response);
            let agreement = own.and_then(|own| Agreement::find(own.unix_ms(), &samples, own.now()));
            if agreement.is_some_and(|found| found.clocks * 2 > others.len() + 1) {
                break;
            }
        }
        samples
    }
}

struct ClockUpkeep {
    probe: ClockProbe,
    clock: Arc<ClusterClock>,
}

#[async_trait]
impl Job for ClockUpkeep {
    fn spec(&self) -> JobSpec {
        JobSpec::new("cluster clock", ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.clock.round(self.probe.sample(None).await).await.map(|()| ROUND_INTERVAL)
    }
}

async fn read_clock(store: &ReplicatedStore, other: &MemberStatus) -> Option<ClockSample> {
    let channel = store.channel_to(&other.member).ok()?;
    let (mut client, sent) = (ConnectivityClient::new(channel), Instant::now());
    let request = wire::ProbeNodesRequest { target_disk: other.disk.to_wire(), nodes: Vec::new() };
    let limit = store.extend_timeout(SAMPLE_TIMEOUT).min(RESPONSE_TIMEOUT);
    let wall_ms = timeout(limit, client.probe_nodes(request)).await.ok()?.ok()?.into_inner().wall_ms?;
    // After a pause of this process, the response is ready although it is late.
    let elapsed = Some(sent.elapsed()).filter(|elapsed| *elapsed <= limit)?;
    Some(ClockSample { master: other.member.id, at: sent + elapsed / 2, wall_ms })
}
