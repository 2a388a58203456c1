//! Runs a master, and starts it again in the same process to repair damage.

use std::sync::{Arc, Once};
use std::time::Duration;

use cairn_daemon::process::{StopSignals, notify_ready};
use cairn_master::{Config, ListeningMaster, MemoryBudget, RunError};
use cairn_monitoring::{HttpAccess, HttpServer, MasterMonitor};
use cairn_report::Failure;
use futures_util::FutureExt;
use tokio::time::sleep;

use crate::arguments::backup_target::MountedTarget;

/// Pause before a restart. It limits the load from a disk that keeps failing.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// Time in which a start may finish after a stop signal. A start that downloads the state can take much longer.
const START_GRACE: Duration = Duration::from_secs(10);

/// Runs the master until a stop signal, or until an error that a restart cannot repair.
pub(super) async fn run(
    config: &Config,
    memory: MemoryBudget,
    expected_masters: u32,
    signals: StopSignals,
) -> Result<(), Failure> {
    let (stop, ready) = (signals.first().shared(), Once::new());
    let is_public = config.public_http || config.insecure;
    let access = HttpAccess::of(config.protection()?, config.insecure);
    loop {
        let http = HttpServer::start(config.http.as_deref(), is_public, access.clone()).await?;
        let mut master = tokio::select! {
            started = Box::pin(ListeningMaster::start_within(config, memory)) => started.map_err(Failure::other)?,
            () = stop.clone().then(|()| sleep(START_GRACE)) => return Ok(()),
        };
        master.set_expected_masters(expected_masters);
        master.set_backup_dir_check(|dir, cluster| {
            Box::pin(async move { Some(MountedTarget::find(&dir).await?.objection(cluster)?.to_owned()) })
        });
        if let Some(http) = &http {
            http.started(MasterMonitor::start(config, Arc::clone(master.store()), master.backup_status()).await?);
        }
        ready.call_once(notify_ready);
        let should_reopen = master.store().should_reopen();
        let Err(error) = master.run_until(stop.clone()).await else { return Ok(()) };
        // The monitor refers to the store.
        drop(http);
        if !(matches!(error, RunError::Store(_)) && should_reopen.await) {
            return Err(Failure::other(error));
        }
        tracing::warn!(%error, "restarting this master");
        sleep(RESTART_PAUSE).await;
    }
}
