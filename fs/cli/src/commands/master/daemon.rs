//! Runs a master, and starts it again in the same process to repair damage.

use std::convert::Infallible;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use cairn_daemon::process::{StopSignals, notify_ready};
use cairn_master::store::ReplicatedStore;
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
        let master = tokio::select! {
            started = Box::pin(ListeningMaster::start_within(config, memory)) => started.map_err(Failure::other)?,
            () = stop.clone().then(|()| sleep(START_GRACE)) => return Ok(()),
        };
        master.set_expected_masters(expected_masters);
        if let Some(http) = &http {
            http.started(MasterMonitor::start(config, Arc::clone(master.store()), master.backup_status()).await?);
        }
        ready.call_once(notify_ready);
        let should_reopen = master.store().should_reopen();
        let watch = watch_backup_target(config, Arc::downgrade(master.store()));
        let outcome = tokio::select! {
            outcome = master.run_until(stop.clone()) => outcome,
            never = watch => match never {},
        };
        let Err(error) = outcome else { return Ok(()) };
        // The monitor refers to the store.
        drop(http);
        if !(matches!(error, RunError::Store(_)) && should_reopen.await) {
            return Err(Failure::other(error));
        }
        tracing::warn!(%error, "restarting this master");
        sleep(RESTART_PAUSE).await;
    }
}

/// Logs a warning in each period in which the automatic backups may be stored in this cluster. One check at startup
/// would precede the mount.
async fn watch_backup_target(config: &Config, store: Weak<ReplicatedStore>) -> Infallible {
    let Some(dir) = &config.backup.dir else { match std::future::pending::<Infallible>().await {} };
    loop {
        if let Some(target) = MountedTarget::find(dir).await
            && let Some(warning) = store.upgrade().and_then(|store| target.objection(store.cluster()?))
        {
            tracing::warn!("backup.dir {warning}");
        }
        sleep(config.backup.every).await;
    }
}
