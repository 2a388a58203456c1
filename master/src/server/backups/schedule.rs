//! Writes rotating backups while this master is elected.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::store::BackupWriter;
use cairn_disk::{create_data_dir, parent_of, sync_dir};
use cairn_proto::ids::ClusterId;
use cairn_proto::{VERSION, wire};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::mount_watch::MountWatch;
use super::rotation::{Rotation, file_name, time_of};
use super::verify_backup;
use crate::clock::WallClock;
use crate::server::backup_reports::MIN_DELAY;
use crate::server::config::BackupConfig;
use crate::server::leadership::Leadership;
use crate::state::keys;
use crate::store::{AdministrationError, ReadError, ReplicatedStore, Store, UnpackError, run_cancellable};

/// Interval between checks whether this master may write a backup.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The name of the job in the cluster's health.
const JOB: &str = "automatic backup";

/// Returns the reason that a directory must not hold the backups of a cluster, if there is one.
pub type BackupDirCheck = fn(PathBuf, ClusterId) -> BoxFuture<'static, Option<String>>;

/// The results of this master's rotating backups, for metrics.
#[derive(Debug, Default)]
pub struct BackupStatus {
    latest: AtomicU64,
    failures: AtomicU64,
}

impl BackupStatus {
    /// Returns the time of the latest backup that this process wrote or found, in seconds since 1970; 0 if none.
    pub fn latest_unix_seconds(&self) -> u64 {
        self.latest.load(Ordering::Relaxed)
    }

    /// Returns the number of failed attempts of this process.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    State(#[from] AdministrationError),
    #[error(transparent)]
    Verification(#[from] UnpackError),
    #[error("the backup has not finished within its interval")]
    Overdue,
    #[error("{0}")]
    Refused(String),
}

/// The task that writes rotating backups into `dir`.
pub(crate) struct BackupSchedule {
    pub(crate) dir: PathBuf,
    pub(crate) dir_check: Option<BackupDirCheck>,
    pub(crate) config: BackupConfig,
    pub(crate) store: Arc<ReplicatedStore>,
    pub(crate) status: Arc<BackupStatus>,
    pub(crate) leadership: Arc<Leadership>,
}

impl BackupSchedule {
    /// Writes backups until the future is dropped. Failures are logged, counted and retried.
    pub(crate) async fn run(self) {
        let mut rotation = Rotation::new(self.config.every);
        let mount = Arc::default();
        // A follower may be elected after the file system was unmounted.
        if let Err(error) = self.check_mount(&mount).await {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot find the file system of the backup directory");
        }
        loop {
            let result = tokio::select! {
                result = self.write_if_due(&rotation, &mount) => result,
                never = self.report_delay() => match never {},
            };
            self.report(result.as_ref().err());
            if result.is_ok() {
                rotation.record_success();
            }
            let pause = result.unwrap_or_else(|error| {
                self.status.failures.fetch_add(1, Ordering::Relaxed);
                let pause = rotation.record_failure(Instant::now());
                tracing::error!(%error, dir = %self.dir.display(), retry_in = ?pause, "a rotating backup failed");
                pause
            });
            sleep(pause).await;
        }
    }

