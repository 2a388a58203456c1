//! Reads the wall clocks of the other voters, for the cluster clock.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;
use cairn_proto::wire::connectivity_client::ConnectivityClient;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::clock::Clock;
use crate::server::leader_state::LeaderState;
use crate::state::cluster_clock::{Agreement, ClockSample};
use crate::store::{MemberRole, MemberStatus, ReplicatedStore};

/// Interval between comparisons.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a response. Half of it is the largest error of a sample.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of the other masters' clocks. Without a store, there are no other masters.
#[derive(Clone, Default)]
pub(super) struct ClockProbe(pub(super) Option<Arc<ReplicatedStore>>);

enum Response {
    Time(ClockSample),
    OlderMaster,
    Missing,
}

impl ClockProbe {
    /// Keeps the clock of `leader` until `stop` is cancelled.
    pub(super) async fn run(self, leader: Arc<LeaderState>, stop: CancellationToken) {
        loop {
            let samples = self.sample(None).await;
            leader.jobs().record("cluster clock", &leader.clock.round(samples).await);
            if stop.run_until_cancelled(sleep(ROUND_INTERVAL)).await.is_none() {
                return;
            }
        }
    }

    /// Reads the other voters' clocks. With this master's `own` clock, returns as soon as a majority agrees, so that a
    /// dead master does not delay an election.
    pub(super) async fn sample(&self, own: Option<&dyn Clock>) -> Vec<ClockSample> {
        let Some(store) = &self.0 else { return Vec::new() };
        let mut others = store.members_status();
        others.retain(|status| status.role == MemberRole::Voter && status.disk != store.master_id());
        let mut responses: FuturesUnordered<_> = others.iter().map(|other| read_clock(store, other)).collect();
        let (mut samples, mut older_masters) = (Vec::new(), 0);
        while let Some(response) = responses.next().await {
            match response {
                Response::Time(sample) => samples.push(sample),
                Response::OlderMaster => older_masters += 1,
                Response::Missing => {}
            }
            let agreement = own.and_then(|own| Agreement::find(own.unix_ms(), &samples, own.now()));
            if agreement.is_some_and(|found| (found.clocks + older_masters) * 2 > others.len() + 1) {
                break;
            }
        }
        samples
    }
}

async fn read_clock(store: &ReplicatedStore, other: &MemberStatus) -> Response {
    let Ok(channel) = store.channel_to(&other.member) else { return Response::Missing };
    let (mut client, sent) = (ConnectivityClient::new(channel), Instant::now());
    let request = wire::ProbeNodesRequest { target_disk: other.disk.to_wire(), nodes: Vec::new() };
    match timeout(RESPONSE_TIMEOUT, client.probe_nodes(request)).await {
        // After a pause of this process, the response is ready although it is late.
        Ok(Ok(response)) if sent.elapsed() <= RESPONSE_TIMEOUT => {
            let sample = |wall_ms| ClockSample { master: other.member.id, at: sent + sent.elapsed() / 2, wall_ms };
            response.into_inner().wall_ms.map(sample).map_or(Response::OlderMaster, Response::Time)
        }
        Ok(Err(status)) if status.code() == Code::Unimplemented => Response::OlderMaster,
        _ => Response::Missing,
    }
}
