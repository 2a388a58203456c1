//! The period of a snapshot's lock, and its confirmation.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::records::check_lock_period;
use cairn_proto::values;
use cairn_proto::wire::LockSnapshotRequest;
use cairn_report::{Failure, duration_in_words, exact_duration, precise_time};

use crate::arguments::time_parser::parse_lock_span;
use crate::output::console;

/// The consequence of a lock, for previews.
pub(super) const CONSEQUENCE: &str = "not even an administrator can delete a locked snapshot or free its space";

/// Parses a duration into milliseconds.
pub(super) fn parse_ms(text: &str) -> Result<u64, String> {
    let duration = values::duration(text).map_err(|error| error.to_string())?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

/// Parses the period of a lock into milliseconds.
pub(super) fn parse_period(text: &str) -> Result<u64, String> {
    let period_ms = u64::try_from(parse_lock_span(text)?.as_millis()).unwrap_or(u64::MAX);
    check_lock_period(period_ms).map_err(|refusal| refusal.to_string())?;
    Ok(period_ms)
}

pub(super) fn period_text(period_ms: u64) -> String {
    exact_duration(Duration::from_millis(period_ms))
}

pub(super) fn period_in_words(period_ms: u64) -> String {
    duration_in_words(Duration::from_millis(period_ms))
}

/// Sends `request` if it `is_confirmed`. Returns false if the snapshot to lock is missing, or the one to create exists.
pub(super) async fn lock(client: &Client, request: LockSnapshotRequest, is_confirmed: bool) -> Result<bool, Failure> {
    let period = period_in_words(request.period_ms);
    if !is_confirmed {
        return Err(Failure::Unconfirmed(format!("this would lock the snapshot for {period}, and {CONSEQUENCE}")));
    }
    let Some(until_ms) = client.lock_snapshot(request).await? else { return Ok(false) };
    console::message(format_args!("The snapshot is locked until {}, for at least {period}", precise_time(until_ms)));
    Ok(true)
}
