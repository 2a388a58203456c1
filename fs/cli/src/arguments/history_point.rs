//! The option `--at`, which names a point in the history.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, FoundBlob, KeyView, Point, Scope};
use cairn_proto::records::{Key, VersionId, VersionedPoint, check_snapshot_name};
use cairn_proto::values;
use cairn_report::Failure;
use cairn_undo::object_versions::find_version;
use cairn_undo::{Exactness, STATE_PREFIX, VERSION_PREFIX, VERSIONED_PREFIX, check_version, uncommitted_version};
use chrono::{DateTime, Local, TimeZone};
use clap::Args;

use crate::arguments::time_parser::parse_time;
use crate::names::Name;
use crate::output::ConsoleReporter;

/// The accepted forms of a point, for help texts and errors.
pub(crate) const POINT_FORMS: &str = "now, a span before now (10m, yesterday), a local time (2026-01-31 14:05, Jan 31 14:05, \
     2:05 PM, or today for midnight), a time with a zone (2026-01-31 14:05 UTC, or the output of date in English), \
     a snapshot's name, point:N from cairn changes, version:N from cairn versions, or versioned:TIME for the \
     versions in a bucket with versioning";

/// The option that accepts a past state which is no longer exact.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct InexactArgument {
    /// Continue if the history no longer has the exact state of some files at POINT; those are then older, or missing
    #[arg(long)]
    inexact: bool,
}

impl InexactArgument {
    pub(crate) const fn exactness(self) -> Exactness {
        Exactness::waived_if(self.inexact)
    }
}

/// The options of the commands that can read a past state.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AtArguments {
    #[arg(long, value_name = "POINT", value_parser = parse_point, help = format!("Read the files as they were at POINT: {POINT_FORMS}"))]
    at: Option<Point>,

    #[command(flatten)]
    inexact: InexactArgument,
}

impl AtArguments {
    pub(crate) fn point(&self) -> Option<&Point> {
        self.at.as_ref()
    }

    pub(crate) const fn exactness(&self) -> Exactness {
        self.inexact.exactness()
    }

    /// Fails if the state of a key in `scope` is no longer known, unless the user has accepted that.
    pub(crate) async fn check_exact(&self, view: &KeyView, scope: Scope<'_>) -> Result<(), Failure> {
        self.exactness().check(view, scope, &ConsoleReporter).await.map(drop)
    }

    /// Returns a view of the requested state, or of the present, for the keys that begin with `start`.
    pub(crate) async fn view(&self, client: &Client, start: &str) -> Result<KeyView, Failure> {
        Ok(match &self.at {
            Some(point) => client.view_under(start, point).await?,
            None => client.view(),
        })
    }

    /// Works like [`Self::view`], for the file `key`. Its unfinished versions need no history.
    pub(crate) async fn view_of_file(&self, client: &Client, key: &str) -> Result<KeyView, Failure> {
        match Key::try_from(key) {
            Ok(key) if uncommitted_version(client, &key, self.point()).await?.is_some() => Ok(client.view()),
            _ => self.view(client, key).await,
        }
    }

    /// Looks up the blob of `key` in `view`, which is the result of [`Self::view_of_file`].
    pub(crate) async fn find(&self, view: &KeyView, key: &Key) -> Result<Arc<FoundBlob>, Failure> {
        let found = if let Some(version) = uncommitted_version(view.client(), key, self.point()).await? {
            view.client().look_up_version(&version).await?
        } else {
            let found = view.look_up(key).await?;
            check_version(view.client(), key, self.point()).await?;
            if !matches!(self.at, Some(Point::Index(_))) {
                self.check_exact(view, Scope::Key(key)).await?;
            }
            found
        };
        Ok(Arc::new(found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?))
    }
}

/// The options that select the version of a file to read.
#[derive(Debug, Args)]
pub(crate) struct SourceArguments {
    #[command(flatten)]
    pub(crate) at: AtArguments,

    /// Read this version of a key in a bucket with versioning; `cairn versions` lists the ids
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    version_id: Option<VersionId>,
}

impl SourceArguments {
    /// Returns the key of the file `name`. A directory may have its path now, if the file is read from the past.
    pub(crate) fn key_of(&self, name: &Name) -> Result<Key, Failure> {
        if self.selects_past() { Ok(name.key()?) } else { name.file() }
    }

    pub(crate) const fn selects_past(&self) -> bool {
        self.at.at.is_some() || self.version_id.is_some()
    }

    /// Looks up the selected blob of `key`. `view` is the result of [`AtArguments::view`].
    pub(crate) async fn find(&self, view: &KeyView, key: &Key) -> Result<Arc<FoundBlob>, Failure> {
        match self.version_id {
            Some(id) => find_version(view.client(), key, id).await,
            None => self.at.find(view, key).await,
        }
    }
}

