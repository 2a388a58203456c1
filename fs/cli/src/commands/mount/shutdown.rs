//! Shutdown of a mount: detaches it, serves its remaining users, and commits pending writes.

use std::cell::RefCell;
use std::time::Duration;

use cairn_client::Client;
use cairn_daemon::process::StopSignals;
use cairn_mount::filesystem::LostFile;
use cairn_mount::fuse::{Detached, Mount};
use cairn_report::{Failure, quote};
use tokio::select;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::control::{ControlSocket, UmountOutcome, UmountRequest};
use super::failure::MountFailure;

/// Time to wait for open files to be closed after a stop signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a forced unmount leaves for the last commits.
const FORCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for closing the client after those commits have timed out.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The demands for a mount's shutdown. A more urgent one can arrive at any stage.
#[derive(Default)]
struct Shutdown {
    /// Cancelled when the mount must no longer wait for its users to leave.
    stop: CancellationToken,
    /// Cancelled when the mount must no longer wait for the cluster either.
    force: CancellationToken,
    /// The `cairn umount` commands that wait for the outcome: at most one from each socket.
    requests: RefCell<Vec<UmountRequest>>,
}

/// Serves until shutdown is requested, then detaches the mount and commits pending writes.
pub(super) async fn serve_until_shutdown(
    mount: Mount,
    control: ControlSocket,
    force: ControlSocket,
    mut signals: StopSignals,
    client: Client,
) -> Result<UmountOutcome, Failure> {
    let (shutdown, terminator) = (Shutdown::default(), mount.terminator());
    let mut unmounting = Box::pin(shutdown.unmount(mount, control));
    let committed = select! {
        committed = &mut unmounting => Some(committed?),
        () = shutdown.force_expired(&force) => None,
        () = signals.repeated(|| shutdown.stop.cancel()) => {
            for failure in describe_lost_files(&terminator.terminate().await) {
                tracing::error!(failure, "stopped by a second signal before all data was stored");
            }
            StopSignals::exit_now()
        }
    };
    let failures = describe_lost_files(&terminator.terminate().await);
    drop(unmounting);
    let outcome = UmountOutcome { committed: committed.unwrap_or(0), failures, ..UmountOutcome::default() };
    let closing_expired =
        async { if committed.is_some() { shutdown.force_expired(&force).await } else { sleep(CLOSE_TIMEOUT).await } };
    select! {
        () = client.close() => {}
        () = closing_expired => tracing::warn!("cannot close the client session; it will time out"),
    }
    shutdown.respond(&outcome).await;
    Ok(outcome)
}

impl Shutdown {
    /// Runs all stages of the shutdown, and returns the number of open files that it committed.
    async fn unmount(&self, mount: Mount, control: ControlSocket) -> Result<usize, MountFailure> {
        select! {
            () = self.stop.cancelled() => {}
            () = mount.ended() => {
                if mount.was_aborted() {
                    self.force.cancel();
                }
            }
            // There is no request if the mount was lazily unmounted, and another mount wants the mount point.
            request = control.accept_umount_request(|| mount.is_there().unwrap_or(true)) => {
                self.requests.borrow_mut().extend(request.map_err(MountFailure::ConnectionLost)?);
            }
        }
        let detached = mount.detach().await?;
        // A new mount can claim the mount point from now on.
        drop(control);
        if detached.is_in_use() {
            select! {
                biased;
                () = self.stop.cancelled() => {}
                () = self.serve_remaining_users(&detached) => {}
            }
        }
        if timeout(STOP_TIMEOUT, self.force.run_until_cancelled(detached.unused())).await.is_err() {
            tracing::warn!("files are still open after the unmount; committing their appends, and saving the rest");
        }
        Ok(detached.drain().await.committed)
    }

    /// Reports the files that were closed so far, and waits until the kernel releases the file system.
    async fn serve_remaining_users(&self, detached: &Detached) {
        tracing::info!("detached; serving the remaining users until they leave");
        let failures = describe_lost_files(&detached.losses().await);
        self.respond(&UmountOutcome { failures, is_in_use: true, ..UmountOutcome::default() }).await;
        detached.ended().await;
    }

    /// Completes [`FORCE_TIMEOUT`] after the unmount has been forced.
    async fn force_expired(&self, socket: &ControlSocket) {
        while let Some(accepted) = self.force.run_until_cancelled(socket.accept_umount_request(|| true)).await {
            match accepted {
                Ok(request) => {
                    self.requests.borrow_mut().extend(request);
                    self.force.cancel();
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a request to force the unmount");
                    sleep(FORCE_TIMEOUT).await;
                }
            }
        }
        self.stop.cancel();
        sleep(FORCE_TIMEOUT).await;
    }

    async fn respond(&self, outcome: &UmountOutcome) {
        for request in self.requests.take() {
            if let Err(error) = request.respond(outcome).await {
                tracing::warn!(%error, "cannot send the unmount result: the requester has disconnected");
            }
        }
    }
}

fn describe_lost_files(lost: &[LostFile]) -> Vec<String> {
    lost.iter().map(|lost| format!("{}: {}", quote(lost.key.as_str()), lost.error)).collect()
}
