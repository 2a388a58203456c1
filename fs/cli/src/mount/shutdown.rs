//! Shutdown of a mount, including the handling of files that are still open.

use std::time::Duration;

use cairn_client::Client;
use cairn_mount::filesystem::{ClientStore, Drained, LostFile};
use cairn_mount::fuse::{Detached, Mount};
use tokio::select;
use tokio::time::{sleep, timeout};

use super::control::{ControlSocket, UmountOutcome, UmountRequest};
use super::failure::MountFailure;
use crate::output::{Failure, quote};
use crate::process::StopSignals;

/// Time for which applications can keep using open files after `cairn umount` detaches the mount.
const OPEN_FILES_TIMEOUT: Duration = Duration::from_mins(10);
/// Time to wait for open files to be closed when a caller is waiting for the process to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason for a mount's shutdown.
enum ShutdownReason {
    /// The process received a stop signal.
    Signal,
    /// `cairn umount` sent a request and waits for the outcome.
    Request(UmountRequest),
    /// Another process unmounted the file system.
    Unmounted,
}

/// Serves until shutdown is requested, then detaches the mount and commits pending writes.
pub(super) async fn serve_until_shutdown(
    mount: Mount<ClientStore>,
    control: ControlSocket,
    mut signals: StopSignals,
    client: Client,
) -> Result<UmountOutcome, Failure> {
    // This call drops the control socket, so a new mount can claim the mount point immediately afterwards.
    match wait_for_shutdown(&mount, control, &mut signals).await? {
        ShutdownReason::Request(request) => {
            let detached = mount.detach().await.map_err(MountFailure::from)?;
            if detached.open_handles() > 0 {
                let users_limit_s = Some(OPEN_FILES_TIMEOUT.as_secs());
                let failures = describe_lost_files(&detached.losses().await);
                send_outcome(request, &UmountOutcome { committed: 0, failures, users_limit_s }).await;
                return Ok(finish_after_files_close(detached, client, signals).await);
            }
            signals.exit_on_next_signal();
            let outcome = finish_with_stop_timeout(detached, client).await;
            send_outcome(request, &outcome).await;
            Ok(outcome)
        }
        ShutdownReason::Signal | ShutdownReason::Unmounted => {
            // Another signal terminates the process immediately.
            signals.exit_on_next_signal();
            let detached = mount.detach().await.map_err(MountFailure::from)?;
            Ok(finish_with_stop_timeout(detached, client).await)
        }
    }
}

/// Waits for a stop signal, an unmount request or an external unmount.
async fn wait_for_shutdown(
    mount: &Mount<ClientStore>,
    control: ControlSocket,
    signals: &mut StopSignals,
) -> Result<ShutdownReason, MountFailure> {
    let is_there = || mount.is_there().unwrap_or(true);
    let ended = async {
        select! {
            () = signals.next() => ShutdownReason::Signal,
            () = mount.ended() => ShutdownReason::Unmounted,
        }
    };
    let mut ended = std::pin::pin!(ended);
    select! {
        end = &mut ended => return Ok(end),
        request = control.accept_umount_request(is_there) => {
            if let Some(request) = request.map_err(MountFailure::ConnectionLost)? {
                return Ok(ShutdownReason::Request(request));
            }
        }
    }
    // The mount was lazily unmounted while in use, and another mount wants the mount point.
    drop(control);
    Ok(ended.await)
}

/// Waits up to [`OPEN_FILES_TIMEOUT`] for open files to be closed, or until a stop signal arrives, then commits pending
/// writes.
async fn finish_after_files_close(
    detached: Detached<ClientStore>,
    client: Client,
    mut signals: StopSignals,
) -> UmountOutcome {
    select! {
        () = detached.unused() => {}
        () = sleep(OPEN_FILES_TIMEOUT) => {
            tracing::warn!("timed out waiting for open files to be closed; committing their current contents");
        }
        () = signals.next() => tracing::warn!("stopping while files are still open; committing their current contents"),
    }
    signals.exit_on_next_signal();
    finish(detached, client).await
}

/// Waits up to [`STOP_TIMEOUT`] for open files to be closed, then commits pending writes.
async fn finish_with_stop_timeout(detached: Detached<ClientStore>, client: Client) -> UmountOutcome {
    if timeout(STOP_TIMEOUT, detached.unused()).await.is_err() {
        tracing::warn!("files are still open after the unmount; committing their current contents");
    }
    finish(detached, client).await
}

async fn finish(detached: Detached<ClientStore>, client: Client) -> UmountOutcome {
    let Drained { committed, lost } = detached.drain().await;
    client.close().await;
    UmountOutcome { committed, failures: describe_lost_files(&lost), users_limit_s: None }
}

fn describe_lost_files(lost: &[LostFile]) -> Vec<String> {
    lost.iter().map(|lost| format!("{}: {}", quote(lost.key.as_str()), lost.error)).collect()
}

async fn send_outcome(request: UmountRequest, outcome: &UmountOutcome) {
    if let Err(error) = request.respond(outcome).await {
        tracing::warn!(%error, "cannot send the unmount result: the requester has disconnected");
    }
}
