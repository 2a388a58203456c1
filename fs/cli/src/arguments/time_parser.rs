//! The parser of the dates and times in all options.

mod fields;
mod zone_name;

use std::time::{Duration, SystemTime};

use cairn_proto::values;
use chrono::{DateTime, Datelike, NaiveDate, TimeDelta, TimeZone};

use fields::{Fields, GivenZone};

/// Parses a day, a time of day or both, with an optional zone, or `@` and seconds since 1970. The defaults are today,
/// midnight, the zone of `now`, and the last year in which the day occurred. Returns `None` if `text` has another form,
/// and fails if it is ambiguous.
pub(crate) fn parse_time<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<Option<SystemTime>, String> {
    // A log from another zone may already show tomorrow's date.
    parse(text, now, |month_and_day, today| {
        let tomorrow = today + TimeDelta::days(1);
        tomorrow.year() - i32::from(month_and_day > (tomorrow.month(), tomorrow.day()))
    })
}

/// Like [`parse_time`], but a day without a year is its next occurrence.
pub(crate) fn parse_future_time<Zone: TimeZone>(
    text: &str,
    now: &DateTime<Zone>,
) -> Result<Option<SystemTime>, String> {
    parse(text, now, |month_and_day, today| today.year() + i32::from(month_and_day < (today.month(), today.day())))
}

/// Parses the length of a lock. Refuses `3m`, which protects nothing if it is meant as months.
pub(crate) fn parse_lock_span(text: &str) -> Result<Duration, String> {
    let span = values::duration(text).map_err(|error| error.to_string())?;
    if text.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "m") {
        return Err("the unit m is ambiguous here; write min or months".to_owned());
    }
    Ok(span)
}

/// Returns the year for a month and day, given today's date.
type DefaultYear = fn((u32, u32), NaiveDate) -> i32;

fn parse<Zone: TimeZone>(text: &str, now: &DateTime<Zone>, year: DefaultYear) -> Result<Option<SystemTime>, String> {
    if let Some(seconds) = text.strip_prefix('@') {
        // A float would round some times to the previous millisecond.
        return Ok(DateTime::parse_from_str(&format!("{seconds} +0000"), "%s%.f %z").ok().map(Into::into));
    }
    let is_date = |form| NaiveDate::parse_and_remainder(text, form).is_ok();
    if ["%d-%m-%Y", "%y-%m-%d", "%m-%d-%Y", "%d/%m/%Y", "%m/%d/%Y", "%d.%m.%Y"].into_iter().any(is_date) {
        return Err(format!("{text:?} is ambiguous; begin with a year of four digits, as in 2026-01-31"));
    }
    let Some(fields) = Fields::parse(text) else { return Ok(None) };
    let today = match &fields.zone {
        Some(GivenZone::Offset(offset)) => now.with_timezone(offset).date_naive(),
        _ => now.date_naive(),
    };
    let Some(date) = date_of(&fields, today, year) else { return Ok(None) };
    if fields.weekday.is_some_and(|weekday| weekday != date.weekday()) {
        return Err(format!("{text:?} has the wrong day of the week; {date} is a {}", date.format("%A")));
    }
    let local = date.and_time(fields.time.unwrap_or_default());
    let instant: Option<SystemTime> = match &fields.zone {
        Some(GivenZone::Offset(offset)) => offset.from_local_datetime(&local).single().map(Into::into),
        Some(GivenZone::Name(name)) => Some(zone_name::resolve(local, name).ok_or_else(|| {
            format!("{name} does not identify the local time zone at that time; write UTC or an offset, such as +01:00")
        })?),
        None => now.timezone().from_local_datetime(&local).single().map(Into::into),
    };
    let unclear = || format!("{text:?} occurs twice or not at all in the local time zone; add a zone, such as +01:00");
    instant.map(Some).ok_or_else(unclear)
}

/// Returns `None` unless the fields name exactly one day.
fn date_of(fields: &Fields, today: NaiveDate, default_year: DefaultYear) -> Option<NaiveDate> {
    match *fields {
        Fields { year, month: Some(month), day: Some(day), days_ahead: None, .. } => {
            NaiveDate::from_ymd_opt(year.unwrap_or_else(|| default_year((month, day), today)), month, day)
        }
        Fields { year: None, month: None, day: None, weekday: None, time: Some(_), days_ahead, .. } => {
            Some(today + TimeDelta::days(days_ahead.unwrap_or(0)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, FixedOffset};

    use super::{parse_future_time, parse_time};

    fn time(text: &str) -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339(&format!("{text}:00+02:00")).unwrap()
    }

    #[test]
    fn times_of_common_programs_are_accepted() {
        for text in [
            "Fri Jan  2 12:05:00 UTC 2026",
            "Fri Jan  2 12:05:00 PM UTC 2026",
            "Fri 02 Jan 2026 09:05:00 AM -03",
            "Fri  2 Jan 17:50:00 +0545 2026",
            "Fri, 02 Jan 2026 12:05:00 GMT",
            "Fri Jan 2 13:05:00 2026 +0100",
            "Fri 2026-01-02 12:05:00 UTC",
            "Jan  2 14:05:00",
            "Jan 02 14:05:00.000000",
            "[02/Jan/2026:12:05:00 +0000]",
            "20260102T120500Z",
            "2026/01/02 14:05:00",
            "Friday, January 2nd, 2026 at 2:05\u{202f}p.m.",
            "14:05:00, 2 Jan",
            "2:05 PM",
            "2:05pm today",
        ] {
            assert_eq!(
                parse_time(text, &time("2026-01-02T20:00")),
                Ok(Some(time("2026-01-02T14:05").into())),
                "{text}"
            );
        }
    }

    #[test]
    fn missing_fields_come_from_the_present() {
        let now = time("2026-01-02T20:00");
        for (text, past, future) in [
            ("Dec 31 23:59", "2025-12-31T23:59", "2026-12-31T23:59"),
            ("1 Jan", "2026-01-01T00:00", "2027-01-01T00:00"),
            ("Jan 3 12 AM", "2026-01-03T00:00", "2026-01-03T00:00"),
            ("tomorrow 12pm", "2026-01-03T12:00", "2026-01-03T12:00"),
        ] {
            let expected = [past, future].map(|text| Ok(Some(time(text).into())));
            assert_eq!([parse_time(text, &now), parse_future_time(text, &now)], expected, "{text}");
        }
    }

    #[test]
    fn unclear_times_are_refused() {
        let parse = |text| parse_time(text, &time("2026-01-02T20:00"));
        for text in ["01/02/2026", "1.2.26 14:05", "Mon Jan 2 2026", "14:05 NOWHERE"] {
            assert!(parse(text).is_err(), "{text}");
        }
        let incomplete = ["Jan 2026", "2 14:05", "Mon 14:05", "14.05", "2 months", "2 Jan 26", "Jan 2 1405", "é"];
        for text in incomplete.into_iter().chain(["14:05 AM", "2:05 AM PM", "14:05 15:05", "today Jan 2", "Feb 30"]) {
            assert_eq!(parse(text), Ok(None), "{text}");
        }
    }
}
