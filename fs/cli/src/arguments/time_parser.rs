//! The parser of the dates and times in all options.

mod zone_name;

use std::time::{Duration, SystemTime};

use cairn_proto::values;
use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, FixedOffset, NaiveDate, NaiveTime, TimeDelta, TimeZone};

// The forms of each part, for a text in upper case with full stops in place of commas. The first that matches applies.
const WEEKDAYS: &[&str] = &["%A.", "%A"];
/// The names of backups and snapshots have no colons.
const NUMERIC_DATES: &[&str] = &["%FT%H-%M-%S%.f", "%Y%m%dT%H%M%S", "%Y%m%dT", "%FT", "%F", "%Y/%m/%d"];
const NAMED_DATES: &[&str] = &["%d/%b/%Y:", "%d %B %Y", "%d %B", "%B %d. %Y", "%B %d %Y", "%B %d"];
const TIMES: &[&str] = &["%I:%M:%S%.f %p", "%I:%M %p", "%I %p", "%T%.f", "%R"];
const RELATIVE_DAYS: [(&str, i64); 3] = [("YESTERDAY", -1), ("TODAY", 0), ("TOMORROW", 1)];
/// A smaller number that does not begin a date is probably a time of day.
const FIRST_YEAR: i32 = 1970;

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
    let words = text.trim().trim_matches(['[', ']']).to_ascii_uppercase().replace(',', ".");
    let relative = RELATIVE_DAYS
        .into_iter()
        .find_map(|(word, days)| Some((words.strip_prefix(word).or(words.strip_suffix(word))?, Some(days))));
    let (words, days_ahead) = relative.unwrap_or((&words, None));
    let Some((fields, time, zone)) = read_fields(words.trim_start()) else { return Ok(None) };
    let offset = offset_of(zone).filter(|_| time.is_some() || !zone.starts_with(['+', '-']));
    let today = offset.map_or_else(|| now.date_naive(), |offset| now.with_timezone(&offset).date_naive());
    let date = match (fields.month().zip(fields.day()), days_ahead) {
        (Some((month, day)), None) => {
            NaiveDate::from_ymd_opt(fields.year().unwrap_or_else(|| year((month, day), today)), month, day)
        }
        (None, _) if time.is_some() && fields.year().is_none() && fields.weekday().is_none() => {
            Some(today + TimeDelta::days(days_ahead.unwrap_or(0)))
        }
        _ => None,
    };
    let Some(date) = date else { return Ok(None) };
    if fields.weekday().is_some_and(|weekday| weekday != date.weekday()) {
        return Err(format!("{text:?} has the wrong day of the week; {date} is a {}", date.format("%A")));
    }
    let local = date.and_time(time.unwrap_or_default());
    let instant: Option<SystemTime> = match offset {
        Some(offset) => offset.from_local_datetime(&local).single().map(Into::into),
        None if zone.is_empty() => now.timezone().from_local_datetime(&local).single().map(Into::into),
        None if time.is_none() || zone.len() < 3 || !zone.chars().all(char::is_alphabetic) => return Ok(None),
        None => Some(zone_name::resolve(local, zone).ok_or_else(|| {
            format!("{zone} does not identify the local time zone at that time; write UTC or an offset, such as +01:00")
        })?),
    };
    let unclear = || format!("{text:?} occurs twice or not at all in the local time zone; add a zone, such as +01:00");
    instant.map(Some).ok_or_else(unclear)
}

/// Returns the fields of the date, the time of day and the zone's word, each of which may be missing. Returns `None` if
/// `text` has anything else.
fn read_fields(text: &str) -> Option<(Parsed, Option<NaiveTime>, &str)> {
    let mut fields = Parsed::new();
    let text = read(&mut fields, text, WEEKDAYS, 0);
    let text = if text.bytes().take(4).all(|byte| byte.is_ascii_digit()) {
        read(&mut fields, text, NUMERIC_DATES, 0)
    } else {
        read(&mut fields, text, NAMED_DATES, FIRST_YEAR)
    };
    let text = read(&mut fields, text, TIMES, 0);
    // `date` prints the year after the zone, and Git before it.
    let (zone, year) = match text.split_once(' ').unwrap_or((text, "")) {
        (year, zone) if year.starts_with(|first: char| first.is_ascii_digit()) => (zone, year),
        words => words,
    };
    if fields.hour_mod_12().is_some() && fields.minute().is_none() {
        fields.set_minute(0).ok()?;
    }
    let is_complete = read(&mut fields, year, &["%Y"], FIRST_YEAR).is_empty();
    let time = fields.to_naive_time().ok();
    is_complete.then_some((fields, time, zone.trim()))
}

/// Adds the first of `forms` that begins `text` to `fields`, if there is one. Returns the rest of `text`.
fn read<'a>(fields: &mut Parsed, text: &'a str, forms: &[&str], first_year: i32) -> &'a str {
    for form in forms {
        let mut more = fields.clone();
        if let Ok(rest) = parse_and_remainder(&mut more, text, StrftimeItems::new(form))
            && more.year().is_none_or(|year| year >= first_year)
        {
            *fields = more;
            return rest.trim_start();
        }
    }
    text
}

fn offset_of(zone: &str) -> Option<FixedOffset> {
    let zone = if matches!(zone, "UTC" | "GMT") { "Z" } else { zone };
    DateTime::parse_from_str(&format!("0 {zone}"), "%s %#z").ok().map(|time| *time.offset())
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
            "Friday, January 2, 2026 2:05\u{202f}pm",
            "Fri Jan  2 09:05:00 -03 2026",
            "fri jan 2 12:05:00 utc 2026\n",
            "2026-01-02 13:05+01:00",
            "2026-01-02T12:05:00,000Z",
            "2026-01-02T12-05-00Z",
            "2026-01-02T12-05-00.000Z",
            "2 Jan 14:05",
            "12:05 UTC",
            "@1767355500",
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
            ("yesterday 14:05", "2026-01-01T14:05", "2026-01-01T14:05"),
            ("2pm", "2026-01-02T14:00", "2026-01-02T14:00"),
            ("1900-01-31", "1900-01-31T00:00", "1900-01-31T00:00"),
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
        for text in ["", "today", "UTC", "2026", "90d", "10 min", "202-01-02", "2026-01-31-05", "12:00 UTC+2"] {
            assert_eq!(parse(text), Ok(None), "{text}");
        }
    }
}
