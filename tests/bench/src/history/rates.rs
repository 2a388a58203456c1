//! Measurement of creates and deletes with the history off and on.

use std::fmt;
use std::time::Duration;

use cairn_fs::client::Precondition;
use cairn_tests::numbered_keys::{create_file, for_each, key};
use cairn_tests::{DevCluster, wait};
use serde::Serialize;
use serde_json::Value;

use super::{HistoryBenchError, HistoryOptions, spread};
use crate::spread::Spread;

/// Timeout for a change of the setting to take effect, including expiry and garbage collection.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(3);

/// Longer than the deletes of a round, so that garbage collection does not slow them while the history is off. Each
/// round waits this long twice.
const COLLECTION_GRACE: &str = "4s";

/// The rates of one operation, per second.
#[derive(Debug, Serialize)]
pub(super) struct RateResult {
    pub(super) operation: &'static str,
    pub(super) history_off: Spread,
    pub(super) history_on: Spread,
}

/// Returns the rates of creates and of deletes. Uses key numbers from `options.keys` on.
pub(super) fn measure(
    cluster: &DevCluster,
    options: &HistoryOptions,
    progress: &mut dyn FnMut(fmt::Arguments<'_>),
) -> Result<[RateResult; 2], HistoryBenchError> {
    cluster.run(&["settings", "set", "--collection-grace", COLLECTION_GRACE]).expect_success();
    let (masters, mut next) = (cluster.addresses(), options.keys);
    // Both are indexed by whether the history is on.
    let (mut create_rates, mut delete_rates) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for round in 1..=options.rounds {
        // The order alternates, so that a drift of the machine's speed favours neither setting.
        for is_on in [round.is_multiple_of(2), !round.is_multiple_of(2)] {
            turn_history_off(cluster);
            if is_on {
                turn_history_on(cluster);
            }
            let numbers = next..next + options.files;
            next = numbers.end;
            let created = for_each(&masters, numbers.clone(), |client, number| create_file(client, number, &[]))?;
            let deleted = for_each(&masters, numbers, |client, number| async move {
                client.delete(&key(number), Precondition::None).await
            })?;
            let (kept, expected) = (history_status(cluster)["versions"].take(), if is_on { options.files } else { 0 });
            if kept != expected {
                return Err(HistoryBenchError::Wrong(format!("expected {expected} versions, but found {kept}")));
            }
            let [created, deleted] = [created, deleted].map(|took| f64::from(options.files) / took.as_secs_f64());
            let setting = if is_on { "on" } else { "off" };
            progress(format_args!(
                "round {round}, history {setting:3}: {created:6.0} creates/s, {deleted:6.0} deletes/s"
            ));
            create_rates[usize::from(is_on)].push(created);
            delete_rates[usize::from(is_on)].push(deleted);
        }
    }
    Ok([("creates", create_rates), ("deletes", delete_rates)].map(|(operation, [off, on])| RateResult {
        operation,
        history_off: spread(&off),
        history_on: spread(&on),
    }))
}

/// Turns the history off and waits for expiry and garbage collection, which would slow the next measurement.
fn turn_history_off(cluster: &DevCluster) {
    cluster.run(&["settings", "set", "--history", "off"]).expect_success();
    wait::until_true("all versions have expired", SETTLE_TIMEOUT, || history_status(cluster)["versions"] == 0);
    cluster.wait_clean(SETTLE_TIMEOUT);
}

/// Turns the history on and waits until the masters record it.
pub(super) fn turn_history_on(cluster: &DevCluster) {
    cluster.run(&["settings", "set", "--history", "1d"]).expect_success();
    wait::until_true("the history starts", SETTLE_TIMEOUT, || history_status(cluster)["oldest"].is_string());
}

fn history_status(cluster: &DevCluster) -> Value {
    cluster.run(&["status", "--json"]).expect_success().json::<Value>()["history"].take()
}
