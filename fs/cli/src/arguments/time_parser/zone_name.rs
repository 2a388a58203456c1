//! Abbreviations of time zones. Several zones share names such as `CST` and `IST`, so only the local zone's are valid.

use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::time::SystemTime;

use chrono::{DateTime, Local, NaiveDateTime, TimeDelta, TimeZone};

/// Returns the instant at which this host's clock shows `local` and the zone `name`, if there is exactly one.
pub(super) fn resolve(local: NaiveDateTime, name: &str) -> Option<SystemTime> {
    let candidates = Local.from_local_datetime(&local);
    let has_name = |time: &DateTime<Local>| {
        // In the second at which the offset changes, chrono also returns a candidate with the former offset.
        zone_at(time.timestamp())
            .is_some_and(|(found, offset)| found.eq_ignore_ascii_case(name) && time.naive_utc() + offset == local)
    };
    match [candidates.earliest(), candidates.latest()].map(|time| time.filter(has_name)) {
        [Some(first), Some(second)] if first != second => None,
        [first, second] => first.or(second).map(Into::into),
    }
}

/// Returns the abbreviation and the offset of the local zone at `seconds` since 1970.
#[allow(unsafe_code, reason = "chrono does not offer the abbreviations")]
fn zone_at(seconds: i64) -> Option<(String, TimeDelta)> {
    let mut fields = MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: Both pointers are valid. The result is null, or points to the initialized `fields`.
    let fields = unsafe { libc::localtime_r(&raw const seconds, fields.as_mut_ptr()).as_ref() }?;
    if fields.tm_zone.is_null() {
        return None;
    }
    // SAFETY: The C library keeps this string until `TZ` changes, and this process never changes it.
    let name = unsafe { CStr::from_ptr(fields.tm_zone) };
    Some((name.to_string_lossy().into_owned(), TimeDelta::seconds(fields.tm_gmtoff)))
}
