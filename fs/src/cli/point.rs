//! The option `--at`, which names a point in the history.

use std::sync::Arc;

use cairn_proto::records::{Key, check_snapshot_name};
use cairn_proto::values;
use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};
use clap::Args;

use crate::cli::output::Failure;
use crate::client::{Client, ClientError, FoundBlob, KeyVersion, KeyView, Point};

/// The prefix of a point that is the number of a version, as `cairn versions` shows it.
pub(crate) const VERSION_PREFIX: &str = "version:";
/// The accepted forms of a point, for help texts and errors.
pub(crate) const POINT_FORMS: &str = "a span before now (10m), a local time (2026-01-31 14:05, or 14:05 for today), a time with a zone \
     (2026-01-31T14:05:00Z), a snapshot's name, or version:N from cairn versions";

/// The option of the commands that can read a past state.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AtArguments {
    #[arg(long, value_name = "POINT", value_parser = parse_point, help = format!("Read the files as they were at POINT: {POINT_FORMS}"))]
    at: Option<Point>,
}

impl AtArguments {
    pub(crate) fn point(&self) -> Option<&Point> {
        self.at.as_ref()
    }

    /// Returns a view of the requested state, or of the present.
    pub(crate) async fn view(&self, client: &Client) -> Result<KeyView, Failure> {
        Ok(match &self.at {
            Some(point) => client.view_at(point).await?,
            None => client.view(),
        })
    }

    /// Looks up the blob of `key` in `view`, which is the result of [`Self::view`].
    pub(crate) async fn find(&self, view: &KeyView, key: &Key) -> Result<Arc<FoundBlob>, Failure> {
        let found = if let Some(refused) = refused_version(view.client(), key, self.point()).await? {
            view.client().look_up_version(&refused).await?
        } else {
            let found = view.look_up(key).await?;
            check_version(view.client(), key, self.point()).await?;
            found
        };
        Ok(Arc::new(found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?))
    }
}

/// Returns the refused version of `key` whose number is `point`, if there is one.
async fn refused_version(client: &Client, key: &Key, point: Option<&Point>) -> Result<Option<KeyVersion>, Failure> {
    let Some(Point::Index(index)) = point else { return Ok(None) };
    Ok(client.refused_versions(key).await?.into_iter().find(|version| version.since_index == *index))
}

/// Fails if `point` is a version number and `key` has no such version. The state at that log index may then show another
/// version of the key, because the requested one was thinned out.
pub(crate) async fn check_version(client: &Client, key: &Key, point: Option<&Point>) -> Result<(), Failure> {
    let Some(Point::Index(index)) = point else { return Ok(()) };
    if client.versions(key).await?.iter().any(|version| version.since_index == *index) {
        return Ok(());
    }
    if refused_version(client, key, point).await?.is_some() {
        let why = format!("{VERSION_PREFIX}{index} was refused and never current; read it with cairn get --at");
        return Err(Failure::NotFound(why));
    }
    Err(Failure::NotFound(format!("the history of this key has no {VERSION_PREFIX}{index} (cairn versions)")))
}

/// Parses a point. A time without a zone is local.
pub(crate) fn parse_point(text: &str) -> Result<Point, String> {
    parse_in_zone(text.trim(), &Local::now())
}

fn parse_in_zone<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<Point, String> {
    let invalid = || format!("{text:?} is not a point in the history; write {POINT_FORMS}");
    if let Some(number) = text.strip_prefix(VERSION_PREFIX) {
        return number.parse().ok().filter(|index| *index > 0).map(Point::Index).ok_or_else(invalid);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        // A float would round some times to the previous millisecond.
        let since_1970 = DateTime::parse_from_str(&format!("{seconds} +0000"), "%s%.f %z").ok();
        return since_1970.map(|time| Point::Time(time.into())).ok_or_else(invalid);
    }
    if check_snapshot_name(text).is_ok() {
        return Ok(Point::Snapshot(text.to_owned()));
    }
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(invalid());
    }
    if !text.contains(['-', ':']) {
        let span = values::duration(text.strip_suffix("ago").unwrap_or(text));
        return span.map(Point::Ago).map_err(|error| error.to_string());
    }
    // `date -Ins` writes a decimal comma.
    let time = text.to_ascii_uppercase().replacen('T', " ", 1).replace(',', ".");
    let zoned = ["%F %T%.f%#z", "%F %R%#z"].into_iter().find_map(|form| DateTime::parse_from_str(&time, form).ok());
    if let Some(zoned) = zoned {
        return Ok(Point::Time(zoned.into()));
    }
    let local = parse_local(&time, now.date_naive()).ok_or_else(invalid)?;
    let unclear = || format!("{text:?} occurs twice or not at all in the local time zone; add a zone, such as +01:00");
    now.timezone().from_local_datetime(&local).single().map(|time| Point::Time(time.into())).ok_or_else(unclear)
}

/// Parses a date, a time of `today`, or both.
fn parse_local(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let (date, time) = NaiveDate::parse_and_remainder(text, "%F").unwrap_or((today, text));
    if time.is_empty() {
        return Some(date.and_time(NaiveTime::MIN));
    }
    ["%T%.f", "%R"]
        .into_iter()
        .find_map(|form| NaiveTime::parse_from_str(time.trim(), form).ok())
        .map(|time| date.and_time(time))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{DateTime, Point, parse_in_zone};

    /// 2026-01-31T12:00:00Z
    const NOON: u64 = 1_769_860_800;

    fn parse(text: &str) -> Result<Point, String> {
        parse_in_zone(text, &DateTime::parse_from_rfc3339("2026-01-31T20:00:00+02:00").unwrap())
    }

    fn at(seconds: u64, milliseconds: u64) -> Point {
        Point::Time(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_millis(milliseconds))
    }

    #[test]
    fn times_are_local_unless_they_have_a_zone() {
        let noon =
            ["2026-01-31T12:00:00Z", "2026-01-31 13:00+01:00", "2026-01-31t14:00", "14:00", "14:00:00", "@1769860800"];
        for text in noon {
            assert_eq!(parse(text), Ok(at(NOON, 0)), "{text}");
        }
        for text in ["2026-01-31T12:00:00,250000000+00:00", "2026-01-31 14:00:00.25", "@1769860800.25"] {
            assert_eq!(parse(text), Ok(at(NOON, 250)), "{text}");
        }
        assert_eq!(parse("@1769860800.123"), Ok(at(NOON, 123)));
        assert_eq!(parse("2026-01-31"), Ok(at(NOON - 14 * 3600, 0)));
    }

    #[test]
    fn spans_snapshots_and_versions_cannot_be_confused() {
        for text in ["90m", "1h 30m", "90 minutes ago"] {
            assert_eq!(parse(text), Ok(Point::Ago(Duration::from_mins(90))), "{text}");
        }
        assert_eq!(parse("daily-2026-01-31"), Ok(Point::Snapshot("daily-2026-01-31".to_owned())));
        assert_eq!(parse("version:12"), Ok(Point::Index(12)));
        for text in
            ["", "10", "-10m", "2026-02-30", "25:00", "version:0", "version:x", "@-1", "@1e99", "a b", "31/01/2026"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
