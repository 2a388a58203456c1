//! Keeps the cluster clock while this master is elected.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::agreement::{Agreement, ClockSample, date_at_election};
use super::election::{checked, plan_election};
use super::pace::Pace;
use super::records::{ClockRecord, Step, TOLERANCE_MS, signed};
use super::time::ClusterTime;
use crate::clock::{Clock, WallClock};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::stopping;
use crate::state::settings_record::whole_ms;
use crate::store::{Epoch, Store, StoreSession};

/// The longest interval between stored readings. An election loses the running time since the last one.
const STORE_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a master that no longer responds keeps its say.
const SAMPLE_VALIDITY: Duration = Duration::from_secs(10);
/// A wall clock is wrong if it differs from the date by more than this. Clocks that agree with the date never do.
const WRONG_BY_MS: u64 = 5000;

/// The cluster clock of one election. As a [`WallClock`], it returns the date.
pub(crate) struct ClusterClock {
    store: Arc<dyn Store>,
    host: Arc<dyn Clock>,
    /// The time of the election, and the reading that it stored.
    start: Instant,
    first: ClockRecord,
    inner: Mutex<Inner>,
}

struct Inner {
    pace: Pace,
    samples: Vec<ClockSample>,
    /// The sum of this election's steps.
    shift_ms: i64,
    /// Whether a step may be in the log, so that only the state has the right sum.
    is_stepping: bool,
    stored_at: Instant,
    /// The last time at which no step was pending, and the host's uptime then.
    uptime: (Instant, Option<Duration>),
}

/// A reading of this master's clocks.
struct Reading {
    now: Instant,
    date_ms: u64,
    run_ms: u64,
    /// The time of the majority, less this election's steps.
    agreement: Option<Agreement>,
    pending_step_ms: i64,
}

impl ClusterClock {
    /// Continues the clock in `epoch`, with `samples` of the other masters' clocks. No key may change before that.
    pub(crate) async fn start(
        store: Arc<dyn Store>,
        epoch: Epoch,
        host: Arc<dyn Clock>,
        samples: Vec<ClockSample>,
    ) -> Result<Self, Failure> {
        let (own_ms, start, uptime) = (host.unix_ms(), host.now(), host.uptime());
        let mut session = StoreSession::new(store.view()?);
        let first = plan_election(&mut session, epoch, |last_ms| date_at_election(own_ms, &samples, start, last_ms))?;
        store.commit(epoch, session.into_command()).await?;
        let pace = Pace::new(start, signed(first.date_ms));
        let inner = Inner { pace, samples, shift_ms: 0, is_stepping: false, stored_at: start, uptime: (start, uptime) };
        Ok(Self { store, host, start, first, inner: Mutex::new(inner) })
    }

    /// Reads the clock, with the steps in `state`. Pass a view: a session would conflict with each stored reading.
    pub(crate) fn read(&self, state: &State<'_>) -> Result<ClusterTime, StateError> {
        let (shift_ms, steps) = (ClockRecord::read(state)?.shift_ms, Step::read_all(state)?);
        let Reading { date_ms, run_ms, pending_step_ms, .. } = self.reading(&mut self.inner.lock(), shift_ms);
        Ok(ClusterTime::new(date_ms, run_ms, pending_step_ms, steps))
    }

    fn reading(&self, inner: &mut Inner, shift_ms: i64) -> Reading {
        let (own_ms, now) = (self.host.unix_ms(), self.host.now());
        let agreement = Agreement::find(own_ms, &inner.samples, now);
        let agreement = agreement.map(|found| Agreement { date_ms: found.date_ms - shift_ms, ..found });
        let agreed_ms = agreement.map(|found| found.date_ms);
        Reading {
            now,
            date_ms: (inner.pace.date_ms(now, agreed_ms) + shift_ms).max(0).unsigned_abs(),
            run_ms: self.first.run_ms + whole_ms(now - self.start),
            agreement,
            pending_step_ms: inner.pace.step_ms(now, agreed_ms),
        }
    }

    /// Returns how far a wall clock is ahead of the date, or 0 if it is right. Without `master`, reads the own one.
    pub(crate) fn error_ms(&self, master: Option<u64>) -> Option<i64> {
        let wall_ms = match master {
            None => Some(signed(self.host.unix_ms())),
            Some(id) => self.inner.lock().samples.iter().find(|it| it.master == id).map(|it| it.wall_ms_at(self.now())),
        };
        wall_ms.map(|wall| wall - signed(self.unix_ms())).map(|it| if it.unsigned_abs() > WRONG_BY_MS { it } else { 0 })
    }

