//! Plans the commands on locks and schedules.

use cairn_proto::{Refusal, wire};

use crate::metadata::history::{SNAPSHOTS_LIMIT, claimed_snapshots, plan_create};
use crate::state::cluster_clock::{ClusterTime, Deadline};
use crate::state::failure::Failure;
use crate::state::history::{Schedule, Snapshot, Snapshots};
use crate::state::key_rules::KeyRules;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of snapshots that one command deletes.
const DELETIONS_PER_COMMAND: usize = 16;

/// Locks the snapshot `name` until at least `until`, and returns it if it exists.
pub(super) fn plan_lock(session: &mut StoreSession, name: &str, until: Deadline) -> Result<Option<Snapshot>, Failure> {
    let Some(found) = Snapshot::read(&State(session), &keys::snapshot(name))? else { return Ok(None) };
    let later = until.at_least(found.locked_until.unwrap_or_default());
    let locked = Snapshot { locked_until: Some(later), ..found };
    locked.plan_write(session)?;
    Ok(Some(locked))
}

/// Sets the schedule `name`, or removes it if there is no `rule`. Returns whether it existed.
pub(super) fn plan_schedule(
    session: &mut StoreSession,
    name: &str,
    rule: Option<&wire::SnapshotSchedule>,
    now_ms: u64,
) -> Result<bool, Failure> {
    let old = Schedule::read(&State(session), name)?;
    match rule {
        _ if rule == old.as_ref().map(|old| &old.rule) => {}
        None => session.delete(Schedule::store_key(name)),
        Some(rule) => {
            let before = claimed_snapshots(&State(session))?;
            let skipped_runs = old.as_ref().map_or(0, |old| old.skipped_by(now_ms));
            Schedule { name: name.to_owned(), rule: rule.clone(), due_ms: now_ms, skipped_runs }.write(session);
            let after = claimed_snapshots(&State(session))?;
            if after > SNAPSHOTS_LIMIT.max(before) {
                let why = format!(
                    "with this schedule, the cluster would need {after} snapshots, but the limit is {SNAPSHOTS_LIMIT}; \
                     choose a longer interval or a shorter lock, or keep fewer"
                );
                return Err(Refusal::GroupRefused { why }.into());
            }
            // A concurrent request must count the new reservation.
            KeyRules::read(&State(session))?.write(session);
        }
    }
    Ok(old.is_some())
}

/// Takes the next snapshot of `schedule`, which the caller has read from `session`. Returns the snapshot's name.
pub(super) fn plan_run(
    session: &mut StoreSession,
    schedule: Schedule,
    now: &ClusterTime,
) -> Result<Option<String>, Failure> {
    let snapshot = schedule.next_snapshot(&Snapshots::read(&State(session))?, now);
    let is_created = plan_create(session, &snapshot)?;
    let (due_ms, skipped_runs) = (schedule.tick_after(now.date_ms), schedule.skipped_by(now.date_ms));
    Schedule { due_ms, skipped_runs, ..schedule }.write(session);
    Ok(is_created.then_some(snapshot.name))
}

/// Deletes the oldest surplus snapshots of one schedule, and returns their names. Those of several schedules may be far
/// apart, and the expiry would examine all versions between them.
pub(super) fn plan_rotation(session: &mut StoreSession, now: &ClusterTime) -> Result<Vec<String>, Failure> {
    let (all, schedules) = (Snapshots::read(&State(session))?, Schedule::read_all(&State(session))?);
    let Some(fullest) = schedules.iter().max_by_key(|one| one.surplus(&all, now).len()) else { return Ok(Vec::new()) };
    // Scans add no conditions, and a removed schedule must delete nothing.
    session.committed_version(&Schedule::store_key(&fullest.name))?;
    let surplus = fullest.surplus(&all, now).into_iter().take(DELETIONS_PER_COMMAND);
    surplus.map(|one| one.plan_delete(session, now).map(|()| one.name.clone())).collect()
}
