//! Carries out the plan for the masters: removes members, and invites this host's disks to start new ones.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::{GetStatusResponse, NodeState};
use cairn_topology::{ServerDisk, Step, next_step};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::retry::ProblemLog;
use crate::state::ServerState;
use crate::upkeep::have_all_disks_registered;

/// Interval between status requests for [`BUSY_PERIOD`] after the plan has changed, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const BUSY_PERIOD: Duration = Duration::from_secs(20);
/// Time for which a new master waits for disks that are still starting, and may be a better place.
const REGISTRATION_GRACE: Duration = Duration::from_secs(10);
/// Time in which a failed disk may return and keep its master.
const FAILURE_GRACE: Duration = Duration::from_mins(1);

/// The result of a status request.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) status: GetStatusResponse,
    /// The number of this host's disk that should start a master now.
    pub(crate) invited: Option<u16>,
}

/// The latest view, or `None` while no master is elected.
pub(crate) type Views = watch::Sender<Option<Arc<View>>>;

/// Polls the cluster's status, acts on it and publishes it. Never returns.
pub(crate) async fn run(state: &ServerState, views: &Views) {
    let (mut planned, mut since, mut problems) = (None, Instant::now(), ProblemLog::default());
    loop {
        sleep(if since.elapsed() < BUSY_PERIOD { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
        // `upkeep` reports an unreachable cluster.
        let Ok(status) = state.status().await else {
            views.send_replace(None);
            since = Instant::now();
            continue;
        };
        let step = next_step(&status);
        if step != planned {
            (planned, since) = (step, Instant::now());
        }
        let mut invited = None;
        match &planned {
            None => problems.clear(),
            Some(Step::Add(node)) => invited = invite(state, &status, node, since.elapsed()).await,
            Some(Step::RemoveFailed(_)) if since.elapsed() < FAILURE_GRACE => {}
            Some(Step::Remove(id) | Step::RemoveFailed(id)) => match state.client.remove_master(*id).await {
                Ok(()) => {
                    tracing::info!("removed master {id} from the group");
                    since = Instant::now();
                }
                Err(error) => problems.warn(format_args!("cannot remove master {id} yet: {error}")),
            },
        }
        views.send_replace(Some(Arc::new(View { status, invited })));
    }
}

/// Returns the number of the disk of `node` if it is on this host, and no better disk is about to register.
async fn invite(state: &ServerState, status: &GetStatusResponse, node: &str, waited: Duration) -> Option<u16> {
    let number = *state.disks.keys().find(|number| state.record.borrow().node_name(**number) == node)?;
    let disks = ServerDisk::all(status);
    // After a change of addresses, a master and its node are renamed separately.
    let are_known = disks.iter().all(|disk| disk.node.state() != NodeState::Suspect)
        && status.masters.iter().all(|master| disks.iter().any(|disk| disk.holds(master)));
    (waited >= REGISTRATION_GRACE || (are_known && have_all_disks_registered(state, status).await)).then_some(number)
}
