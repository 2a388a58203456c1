//! The part of a renewal in which the master still votes and stores entries.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::MasterId;
use cairn_proto::{Backoff, spawn_blocking};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::fetch::Fetch;
use super::scrub::{check_reopens, pause_after, scrub};
use crate::store::disk::damage::{IF_DAMAGE_LASTS, set_marker};
use crate::store::raft::LogTables;
use crate::store::state::state_store::StateStore;
use crate::store::{
    FatalError, Group, LogWriting, MemberRole, MemberState, MemberStatus, ReadError, StoreOptions, run_cancellable,
};

/// Time from the start to the first scrub, which leaves the disk to the election.
const FIRST_SCRUB_DELAY: Duration = Duration::from_secs(10);
/// Interval at which a damaged master checks whether it leads and has a successor.
const STEP_DOWN_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds of the pause after a failed download, which doubles each time.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_mins(1);

/// The task that scrubs a running store. After damage, it gives up the leadership, downloads another master's state, and
/// stops the store, whose next start installs that state.
pub(crate) struct DamageMonitor {
    pub(crate) options: StoreOptions,
    pub(crate) disk: MasterId,
    /// The directory for checkpoints and downloads.
    pub(crate) incoming: PathBuf,
    pub(crate) group: Group,
    pub(crate) state: Arc<StateStore>,
    pub(crate) log: LogTables,
    pub(crate) failure: watch::Sender<Option<FatalError>>,
}

impl DamageMonitor {
    pub(crate) async fn run(self) {
        // Simulated time does not wait for other threads.
        let has_threads = self.options.log_writing != LogWriting::Inline;
        tokio::select! {
            biased;
            () = self.state.damage().found() => {}
            what = self.scrub_until_damage(), if has_threads => self.state.damage().record(&what),
        }
        if let Err(error) = self.state.set_auto_compaction(false) {
            tracing::warn!(%error, "cannot stop the compaction of the damaged state");
        }
        tokio::select! {
            () = self.avoid_leadership() => {}
            () = self.fetch_until_done() => {}
        }
        self.state.damage().allow_restart();
        let why = "it is damaged, and its next start installs the state of another master".to_owned();
        self.failure.send_replace(Some(FatalError { why }));
    }

    fn members(&self) -> Vec<MemberStatus> {
        self.group.members(self.options.lease.period)
    }

    /// Scrubs periodically, and returns the description of the first damage.
    async fn scrub_until_damage(&self) -> String {
        sleep(FIRST_SCRUB_DELAY).await;
        loop {
            let bytes = match self.scrub_once().await {
                Ok(bytes) => bytes,
                Err(ReadError::Damaged { what }) => return what,
                Err(error) => {
                    tracing::warn!(%error, "cannot verify this master's log and state; retrying");
                    0
                }
            };
            sleep(pause_after(bytes)).await;
        }
    }

    /// Returns the number of verified bytes. Skips a nearly full disk, because a checkpoint keeps obsolete tables.
    async fn scrub_once(&self) -> Result<u64, ReadError> {
        let room = self.members().into_iter().find(|status| status.disk == self.disk).and_then(|own| own.room);
        let has_space = room.is_some_and(|room| room.free_bytes >= room.warning_bytes);
        let Some(log) = self.log.database().filter(|_| has_space) else { return Ok(0) };
        let (state, scratch) = (self.state.current(), self.incoming.clone());
        let both =
            run_cancellable(
                move |cancel| Ok(scrub(&log, &scratch, cancel)? + scrub(state.tables(), &scratch, cancel)?),
            );
        both.await.map_err(|error| ReadError::Database { why: error.to_string() })?
    }

    /// Transfers the leadership whenever an intact voter responds. This master still stands for election, because no
    /// other may be able to win. Never returns.
    async fn avoid_leadership(&self) {
        loop {
            let leads = *self.group.leads().borrow();
            let mut intact = self.members();
            intact.retain(|status| status.role == MemberRole::Voter && status.state == MemberState::Active);
            intact.retain(|status| !self.group.is_damaged(status.member.id));
            let best = intact.iter().max_by_key(|status| status.applied_index).map(|status| status.member.id);
            if leads
                && let Some(successor) = best
                && self.group.transfer_leadership(successor).await
            {
                tracing::info!(successor, "transferred leadership because this master is damaged");
            }
            sleep(STEP_DOWN_INTERVAL).await;
        }
    }

    async fn fetch_until_done(&self) {
        let mut backoff = Backoff::new(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE);
        loop {
            let begun = Instant::now();
            let Err(error) = self.fetch().await else { return };
            tracing::error!(%error, "cannot renew this damaged master; if this lasts after a restart, {IF_DAMAGE_LASTS}");
            // Each attempt may make the other masters read their whole state.
            sleep(backoff.next_delay().max(begun.elapsed())).await;
        }
    }

    async fn fetch(&self) -> io::Result<()> {
        let (log, scratch, root) = (self.log.database(), self.incoming.clone(), self.options.dir.clone());
        let prepare = move || {
            // A master that could not start again is more useful while it keeps voting.
            log.map_or(Ok(()), |log| check_reopens(&log, &scratch)).map_err(io::Error::other)?;
            // The first attempt to write the marker may have failed.
            set_marker(&root)
        };
        spawn_blocking(prepare).await??;
        let fetch = Fetch {
            options: &self.options,
            disk: self.disk,
            purged_index: self.group.log_size().purged_index,
            incoming: self.incoming.clone(),
            states: self.state.directory().clone(),
        };
        fetch.run(self.members().into_iter().map(|status| status.member.address).collect()).await
    }
}
