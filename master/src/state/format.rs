//! The format of the state, and the gate for new formats.
//!
//! A master would misread the records of a later format, and could delete data that they use. So a feature may write
//! such records only once every master has reported support for them. Its first use raises the format of the state,
//! which masters without that support refuse. Until then, the masters can still be downgraded.

use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::transport::round_trips;
use tokio::time::{Instant, sleep};

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::{State, damaged};
use crate::store::{CLUSTER_KEY, OLDEST_STATE_FORMAT, StoreSession};

/// The format in which open files wait in queues, and unfinished versions belong to their names.
pub(crate) const OPEN_FILES_FORMAT: u8 = 12;

/// Maximum wait for a master's first report after it has joined, or after an election.
const REPORT_WAIT: Duration = round_trips(3);
/// Interval at which the reports are checked meanwhile.
const REPORT_POLL: Duration = Duration::from_millis(50);

/// Raises a state that an earlier release has written to [`OLDEST_STATE_FORMAT`]. Each format so far has only added
/// records, so no record changes. Repeating it has no effect.
pub(crate) async fn raise_to_oldest_format(ledger: &Ledger) -> Result<(), Failure> {
    let formats = ledger.member_formats();
    ledger.transact(|session| plan_use(session, OLDEST_STATE_FORMAT, &formats, "this release")).await.map(drop)
}

/// Plans the use of a `feature` that writes records of `format`: raises the state to that format, or fails unless all
/// masters support it.
pub(crate) fn plan_use(
    session: &mut StoreSession,
    format: u8,
    member_formats: &[Option<u32>],
    feature: &str,
) -> Result<(), Failure> {
    let found = State(session).0.get(CLUSTER_KEY)?.filter(|found| !found.value.is_empty());
    let value = found.ok_or_else(|| StateError::from(damaged(CLUSTER_KEY, &"the record is missing")))?.value;
    if value[0] >= format {
        return Ok(());
    }
    if !is_supported(format, member_formats) {
        let why = format!("{feature} needs support from all masters; start and upgrade them");
        return Err(Refusal::GroupRefused { why }.into());
    }
    session.put(CLUSTER_KEY, [&[format], &value[1..]].concat());
    Ok(())
}

/// Returns whether records of `format` may be written. A state that has the format needs no reports, so that a master
/// that is down disables nothing.
pub(crate) fn is_usable(state: State<'_>, format: u8, member_formats: &[Option<u32>]) -> Result<bool, StateError> {
    let stored = state.0.get(CLUSTER_KEY)?.and_then(|found| found.value.first().copied());
    Ok(stored >= Some(format) || is_supported(format, member_formats))
}

/// Waits briefly for the masters that have not reported yet, so that an administrator's first use of `format` is not
/// refused only because one has just joined. Returns whether the format may be used.
pub(crate) async fn wait_until_usable(ledger: &Ledger, format: u8) -> Result<bool, Failure> {
    let deadline = Instant::now() + REPORT_WAIT;
    loop {
        let formats = ledger.member_formats();
        let is_usable = is_usable(State(ledger.view()?.as_ref()), format, &formats)?;
        if is_usable || !formats.contains(&None) || Instant::now() >= deadline {
            return Ok(is_usable);
        }
        sleep(REPORT_POLL).await;
    }
}

/// Returns whether every master supports `format`. One that has not reported is known to support only the oldest
/// format, without which it cannot join the group.
fn is_supported(format: u8, member_formats: &[Option<u32>]) -> bool {
    member_formats.iter().all(|reported| reported.unwrap_or(OLDEST_STATE_FORMAT.into()) >= format.into())
}

#[cfg(test)]
mod tests {
    use super::{OLDEST_STATE_FORMAT, State, is_supported, is_usable, plan_use, raise_to_oldest_format};
    use crate::fakes::TestCluster;
    use crate::store::{CLUSTER_KEY, Command};

    const NEXT: u8 = OLDEST_STATE_FORMAT + 1;

    #[test]
    fn new_format_needs_a_report_from_every_master() {
        let (old, new) = (Some(OLDEST_STATE_FORMAT.into()), Some(NEXT.into()));
        assert!(is_supported(NEXT, &[new, new, new]));
        assert!(!is_supported(NEXT, &[new, new, old]));
        assert!(!is_supported(NEXT, &[new, new, None]));
        assert!(is_supported(OLDEST_STATE_FORMAT, &[new, old, None]));
    }

    #[tokio::test(start_paused = true)]
    async fn older_state_is_raised_once_and_keeps_its_cluster() {
        let world = TestCluster::new(0).await;
        let ledger = &world.leader.context.ledger;
        let stored = || ledger.view().unwrap().get(CLUSTER_KEY).unwrap().unwrap();
        let id = stored().value.slice(1..);
        let mut older = Command::new();
        older.put(CLUSTER_KEY, [&[3], id.as_ref()].concat());
        world.tamper(older).await;

        raise_to_oldest_format(ledger).await.unwrap();
        let raised = stored();
        assert_eq!(raised.value, [&[OLDEST_STATE_FORMAT], id.as_ref()].concat());
        raise_to_oldest_format(ledger).await.unwrap();
        assert_eq!(stored().version, raised.version);

        let refused = ledger.transact(|session| plan_use(session, NEXT, &[None], "a feature")).await.map(drop);
        assert!(refused.unwrap_err().to_string().contains("a feature needs support from all masters"));
        assert_eq!(stored().version, raised.version);

        let works_without_reports = || is_usable(State(ledger.view().unwrap().as_ref()), NEXT, &[None]).unwrap();
        assert!(!works_without_reports());
        ledger.transact(|session| plan_use(session, NEXT, &[Some(NEXT.into())], "a feature")).await.unwrap();
        assert!(works_without_reports());
    }
}
