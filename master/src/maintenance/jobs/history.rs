//! The job that keeps the history within its period and the free space, and thins out files that change often.

mod excess;
mod expiry;
mod lost;
mod space;
#[cfg(test)]
mod tests;
mod thinning;
mod unfinished;
mod uploads;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::wire::StatusScope;
use tokio::time::Instant;
use tonic::async_trait;

use excess::ExcessVersions;
use expiry::{DROPS_PER_SWEEP, SweepLimit, Swept, plan_sweep};
use lost::LostVersions;
pub(crate) use space::history_reserve_bytes;
use space::{HistorySize, Pacing, Shortfall};
use thinning::{DROPS_PER_COMMAND, RECENT_PERIOD, RECENT_VERSIONS_LIMIT, plan_thinning};
use unfinished::UnfinishedUpkeep;
use uploads::UploadCleanup;

use super::Repair;
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::cluster::status::{FigureReader, Hardware};
use crate::metadata::history::HistoryTimes;
use crate::state::backlog::FirstRecord;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{
    FormerPeriod, Horizon, Snapshot, TimelineRecord, VERSIONS_KEPT_WHOLE, history_period, update_recording,
};
use crate::state::job::{Job, JobSpec};
use crate::state::{State, damaged, decode, keys};
use crate::store::StoreSession;

/// Interval between rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of commands of one kind in a round.
const COMMANDS_PER_ROUND: usize = 256;
/// Number of changes after which a round examines no more keys for thinning.
const THINNED_CHANGES_PER_ROUND: usize = 65_536;
/// A version may be dropped for space this long before its grace period ends, so that its chunks are deleted no later
/// than without history.
const GRACE_LEAD: Duration = Duration::from_secs(2);
/// Time for which writers keep waiting after versions were dropped, while the nodes delete the chunks.
const DELETION_WAIT: Duration = Duration::from_secs(20);

/// The upkeep of the history.
pub(crate) struct HistoryUpkeep {
    context: Context,
    figures: Arc<FigureReader>,
    pacing: Pacing,
    lost: LostVersions,
    uploads: UploadCleanup,
    unfinished: UnfinishedUpkeep,
    excess: ExcessVersions,
    /// The last time at which a sweep released data. That of an earlier master counts as the time of the election.
    released_at: Instant,
    /// The log indexes up to which keys have been thinned after a change, and again when it was no longer recent. A key
    /// that an election lets the job miss is thinned after its next change.
    thinned_indexes: Option<[u64; 2]>,
    /// The timeline records that follow those two indexes, and the one that expires next.
    unthinned: [FirstRecord; 2],
    unswept: FirstRecord,
    oldest_deletion: FirstRecord,
}

impl HistoryUpkeep {
    /// Creates the job for a newly elected master.
    pub(crate) fn new(context: Context, figures: Arc<FigureReader>, repair: Arc<Repair>) -> Self {
        // Writers that are waiting for the previous master must keep waiting until the first round has decided.
        context.nodes.commands().reclaim().set_possible(true);
        let lost = LostVersions::new(context.clone(), repair);
        Self {
            unthinned: [(); 2].map(|()| FirstRecord::new(&context.ledger, keys::TIMELINE)),
            unswept: FirstRecord::new(&context.ledger, keys::TIMELINE),
            oldest_deletion: FirstRecord::new(&context.ledger, keys::DELETED),
            uploads: UploadCleanup::new(&context.ledger),
            unfinished: UnfinishedUpkeep::new(context.clone()),
            excess: ExcessVersions::new(context.ledger.clone()),
            figures,
            released_at: context.clock.now(),
            pacing: Pacing::default(),
            lost,
            thinned_indexes: None,
            context,
        }
    }

