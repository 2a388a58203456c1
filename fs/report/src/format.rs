//! Human-readable formatting of values.

use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::values;
use cairn_proto::wire::{Label, MasterState, NodeState};
use chrono::{DateTime, SecondsFormat, Utc};

const DAY_S: u64 = 86_400;

/// Sorts items by name in natural order, so that `node-2` comes before `node-10`.
pub fn sort_by_name<T>(lines: impl Iterator<Item = T>, name: impl Fn(&T) -> &str) -> Vec<T> {
    let mut lines: Vec<T> = lines.collect();
    lines.sort_by(|one, other| split_trailing_number(name(one)).cmp(&split_trailing_number(name(other))));
    lines
}

/// Splits a name into its text and its trailing number.
fn split_trailing_number(name: &str) -> (&str, Option<u64>) {
    let text = name.trim_end_matches(|last: char| last.is_ascii_digit());
    (text, name[text.len()..].parse().ok())
}

/// Formats locality labels, widest first, as in `region=a,rack=r3`.
pub fn locality(labels: &[Label]) -> String {
    labels.iter().map(|label| format!("{}={}", label.key, label.value)).collect::<Vec<_>>().join(",")
}

pub fn node_state(state: NodeState) -> &'static str {
    match state {
        NodeState::Unspecified => "unknown",
        NodeState::Active => "active",
        NodeState::Suspect => "suspect",
        NodeState::Dead => "dead",
        NodeState::ReadOnly => "read-only",
        NodeState::Maintenance => "maintenance",
        NodeState::Draining => "draining",
        NodeState::Removed => "removed",
    }
}

/// Formats a count with the singular or plural of a regular noun, as in `1 file`, `2 files` and `2 entries`.
pub fn plural(count: u64, noun: &str) -> String {
    match noun.strip_suffix('y') {
        _ if count == 1 => format!("1 {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'i', 'o', 'u']) => format!("{count} {stem}ies"),
        _ => format!("{count} {noun}s"),
    }
}

pub fn size(bytes: u64) -> String {
    ByteSize::b(bytes).display().iec().to_string()
}

/// Formats a duration as options accept it, as in `1m 30s` or `90d`. A month is no whole number of days, so days are
/// the largest unit.
pub fn exact_duration(time: Duration) -> String {
    let rest = humantime::format_duration(Duration::new(time.as_secs() % DAY_S, time.subsec_nanos()));
    match time.as_secs() / DAY_S {
        0 => rest.to_string(),
        days if rest.get_ref().is_zero() => format!("{days}d"),
        days => format!("{days}d {rest}"),
    }
}

/// Formats a duration that protects data, as in `1 day 30 minutes`, so that no unit can be misread.
#[doc(hidden)]
pub fn duration_in_words(time: Duration) -> String {
    let seconds = time.as_secs();
    let parts = [
        (seconds / DAY_S, "day"),
        (seconds / 3600 % 24, "hour"),
        (seconds / 60 % 60, "minute"),
        (seconds % 60, "second"),
        (time.subsec_millis().into(), "millisecond"),
    ];
    let words: Vec<String> =
        parts.into_iter().filter(|(count, _)| *count > 0).map(|(count, unit)| plural(count, unit)).collect();
    if words.is_empty() { plural(0, "second") } else { words.join(" ") }
}

/// Formats whole seconds with [`exact_duration`].
pub fn duration(seconds: u64) -> String {
    exact_duration(Duration::from_secs(seconds))
}

/// Formats the value of a setting. Daemons write long durations in months and years, and JSON keeps that form.
pub fn setting_value(text: &str) -> String {
    values::duration(text).ok().filter(|time| time.as_secs() >= DAY_S).map_or_else(|| text.to_owned(), exact_duration)
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC, which `--at` accepts.
pub fn precise_time(unix_ms: u64) -> String {
    let time =
        DateTime::from_timestamp_millis(i64::try_from(unix_ms).unwrap_or(i64::MAX)).unwrap_or(DateTime::<Utc>::MAX_UTC);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Returns the name of a master state, for both text and JSON output.
pub fn master_state(state: MasterState) -> &'static str {
    match state {
        MasterState::Active => "active",
        MasterState::Unreachable => "unreachable",
        MasterState::Unknown => "unknown",
    }
}

/// Formats an id from a response, or the reason why it is invalid.
pub fn id_text(id: Result<impl ToString, impl ToString>) -> String {
    id.map_or_else(|error| error.to_string(), |id| id.to_string())
}

#[cfg(test)]
mod tests {
    use super::{duration, plural, setting_value};

    #[test]
    fn days_are_the_largest_unit() {
        assert_eq!([0, 90, 86_400, 90_000, 400 * 86_400].map(duration), ["0s", "1m 30s", "1d", "1d 1h", "400d"]);
        assert_eq!(["2months 29days 2h 52m 48s", "1day 5ms"].map(setting_value), ["90d", "1d 5ms"]);
        for other in ["0", "off", "4+2", "64MiB", "10m"] {
            assert_eq!(setting_value(other), other);
        }
    }

    #[test]
    fn noun_is_singular_only_for_a_count_of_one() {
        assert_eq!([0, 1, 2].map(|count| plural(count, "file")), ["0 files", "1 file", "2 files"]);
        assert_eq!([plural(1, "entry"), plural(2, "entry"), plural(2, "key")], ["1 entry", "2 entries", "2 keys"]);
    }
}
