use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

use super::board::Board;
use super::daemon::{Daemon, DaemonKind};
use super::directory::{ClusterDirectory, replace_file};
use super::failure::DevFailure;
use super::observation::{Observation, Observer, ServiceState, answers};
use super::settings::DevSettings;
use super::supervision::{DaemonEnd, Supervision};

/// Poll interval: the masters do not announce which nodes became active.
const LOOK_EVERY: Duration = Duration::from_millis(30);

/// Waits until these daemons of the board are ready, or found to be no part of what serves; fails when one of them ends,
/// or at the deadline.
pub(crate) async fn wait_ready(
    directory: &ClusterDirectory,
    settings: &DevSettings,
    daemons: &[Daemon],
    supervision: &mut Supervision,
    board: &mut Board,
    patience: Duration,
) -> Result<(), DevFailure> {
    let ready = async {
        let mut observer = Observer::of(directory, settings);
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while daemons.iter().any(|daemon| board.is_waiting_for(daemon)) {
            tokio::select! {
                end = supervision.next_end() => {
                    let end = end?;
                    match removed_daemon(daemons, &end, &mut observer).await {
                        Some(daemon) => board.settle(daemon, ServiceState::Removed, &how_to_return(directory, daemon)),
                        None => return Err(supervision.early_end(&end, directory)),
                    }
                }
                _ = looks.tick() => look(directory, daemons, &mut observer, board).await?,
            }
        }
        Ok(())
    };
    let in_time = timeout(patience, ready).await;
    in_time.unwrap_or_else(|_| Err(too_slow(directory, board, patience)))
}

/// Waits until a daemon answers at its address; fails when it ends, or at the deadline.
pub(crate) async fn wait_answers(
    directory: &ClusterDirectory,
    daemon: &Daemon,
    supervision: &mut Supervision,
    board: &mut Board,
    patience: Duration,
) -> Result<(), DevFailure> {
    let answering = async {
        let mut looks = interval(LOOK_EVERY);
        loop {
            tokio::select! {
                end = supervision.next_end() => return Err(supervision.early_end(&end?, directory)),
                _ = looks.tick() => if answers(directory, daemon).await {
                    board.settle(daemon, ServiceState::Ready, "");
                    return Ok(());
                },
            }
        }
    };
    let in_time = timeout(patience, answering).await;
    in_time.unwrap_or_else(|_| Err(too_slow(directory, board, patience)))
}

fn too_slow(directory: &ClusterDirectory, board: &Board, patience: Duration) -> DevFailure {
    DevFailure::TooSlow { seconds: patience.as_secs(), waiting: board.waiting().join(", "), logs: directory.logs() }
}

async fn look(
    directory: &ClusterDirectory,
    daemons: &[Daemon],
    observer: &mut Observer,
    board: &mut Board,
) -> Result<(), DevFailure> {
    let seen = observer.look().await;
    for daemon in daemons.iter().filter(|_| seen.elected) {
        if !board.is_waiting_for(daemon) || !is_new_life(directory, daemon, &seen) {
            continue;
        }
        match seen.service_state(daemon) {
            Some(ServiceState::Removed) => {
                board.settle(daemon, ServiceState::Removed, &how_to_return(directory, daemon));
            }
            Some(service_state) if answers(directory, daemon).await => {
                remember_life(directory, daemon, &seen)?;
                board.settle(daemon, service_state, if seen.is_elected(daemon) { "elected" } else { "" });
            }
            _ => {}
        }
    }
    Ok(())
}

/// The daemon that has ended because it was taken out of the cluster, if that is why.
async fn removed_daemon<'a>(daemons: &'a [Daemon], end: &DaemonEnd, observer: &mut Observer) -> Option<&'a Daemon> {
    let daemon = daemons.iter().find(|daemon| daemon.name == end.name)?;
    let is_removed = match daemon.kind {
        DaemonKind::Master => observer.misses_master(&daemon.name).await,
        DaemonKind::Node => matches!(observer.look().await.service_state(daemon), Some(ServiceState::Removed)),
        DaemonKind::Mount => false,
    };
    is_removed.then_some(daemon)
}

/// How a removed node can join again; a removed master cannot.
fn how_to_return(directory: &ClusterDirectory, daemon: &Daemon) -> String {
    match daemon.kind {
        DaemonKind::Node => {
            format!("for ever; it joins as a new one without {}", directory.data(&daemon.name).display())
        }
        DaemonKind::Master | DaemonKind::Mount => String::new(),
    }
}

/// Whether the masters speak of the process that was started now. For a while after a node's end they
/// still know its process of before as active.
fn is_new_life(directory: &ClusterDirectory, daemon: &Daemon, seen: &Observation) -> bool {
    let before = std::fs::read_to_string(directory.boot_file(&daemon.name)).ok();
    before.is_none() || seen.boot(daemon) != before
}

fn remember_life(directory: &ClusterDirectory, daemon: &Daemon, seen: &Observation) -> Result<(), DevFailure> {
    match seen.boot(daemon) {
        Some(boot) if daemon.kind == DaemonKind::Node => replace_file(&directory.boot_file(&daemon.name), &boot),
        _ => Ok(()),
    }
}
