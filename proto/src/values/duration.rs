use std::time::Duration;

use super::InvalidValue;

/// Maximum accepted duration, low enough that adding it to a timestamp cannot overflow.
const MAX_DURATION: Duration = Duration::from_hours(100_000 * 366 * 24);

/// Parses a duration such as `90s`, `1h 30m` or `2 Days`. Fails for `M`, and for a number other than 0 without a unit.
pub fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let trimmed = text.trim();
    if trimmed.parse::<u64>().is_ok_and(|number| number > 0) {
        return Err(InvalidValue::new(text, format!("has no unit; write {trimmed}s, {trimmed}m or {trimmed}h")));
    }
    let pieces = || trimmed.split_inclusive(|character: char| !character.is_alphabetic());
    let is_lone_m = |piece: &str| piece.trim_end_matches(|character: char| !character.is_alphabetic()) == "M";
    if pieces().any(is_lone_m) {
        let with = |unit| -> String {
            pieces().map(|piece| if is_lone_m(piece) { piece.replace('M', unit) } else { piece.to_owned() }).collect()
        };
        return Err(InvalidValue::new(text, format!("is ambiguous: {} or {}?", with("m"), with("months"))));
    }
    match humantime::parse_duration(&trimmed.to_ascii_lowercase()) {
        Ok(duration) if duration > MAX_DURATION => Err(InvalidValue::new(text, "is too long; write at most 100000y")),
        Ok(duration) if !has_adjacent_numbers(trimmed) => Ok(duration),
        _ => Err(InvalidValue::new(text, "is not a duration; write numbers with units, such as 500ms, 1h 30m or 7d")),
    }
}

/// Parses the time between two runs of a background job. Fails as [`duration`] does, and for 0.
pub fn period(text: &str) -> Result<Duration, InvalidValue> {
    let period = duration(text)?;
    if period.is_zero() {
        return Err(InvalidValue::new(text, "would repeat the job without pause; write a period such as 30d"));
    }
    Ok(period)
}

/// Parses the time for which something is kept. `off` means 0. Otherwise fails as [`duration`] does.
pub fn retention(text: &str) -> Result<Duration, InvalidValue> {
    if text.trim().eq_ignore_ascii_case("off") { Ok(Duration::ZERO) } else { duration(text) }
}

/// Detects input such as `1 30m`, which `humantime` would read as 130 minutes.
fn has_adjacent_numbers(text: &str) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    let words = text.split_whitespace();
    words.clone().zip(words.skip(1)).any(|(first, second)| first.ends_with(is_digit) && second.starts_with(is_digit))
}
