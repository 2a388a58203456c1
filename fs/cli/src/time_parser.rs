//! The parser of the dates and times in all options.

use std::time::SystemTime;

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveTime, TimeZone};

/// Parses a day, a time of day or both, with an optional zone, or `@` and seconds since 1970. The defaults are today,
/// midnight and the zone of `now`. Returns `None` if `text` has another form, and fails if it is ambiguous.
pub(crate) fn parse_time<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<Option<SystemTime>, String> {
    if let Some(seconds) = text.strip_prefix('@') {
        // A float would round some times to the previous millisecond.
        return Ok(DateTime::parse_from_str(&format!("{seconds} +0000"), "%s%.f %z").ok().map(Into::into));
    }
    // `date -Ins` writes a decimal comma.
    let upper = text.to_ascii_uppercase().replace(',', ".");
    let (date, rest) = match NaiveDate::parse_and_remainder(&upper, "%F") {
        Ok((date, rest)) if upper.find('-') == Some(4) => (Some(date), rest.strip_prefix('T').unwrap_or(rest)),
        Ok(_) => return Err(format!("{text:?} is ambiguous; begin with a year of four digits, as in 2026-01-31")),
        Err(_) => (None, upper.strip_prefix("YESTERDAY ").or(upper.strip_prefix("TODAY ")).unwrap_or(&upper)),
    };
    let Some((time, offset)) = parse_time_of_day(rest.trim(), date.is_some()) else { return Ok(None) };
    let today = offset.map_or(now.date_naive(), |offset| now.with_timezone(&offset).date_naive());
    let named_day = if upper.starts_with("YESTERDAY") { today.pred_opt() } else { None };
    let local = date.or(named_day).unwrap_or(today).and_time(time);
    let instant: Option<SystemTime> = match offset {
        Some(offset) => offset.from_local_datetime(&local).single().map(Into::into),
        None => now.timezone().from_local_datetime(&local).single().map(Into::into),
    };
    let unclear = || format!("{text:?} occurs twice or not at all in the local time zone; add a zone, such as +01:00");
    instant.map(Some).ok_or_else(unclear)
}

/// Parses a time of day and its optional zone. After a date, the time is optional too.
fn parse_time_of_day(text: &str, has_date: bool) -> Option<(NaiveTime, Option<FixedOffset>)> {
    // The names of backups have hyphens instead of colons.
    let mut forms = ["%T%.f", "%R"].into_iter().chain(has_date.then_some("%H-%M-%S%.f"));
    let given = forms.find_map(|form| NaiveTime::parse_and_remainder(text, form).ok());
    let (time, zone) = given.or(has_date.then_some((NaiveTime::MIN, text)))?;
    let offset = match zone.trim() {
        "" => None,
        "Z" | "UTC" | "GMT" => FixedOffset::east_opt(0),
        _ if given.is_none() => return None,
        zone => Some(*DateTime::parse_from_str(&format!("0 {zone}"), "%s %#z").ok()?.offset()),
    };
    Some((time, offset))
}
