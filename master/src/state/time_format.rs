//! Formats dates for messages and names.

use std::time::{Duration, UNIX_EPOCH};

/// The last second of the year 9999, the latest time that RFC 3339 can express.
pub(crate) const LATEST_TIME_MS: u64 = 253_402_300_799_000;

/// Formats milliseconds since 1970 as RFC 3339.
pub fn format_time(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms.min(LATEST_TIME_MS))).to_string()
}