    /// Returns the wrong clocks among `masters`, and the recent correction of the date.
    pub(crate) fn status(&self, time: &ClusterTime, masters: &[wire::MasterStatus]) -> wire::ClockStatus {
        let wrong = masters.iter().map(|master| wire::WrongClock {
            master: master.name.clone(),
            ahead_ms: self.error_ms((!master.elected).then_some(master.id)).unwrap_or(0),
        });
        let wrong = wrong.filter(|clock| clock.ahead_ms != 0).collect();
        wire::ClockStatus { wrong, corrected_ms: time.recent_correction_ms() }
    }

    /// Takes new `samples` of the other masters' clocks, and stores a reading or a step if one is due.
    pub(crate) async fn round(&self, samples: Vec<ClockSample>) -> Result<(), Failure> {
        self.add_samples(samples);
        let mut session = StoreSession::new(self.store.view()?);
        let stored_steps = Step::read_all(&State(&session))?;
        let mut steps = self.check_order(stored_steps.clone()).await?;
        let stored = ClockRecord::read(&State(&session))?;
        let (record, is_due) = self.advance(stored, &mut steps);
        if record.shift_ms != stored.shift_ms {
            // Changes of keys that were planned with the old date are planned again.
            KeyRules::read(&State(&session))?.write(&mut session);
            let step_ms = record.shift_ms - stored.shift_ms;
            tracing::warn!(step_ms, "the masters' clocks have jumped; the cluster's date follows, but ages do not");
        }
        if steps != stored_steps {
            Step::write_all(&mut session, steps)?;
        } else if !is_due {
            return Ok(());
        }
        record.write(&mut session);
        self.store.commit(Epoch(self.first.epoch), session.into_command()).await?;
        let mut inner = self.inner.lock();
        (inner.shift_ms, inner.is_stepping, inner.stored_at) = (record.shift_ms, false, self.now());
        Ok(())
    }

    fn add_samples(&self, new: Vec<ClockSample>) {
        let (mut inner, now) = (self.inner.lock(), self.now());
        inner.samples.retain(|old| now - old.at < SAMPLE_VALIDITY && new.iter().all(|it| it.master != old.master));
        inner.samples.extend(new);
    }

    /// Checks the parts of the timeline that older masters may have written.
    async fn check_order(&self, steps: Vec<Step>) -> Result<Vec<Step>, Failure> {
        if steps.iter().all(|step| step.unchecked.is_none()) {
            return Ok(steps);
        }
        let view = self.store.view()?;
        let check = move || steps.into_iter().map(|step| Ok(checked(&State(view.as_ref()), step)?)).collect();
        cairn_proto::spawn_blocking(check).await.map_err(|_| stopping())?
    }

    /// Confirms and extends `steps`. Returns the reading that follows `stored`, and whether it is due to be stored.
    fn advance(&self, stored: ClockRecord, steps: &mut Vec<Step>) -> (ClockRecord, bool) {
        let (mut inner, uptime) = (self.inner.lock(), self.host.uptime());
        let Reading { now, date_ms, run_ms, agreement, pending_step_ms } = self.reading(&mut inner, stored.shift_ms);
        let has_waited = inner.pace.adjust(now, agreement.map(|found| found.date_ms));
        // The monotonic clock stops while the host is suspended, but the uptime does not.
        let slept = uptime.zip(inner.uptime.1).map(|(new, old)| new.saturating_sub(old + (now - inner.uptime.0)));
        let has_slept = slept.is_some_and(|slept| signed(whole_ms(slept)).abs_diff(pending_step_ms) <= TOLERANCE_MS);
        let mut record = ClockRecord { date_ms, run_ms, ..stored };
        if pending_step_ms == 0 {
            inner.uptime = (now, uptime);
            for step in steps {
                step.is_confirmed |= agreement.is_some_and(|found| step.has_lasted(run_ms, found.clocks > 1));
            }
        } else if has_waited || has_slept {
            record.date_ms = date_ms.saturating_add_signed(pending_step_ms);
            record.shift_ms += pending_step_ms;
            steps.push(Step {
                run_ms,
                from_ms: date_ms,
                to_ms: record.date_ms,
                is_jump: !has_slept,
                ..Step::default()
            });
            inner.is_stepping = true;
        }
        // The first intervals are short, so that the running time advances despite frequent elections.
        (record, inner.is_stepping || now - inner.stored_at >= STORE_INTERVAL.min(inner.stored_at - self.start))
    }
}

impl WallClock for ClusterClock {
    fn unix_ms(&self) -> u64 {
        let mut inner = self.inner.lock();
        // If the record is unreadable, every change of a key fails too, so none is stored with the old date.
        if inner.is_stepping
            && let Ok(view) = self.store.view()
            && let Ok(stored) = ClockRecord::read(&State(view.as_ref()))
        {
            inner.shift_ms = stored.shift_ms;
        }
        let shift_ms = inner.shift_ms;
        self.reading(&mut inner, shift_ms).date_ms
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> Instant {
        self.host.now()
    }
}

impl fmt::Debug for ClusterClock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClusterClock").field("first", &self.first).finish_non_exhaustive()
    }
}