/// Returns the state at `since`, with which the keys of `view` that begin with `start` are compared.
pub(crate) async fn earlier_view(
    view: &KeyView,
    start: &str,
    since: Option<&Point>,
) -> Result<Option<KeyView>, Failure> {
    let Some(since) = since else { return Ok(None) };
    let earlier = view.client().view_under(start, since).await?;
    // The index of a state of object versions is no log index.
    let log_index = |view: &KeyView| view.index().filter(|index| VersionedPoint::of_index(*index).is_none());
    if log_index(&earlier).zip(log_index(view)).is_some_and(|(earlier, later)| earlier > later) {
        return Err(Failure::usage("the point to compare with is later than --at; exchange the two"));
    }
    Ok(Some(earlier))
}

/// Parses a point. A time without a zone is local.
pub(crate) fn parse_point(text: &str) -> Result<Point, String> {
    parse_in_zone(text.trim(), &Local::now())
}

fn parse_in_zone<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<Point, String> {
    let invalid = || format!("{text:?} is not a point in the history; write {POINT_FORMS}");
    let index = |number: &str| number.parse::<u64>().ok().filter(|index| *index > 0).ok_or_else(invalid);
    if let Some(number) = text.strip_prefix(VERSION_PREFIX) {
        return index(number).map(Point::Index);
    }
    if let Some(number) = text.strip_prefix(STATE_PREFIX) {
        return index(number).map(Point::State);
    }
    if let Some(time) = text.strip_prefix(VERSIONED_PREFIX) {
        let time = named_time(time, now).map_or_else(|| parse_in_zone(time.trim_start(), now), Ok)?;
        let is_time = matches!(time, Point::Time(_) | Point::Ago(_));
        return is_time.then(|| Point::Versioned(Box::new(time))).ok_or_else(invalid);
    }
    if text == "yesterday" {
        return Ok(Point::Yesterday);
    }
    if check_snapshot_name(text).is_ok() {
        return Ok(match named_time(text, now) {
            Some(time) => Point::SnapshotOr(text.to_owned(), Box::new(time)),
            None => Point::Snapshot(text.to_owned()),
        });
    }
    if let Some(time) = parse_time(text, now)? {
        return Ok(Point::Time(time));
    }
    if text.starts_with(|first: char| first.is_ascii_digit()) && !text.contains(['-', ':']) {
        let span = values::duration(text.strip_suffix("ago").unwrap_or(text));
        return span.map(Point::Ago).map_err(|error| error.to_string());
    }
    Err(invalid())
}

/// Returns the time that `word` names, if any.
fn named_time<Zone: TimeZone>(word: &str, now: &DateTime<Zone>) -> Option<Point> {
    let today_at = |hour| now.date_naive().and_hms_opt(hour, 0, 0)?.and_local_timezone(now.timezone()).earliest();
    match word.to_ascii_lowercase().as_str() {
        "now" => Some(Point::Ago(Duration::ZERO)),
        "yesterday" => Some(Point::Ago(Duration::from_hours(24))),
        // Some zones skip midnight when summer time begins.
        "today" => today_at(0).or_else(|| today_at(1)).map(|start| Point::Time(start.into())),
        _ => None,
    }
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
    fn printed_times_and_named_days_are_accepted() {
        let printed = ["2026-01-31 12:00:00Z", "2026-01-31T12-00-00.000Z", "2026-01-31 12:00:00 UTC"];
        for text in printed.into_iter().chain(["12:00 utc", "2026-01-31 07:00:00 -0500", "today 14:00"]) {
            assert_eq!(parse(text), Ok(at(NOON, 0)), "{text}");
        }
        assert_eq!(parse("2026-01-31 UTC"), Ok(at(NOON - 12 * 3600, 0)));
        assert_eq!(parse("yesterday 14:00"), Ok(at(NOON - 24 * 3600, 0)));
        assert_eq!([parse("yesterday"), parse("point:7")], [Ok(Point::Yesterday), Ok(Point::State(7))]);
        for text in ["26-12-27", "20-12-27Z", "26-12-27 10:00Z", "2026-01-31-05", "12:00 ABC", "12:00 UTC+2", "+01:00"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn spans_snapshots_and_versions_cannot_be_confused() {
        for text in ["90m", "1h 30m", "90 minutes ago"] {
            assert_eq!(parse(text), Ok(Point::Ago(Duration::from_mins(90))), "{text}");
        }
        assert_eq!(parse("daily-2026-01-31"), Ok(Point::Snapshot("daily-2026-01-31".to_owned())));
        assert_eq!(parse("2 pm"), Ok(at(NOON, 0)));
        for (word, time) in [("now", Point::Ago(Duration::ZERO)), ("Today", at(NOON - 14 * 3600, 0))] {
            assert_eq!(parse(word), Ok(Point::SnapshotOr(word.to_owned(), Box::new(time))));
        }
        assert_eq!(parse("version:12"), Ok(Point::Index(12)));
        assert_eq!(parse("versioned:14:00"), Ok(Point::Versioned(Box::new(at(NOON, 0)))));
        assert!(parse("versioned:daily").is_err() && parse("versioned:point:1").is_err());
        for text in
            ["", "10", "-10m", "2026-02-30", "25:00", "version:0", "version:x", "@-1", "@1e99", "a b", "31/01/2026"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
