//! How a mount ends, and what becomes of files that are open then.

use std::time::Duration;

use tokio::select;
use tokio::time::{sleep, timeout};

use super::control::{ControlSocket, UmountOutcome, UmountRequest};
use super::failure::MountFailure;
use crate::cli::output::{Failure, quote};
use crate::cli::service::StopSignals;
use crate::client::Client;
use crate::filesystem::{ClientStore, Drained, LostFile};
use crate::fuse::{Detached, Mount};

/// How long programs may go on with the files that they have open when `cairn umount` takes the directory away.
const USERS_LIMIT: Duration = Duration::from_mins(10);
/// The same where somebody waits for the end of the process.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// Why a mount is to end.
enum End {
    /// A signal asked for it.
    Signal,
    /// `cairn umount` asked for it and waits for the outcome.
    Request(UmountRequest),
    /// Somebody took it away.
    Unmounted,
}

/// Waits until the mount is to end, takes it away, and stores what was written.
pub(super) async fn serve_to_the_end(
    mount: Mount<ClientStore>,
    control: ControlSocket,
    mut signals: StopSignals,
    client: Client,
) -> Result<UmountOutcome, Failure> {
    // The control socket goes with this call: the next mount may take the place at once.
    match wait_for_end(&mount, control, &mut signals).await? {
        End::Request(request) => {
            let detached = mount.detach().await.map_err(MountFailure::from)?;
            if detached.open_handles() > 0 {
                let users_limit_s = Some(USERS_LIMIT.as_secs());
                let failures = describe(&detached.losses().await);
                tell(request, &UmountOutcome { committed: 0, failures, users_limit_s }).await;
                return Ok(finish_late(detached, client, signals).await);
            }
            signals.exit_at_next();
            let outcome = finish_soon(detached, client).await;
            tell(request, &outcome).await;
            Ok(outcome)
        }
        End::Signal | End::Unmounted => {
            // A further signal ends the process at once.
            signals.exit_at_next();
            let detached = mount.detach().await.map_err(MountFailure::from)?;
            Ok(finish_soon(detached, client).await)
        }
    }
}

/// Waits until somebody wants the mount to end.
async fn wait_for_end(
    mount: &Mount<ClientStore>,
    control: ControlSocket,
    signals: &mut StopSignals,
) -> Result<End, MountFailure> {
    let is_there = || mount.is_there().unwrap_or(true);
    let ended = async {
        select! {
            () = signals.next() => End::Signal,
            () = mount.ended() => End::Unmounted,
        }
    };
    let mut ended = std::pin::pin!(ended);
    select! {
        end = &mut ended => return Ok(end),
        request = control.umount_request(is_there) => {
            if let Some(request) = request.map_err(MountFailure::BrokenOff)? {
                return Ok(End::Request(request));
            }
        }
    }
    // Detached by somebody else while programs use it: another mount wants the place.
    drop(control);
    Ok(ended.await)
}

/// Gives programs that have files open all the time that they were promised, unless the process is to stop.
async fn finish_late(detached: Detached<ClientStore>, client: Client, mut signals: StopSignals) -> UmountOutcome {
    select! {
        () = detached.unused() => {}
        () = sleep(USERS_LIMIT) => tracing::warn!("files are open for too long; they are stored as they are"),
        () = signals.next() => tracing::warn!("files are open at the end; they are stored as they are"),
    }
    signals.exit_at_next();
    finish(detached, client).await
}

/// Gives programs that have files open a little time.
async fn finish_soon(detached: Detached<ClientStore>, client: Client) -> UmountOutcome {
    if timeout(STOP_LIMIT, detached.unused()).await.is_err() {
        tracing::warn!("programs still have files of the detached directory open; they are stored as they are");
    }
    finish(detached, client).await
}

async fn finish(detached: Detached<ClientStore>, client: Client) -> UmountOutcome {
    let Drained { committed, lost } = detached.drain().await;
    client.close().await;
    UmountOutcome { committed, failures: describe(&lost), users_limit_s: None }
}

fn describe(lost: &[LostFile]) -> Vec<String> {
    lost.iter().map(|lost| format!("{}: {}", quote(lost.key.as_str()), lost.error)).collect()
}

async fn tell(request: UmountRequest, outcome: &UmountOutcome) {
    if let Err(error) = request.answer(outcome).await {
        tracing::warn!(%error, "whoever asked to unmount did not wait for the outcome");
    }
}
