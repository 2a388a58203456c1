use std::time::{Duration, SystemTime};

use cairn_proto::records::Attributes;

/// Formats the modification time as RFC 3339 in UTC.
pub(crate) fn mtime(attributes: &Attributes) -> String {
    let seconds = attributes.mtime_seconds.clamp(FIRST_SECOND, LAST_SECOND);
    // `humantime` cannot format times before 1970. Shift them forward by whole 400-year calendar cycles, then correct
    // the year.
    let cycles = if seconds < 0 { 5 } else { 0 };
    let since_1970 = Duration::from_secs((seconds + cycles * CYCLE_SECONDS).unsigned_abs());
    let time = SystemTime::UNIX_EPOCH + since_1970 + Duration::from_nanos(attributes.mtime_nanoseconds.into());
    let text = humantime::format_rfc3339(time).to_string();
    let (year, rest) = text.split_at(4);
    let year: i64 = year.parse().expect("years up to 9999 have four digits");
    format!("{:04}{rest}", year - cycles * CYCLE_YEARS)
}

/// The range of Unix times that RFC 3339 can represent: the years 0 to 9999.
const FIRST_SECOND: i64 = -62_167_219_200;
const LAST_SECOND: i64 = 253_402_300_799;
/// The period of the Gregorian calendar, after which dates and leap years repeat.
const CYCLE_YEARS: i64 = 400;
const CYCLE_SECONDS: i64 = 146_097 * 86_400;

#[test]
fn times_before_1970_are_formatted_correctly() {
    let at = |mtime_seconds, mtime_nanoseconds| {
        mtime(&Attributes { mtime_seconds, mtime_nanoseconds, ..Attributes::default() })
    };
    assert_eq!(at(-5, 0), "1969-12-31T23:59:55Z");
    assert_eq!(at(-1, 500_000_000), "1969-12-31T23:59:59.500000000Z");
    assert_eq!(at(-1_456_790_400, 0), "1923-11-03T00:00:00Z");
    assert_eq!(at(-58_060_800, 0), "1968-02-29T00:00:00Z");
}

#[test]
fn times_outside_years_0_to_9999_are_clamped() {
    let at = |mtime_seconds| mtime(&Attributes { mtime_seconds, ..Attributes::default() });
    assert_eq!(at(i64::MIN), "0000-01-01T00:00:00Z");
    assert_eq!(at(i64::MAX), "9999-12-31T23:59:59Z");
}
