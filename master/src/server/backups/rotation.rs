//! Names rotating backups, and decides when one is due and which ones expire. Times are seconds since 1970.

use std::time::{Duration, UNIX_EPOCH};

use cairn_proto::ids::ClusterId;

const SUFFIX: &str = ".backup";

/// Returns a name such as `masters-<cluster>-20261226T094523Z.backup`. The names of one cluster sort by time. They
/// contain no colon, which some network shares forbid.
#[must_use]
pub fn file_name(cluster: ClusterId, time: u64) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time)).to_string();
    format!("masters-{cluster}-{}{SUFFIX}", time.replace(['-', ':'], ""))
}

/// Parses the time from a name that [`file_name`] produced for `cluster`. Returns `None` for any other name.
#[must_use]
pub fn time_of(cluster: ClusterId, name: &str) -> Option<u64> {
    let time = name.strip_prefix(&format!("masters-{cluster}-"))?.strip_suffix(SUFFIX)?;
    let (year, month, day_and_hour) = (time.get(..4)?, time.get(4..6)?, time.get(6..11)?);
    let text = format!("{year}-{month}-{day_and_hour}:{}:{}", time.get(11..13)?, time.get(13..)?);
    let time = humantime::parse_rfc3339(&text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs();
    (file_name(cluster, time) == name).then_some(time)
}

/// Returns the latest of `times` that is not in the future, so that a wrong clock cannot postpone backups.
pub(super) fn latest(times: &[u64], now: u64) -> Option<u64> {
    times.iter().copied().filter(|time| *time <= now).max()
}

/// Returns the time until the next backup; zero if it is due.
pub(super) fn until_due(latest: Option<u64>, now: u64, every: Duration) -> Duration {
    latest.map_or(Duration::ZERO, |latest| every.saturating_sub(Duration::from_secs(now.saturating_sub(latest))))
}

/// Returns the `earlier` backups to delete so that `keep` backups remain, including the new backup `written`.
pub(super) fn expired(earlier: &[u64], written: u64, keep: usize) -> Vec<u64> {
    let mut others: Vec<u64> = earlier.iter().copied().filter(|time| *time != written).collect();
    // A backup with a future time was written before the clock went back, so it must not outlast the newer ones.
    others.sort_unstable_by_key(|time| (*time < written, *time));
    others.truncate(others.len().saturating_sub(keep.saturating_sub(1)));
    others
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, Duration, expired, file_name, latest, time_of, until_due};

    #[test]
    fn rotation_ignores_foreign_file_names() {
        let cluster = ClusterId::generate();
        let name = file_name(cluster, 1_798_278_323);
        assert_eq!(name, format!("masters-{cluster}-20261226T094523Z.backup"));
        assert_eq!(time_of(cluster, &name), Some(1_798_278_323));
        assert_eq!(time_of(ClusterId::generate(), &name), None);
        for other in [format!("{name}.copy"), name.replace('Z', ".5Z"), name.replace("1226", "12ä"), "masters".into()]
        {
            assert_eq!(time_of(cluster, &other), None, "{other}");
        }
    }

    #[test]
    fn future_timestamp_does_not_postpone_backups() {
        let every = Duration::from_secs(100);
        let wait = |times: &[u64]| until_due(latest(times, 1000), 1000, every).as_secs();
        assert_eq!([wait(&[]), wait(&[900]), wait(&[500, 970]), wait(&[500, 5000])], [0, 0, 70, 0]);
    }

    #[test]
    fn oldest_backups_expire_but_never_the_new_one() {
        assert_eq!(expired(&[30, 10, 20], 40, 2), [10, 20]);
        assert_eq!(expired(&[30, 10], 40, 3), [0; 0]);
        assert_eq!(expired(&[90, 40, 80], 40, 1), [80, 90]);
        assert_eq!(expired(&[900, 910, 30], 40, 3), [900]);
    }
}