    /// Runs one bounded batch of each phase. Drops nothing while the state may be outdated.
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        self.end_temporary_snapshots().await?;
        update_recording(&self.context.ledger, self.context.clock.as_ref()).await?;
        if self.context.nodes.jobs_are_paused() {
            // The pause for the first heartbeats after an election is short, so writers keep waiting through it.
            let commands = self.context.nodes.commands();
            commands.reclaim().set_possible(!commands.guard().is_older());
            return Ok(());
        }
        self.unfinished.round().await?;
        self.sweep(SweepLimit::expired(self.period()?)).await?;
        self.free_space().await?;
        self.thin().await?;
        self.uploads.round(&self.context.ledger, &self.context.clock).await?;
        self.lost.round().await;
        Ok(())
    }

    /// Deletes the temporary snapshots of sessions that have ended.
    async fn end_temporary_snapshots(&self) -> Result<(), Failure> {
        let ended = ended_snapshots(&State(self.context.ledger.view()?.as_ref()))?;
        let plan = |session: &mut StoreSession, batch: &[Snapshot]| {
            Ok(batch.iter().try_for_each(|one| one.plan_end(session))?)
        };
        self.context.ledger.transact_batches(&ended, ended.len(), plan).await.map(drop)
    }

    /// Returns the period that applies. It reads one view, because a correction also deletes the former period.
    fn period(&self) -> Result<Duration, StateError> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let former = FormerPeriod::read(&state, &self.context.clock.read(&state)?)?;
        Ok(history_period(&state)?.unwrap_or_default().max(former.period))
    }

    fn time(&self) -> Result<ClusterTime, StateError> {
        self.context.clock.read(&State(self.context.ledger.view()?.as_ref()))
    }

    /// Returns whether a change that is at least `min_age` old has not been swept.
    fn can_sweep(&mut self, min_age: Duration) -> Result<bool, StateError> {
        let swept_index = Horizon::read(&State(self.context.ledger.view()?.as_ref()))?.swept_index;
        let time = self.time()?;
        Ok(next_change_age(&mut self.unswept, swept_index, &time)?.is_some_and(|age| age >= min_age))
    }

    /// Drops the oldest versions up to `limit`.
    async fn sweep(&mut self, limit: SweepLimit) -> Result<Swept, Failure> {
        let mut total = Swept::default();
        if !self.can_sweep(limit.min_age)? {
            return Ok(total);
        }
        for _ in 0..COMMANDS_PER_ROUND {
            let left = limit.after(total);
            let plan = |session: &mut StoreSession, drops| {
                let time = &self.context.clock.read(&State(session.view()))?;
                Ok(plan_sweep(session, time, left, drops)?)
            };
            let swept = self.context.ledger.transact_bounded(DROPS_PER_SWEEP, plan).await?.result;
            if swept.records == 0 {
                break;
            }
            total = Swept {
                records: total.records + swept.records,
                versions: total.versions + swept.versions,
                bytes: total.bytes.saturating_add(swept.bytes),
            };
        }
        if total.bytes > 0 {
            self.released_at = self.context.clock.now();
        }
        Ok(total)
    }

    /// Drops the oldest versions if space is short, and tells writers whether to wait for more.
    async fn free_space(&mut self) -> Result<(), Failure> {
        let view = self.context.ledger.view()?;
        let (settings, now) = (State(view.as_ref()).cluster_settings()?, self.context.clock.now());
        // Garbage collection would keep the data of younger versions anyway.
        let min_age = settings.collection_grace.saturating_sub(GRACE_LEAD);
        let released = keys::deleted(Horizon::read(&State(view.as_ref()))?.index);
        drop(view);
        let shortfall = Shortfall::of(&self.context.nodes, &settings.layout);
        // Whether a blob that an earlier sweep released still awaits garbage collection.
        let is_collecting =
            shortfall.exists() && self.oldest_deletion.find(keys::deleted(0))?.is_some_and(|(at, _)| at <= released);
        let (missing_bytes, counted_index) = (self.context.ledger.missing_bytes(), self.context.ledger.latest_index());
        let is_master_step_due = self.pacing.is_master_step_due(now, missing_bytes);
        let history = if shortfall.exists() || is_master_step_due {
            HistorySize::of(&self.figures.read(StatusScope::Capacity, &Hardware::of(&self.context.nodes), &[]).await?.0)
        } else {
            None
        };
        let limit = SweepLimit { is_early: true, ..SweepLimit::expired(min_age) };
        if is_master_step_due && let Some(versions) = history.and_then(|size| size.master_step(missing_bytes)) {
            let versions = self.sweep(SweepLimit { versions, ..limit }).await?.versions;
            if versions > 0 {
                tracing::warn!(versions, "dropped the oldest history because the masters' disks are nearly full");
            }
        }
        let excess_bytes = if shortfall.exists() { self.excess.bytes(now).await? } else { 0 };
        let history = history.map(|size| size.plus(excess_bytes));
        if let Some(bytes) = self.pacing.next_step(now, shortfall, is_collecting)
            && shortfall.is_relieved_by(history)
        {
            let swept = self.sweep(SweepLimit { bytes, ..limit }).await?;
            if swept.bytes > 0 {
                tracing::info!(bytes = swept.bytes, "dropped the oldest history because space is short");
            }
            if self.excess.release(now, bytes.saturating_sub(swept.bytes)).await? || swept.bytes > 0 {
                self.pacing.record_step(now, shortfall);
            }
        }
        let is_kept = shortfall.exceeds(history);
        self.context.nodes.commands().reclaim().set_kept_index(if is_kept { counted_index } else { 0 });
        let swept_index = Horizon::read(&State(self.context.ledger.view()?.as_ref()))?.swept_index;
        let is_deleting = swept_index > 0 && self.context.clock.now() < self.released_at + DELETION_WAIT;
        let is_deleting = is_deleting || self.excess.released_at.is_some_and(|time| now < time + DELETION_WAIT);
        let is_possible = is_deleting || (!is_kept && (excess_bytes > 0 || self.can_sweep(min_age)?));
        self.context.nodes.commands().reclaim().set_possible(is_possible);
        Ok(())
    }

    /// Thins the keys that have changed since the last round, and those with a change that is no longer recent.
    async fn thin(&mut self) -> Result<(), Failure> {
        let time = self.time()?;
        if let Some([after_present, after_aged]) = self.thinned_indexes
            && next_change_age(&mut self.unthinned[0], after_present, &time)?.is_none()
            && next_change_age(&mut self.unthinned[1], after_aged, &time)?.is_none_or(|age| age < RECENT_PERIOD)
        {
            return Ok(());
        }
        let view = self.context.ledger.view()?;
        let (state, present) = (State(view.as_ref()), view.applied_index());
        let aged = HistoryTimes::read(&state, &time)?.index_at_age(RECENT_PERIOD)?;
        drop(view);
        let [after_present, after_aged] = *self.thinned_indexes.get_or_insert([present, aged]);
        self.thinned_indexes = Some([
            self.thin_changed(after_present, present, RECENT_VERSIONS_LIMIT).await?,
            self.thin_changed(after_aged, aged, VERSIONS_KEPT_WHOLE).await?,
        ]);
        Ok(())
    }

    /// Thins the keys that [`crowded_keys`] finds, and returns the last log index examined.
    async fn thin_changed(&self, after: u64, through: u64, limit: usize) -> Result<u64, Failure> {
        if State(self.context.ledger.view()?.as_ref()).next_in_timeline(after)?.is_none_or(|(next, _)| next > through) {
            return Ok(after);
        }
        let (crowded, examined) =
            self.context.ledger.scan(0, move |state| Ok(crowded_keys(state, after, through, limit)?)).await?;
        for key in crowded {
            for _ in 0..COMMANDS_PER_ROUND {
                let plan = |session: &mut StoreSession, drops| {
                    let time = self.context.clock.read(&State(session.view()))?;
                    Ok(plan_thinning(session, &key, &time, drops)?)
                };
                match self.context.ledger.transact_bounded(DROPS_PER_COMMAND, plan).await {
                    Ok(done) if done.result => {}
                    Ok(_) => break,
                    // One damaged record must not stop the thinning of all other keys.
                    Err(Failure::State(StateError::Damaged(error))) => {
                        tracing::error!(%error, "cannot safely thin out the versions of a key; keeping them");
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(examined)
    }
}

#[async_trait]
impl Job for HistoryUpkeep {
    fn spec(&self) -> JobSpec {
        JobSpec::new("history upkeep", ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.round().await.map(|()| ROUND_INTERVAL)
    }
}

/// Returns the temporary snapshots whose sessions have ended.
fn ended_snapshots(state: &State<'_>) -> Result<Vec<Snapshot>, StateError> {
    let (prefix, mut ended) = (keys::temporary_snapshots(), Vec::new());
    state.each(&prefix, |at, _| {
        let session = keys::parse_number(&prefix, at).ok_or_else(|| damaged(at, &"invalid session id"))?;
        if !state.exists(&keys::session(SessionId(session)))? {
            ended.extend(Snapshot::read(state, at)?);
        }
        Ok(())
    })?;
    Ok(ended)
}

/// Returns the age of the first change in the `timeline` after log index `after`.
fn next_change_age(timeline: &mut FirstRecord, after: u64, time: &ClusterTime) -> Result<Option<Duration>, StateError> {
    let Some((at, value)) = timeline.find(keys::timeline(after + 1))? else { return Ok(None) };
    let index = keys::parse_number(keys::TIMELINE, &at).ok_or_else(|| damaged(&at, &"invalid log index"))?;
    Ok(Some(time.age(index, decode::<TimelineRecord>(&at, &value)?.at_ms)))
}

/// Returns the keys that changed after log index `after`, up to `through`, and have more than `limit` versions. Also
/// returns the last index examined.
fn crowded_keys(state: &State<'_>, after: u64, through: u64, limit: usize) -> Result<(Vec<String>, u64), StateError> {
    let records = state.timeline_through(after, through, THINNED_CHANGES_PER_ROUND)?;
    let through = records.last().map_or(after, |(index, _)| *index);
    let mut crowded = Vec::new();
    for key in records.into_iter().flat_map(|(_, record)| record.ended).collect::<BTreeSet<_>>() {
        let prefix = keys::versions(&key);
        if state.page(&prefix, &prefix, limit + 1)?.len() > limit {
            crowded.push(key);
        }
    }
    Ok((crowded, through))
}