    /// Reports an attempt that lasts longer than the interval. One at a hung network share never fails.
    async fn report_delay(&self) -> Infallible {
        sleep(self.config.every.max(MIN_DELAY)).await;
        loop {
            self.report(Some(&BackupError::Overdue));
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_mount(&self, mount: &Arc<MountWatch>) -> Result<(), BackupError> {
        let (dir, mount) = (self.dir.clone(), Arc::clone(mount));
        Ok(run_cancellable(move |_| mount.check(&dir)).await??)
    }

    /// Adds the result of an attempt to the cluster's health, if this master is still elected.
    fn report(&self, error: Option<&BackupError>) {
        let Ok(leader) = self.leadership.leader() else { return };
        let Some(error) = error else { return leader.jobs().record_success(JOB) };
        let next_step = match error {
            BackupError::Refused(_) => "set backup.dir to a directory outside the cluster, and restart each master",
            _ => "check that backup.dir of the elected master is writable and has free space",
        };
        leader.jobs().record_fault(JOB, format!("{}: {error}", self.dir.display()), next_step);
    }

    /// Writes a backup if one is due, and deletes expired backups. Returns the delay until the next check.
    async fn write_if_due(&self, rotation: &Rotation, mount: &Arc<MountWatch>) -> Result<Duration, BackupError> {
        let Some(cluster) = self.store.cluster().filter(|_| self.store.require_elected().is_ok()) else {
            return Ok(POLL_INTERVAL);
        };
        // The cluster is mounted only after its masters have started.
        if let Some(check) = self.dir_check
            && let Some(why) = check(self.dir.clone(), cluster).await
        {
            return Err(BackupError::Refused(why));
        }
        self.check_mount(mount).await?;
        let dir = self.dir.clone();
        let earlier = run_cancellable(move |_| list(&dir, cluster)).await??;
        let Ok(made_at_ms) = self.leadership.leader().map(|leader| leader.context.clock.unix_ms()) else {
            return Ok(POLL_INTERVAL);
        };
        let now = made_at_ms / 1000;
        let latest = earlier.iter().copied().filter(|time| *time <= now).max();
        self.status.latest.store(latest.unwrap_or(0), Ordering::Relaxed);
        let pause = rotation.until_due(latest, now);
        if !pause.is_zero() {
            return Ok(pause);
        }
        // Backups of an older state must not rotate out the backups that contain the missing changes.
        if self.store.view()?.get(keys::OLDER_STATE)?.is_some() {
            return Ok(POLL_INTERVAL);
        }
        let pieces = self.store.backup().await?.into_inner();
        let path = self.dir.join(file_name(cluster, now));
        let scratch = self.dir.join(format!(".verifying-{}", self.store.master_id()));
        let written = path.clone();
        run_cancellable(move |cancel| write(&written, made_at_ms, pieces, &scratch, cancel)).await??;
        self.check_mount(mount).await?;
        self.status.latest.store(now, Ordering::Relaxed);
        tracing::info!(file = %path.display(), "wrote and verified a rotating backup");
        let expired = expired(&earlier, now, self.config.keep).into_iter();
        let expired: Vec<PathBuf> = expired.map(|time| self.dir.join(file_name(cluster, time))).collect();
        run_cancellable(move |_| expired.iter().try_for_each(fs::remove_file)).await??;
        Ok(Duration::ZERO)
    }
}

/// Returns the `earlier` backups to delete so that `keep` backups remain, including the new backup `written`.
fn expired(earlier: &[u64], written: u64, keep: usize) -> Vec<u64> {
    let mut times: Vec<u64> = earlier.iter().copied().filter(|time| *time != written).chain([written]).collect();
    // A backup with a future time was written before the clock went back, so it must not outlast the newer ones.
    times.sort_unstable_by_key(|time| Reverse((*time <= written, *time)));
    Rotation::expired(times.into_iter().map(|time| (time, 0)), keep, u64::MAX)
}

/// Creates `dir` if it is missing, and returns the times of the backups of `cluster` in it.
fn list(dir: &Path, cluster: ClusterId) -> io::Result<Vec<u64>> {
    if !dir.exists() {
        create_data_dir(dir)?;
        sync_dir(parent_of(dir))?;
    }
    let mut times = Vec::new();
    for entry in fs::read_dir(dir)? {
        times.extend(entry?.file_name().to_str().and_then(|name| time_of(cluster, name)));
    }
    Ok(times)
}

/// Writes a backup to a temporary file, verifies it in `scratch`, and then renames it to `path`.
fn write(
    path: &Path,
    made_at_ms: u64,
    mut pieces: mpsc::Receiver<wire::SnapshotPiece>,
    scratch: &Path,
    cancel: &CancellationToken,
) -> Result<(), BackupError> {
    let mut file = BackupWriter::create(path, &wire::BackupHeader { made_at_ms, program: VERSION.to_owned() })?;
    while let Some(piece) = pieces.blocking_recv() {
        file.write(&piece)?;
    }
    let written = file.read_back().map_err(UnpackError::from)?;
    // Removing `scratch` below also cleans up any copy that a killed process left there.
    create_data_dir(scratch)?;
    let verified = verify_backup(written, scratch, cancel);
    fs::remove_dir_all(scratch)?;
    verified?;
    Ok(file.finish()?)
}

#[test]
fn oldest_backups_expire_but_never_the_new_one() {
    assert_eq!(expired(&[30, 10, 20], 40, 2), [20, 10]);
    assert_eq!(expired(&[30, 10], 40, 3), [0; 0]);
    assert_eq!(expired(&[90, 40, 80], 40, 1), [90, 80]);
    assert_eq!(expired(&[900, 910, 30], 40, 3), [900]);
}
