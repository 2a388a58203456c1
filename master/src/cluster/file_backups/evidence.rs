//! The evidence that a destination's backups restore, and the decisions about it.
//!
//! It is stored beside the record of the schedule.

use std::time::Duration;

use cairn_proto::wire::{BackupCheck, BackupNumbers, FileBackupEvent, FileBackupStatus, ReportFileBackupRequest};

use super::record::{Now, REPORTED_FAILURES};
use crate::state::cluster_clock::Deadline;

/// Number of sectors into which the objects of a target are divided. A run reads whole sectors.
const SECTORS: usize = u64::BITS as usize;
const LOST_CAUSE: &str = "the target has lost them, and new backups have their numbers";

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Evidence {
    /// The store that the destination belongs to; empty until a run has reached one.
    #[prost(string, tag = "1")]
    pub(super) store: String,
    #[prost(uint32, optional, tag = "2")]
    at_s: Option<u32>,
    /// The period of the verification, and the time since which it applies.
    #[prost(uint64, tag = "3")]
    period_ms: u64,
    #[prost(message, required, tag = "4")]
    period_set: Deadline,
    /// The time at which each sector was last read. The sectors beyond the end have never been read.
    #[prost(message, repeated, tag = "5")]
    reads: Vec<Deadline>,
    /// Whether the last complete run was that of a release without checks.
    #[prost(bool, tag = "6")]
    is_unchecked: bool,
    /// The number of incomplete checks in a row, and the error of the latest.
    #[prost(uint32, tag = "7")]
    check_failures: u32,
    #[prost(string, tag = "8")]
    check_error: String,
    /// The damaged backups that await an acknowledgement, and the cause of the first.
    #[prost(message, repeated, tag = "9")]
    damaged: Vec<BackupNumbers>,
    #[prost(string, tag = "10")]
    damage: String,
    #[prost(message, repeated, tag = "11")]
    acknowledged: Vec<BackupNumbers>,
    /// The URL of the last complete backup. Only the cluster can notice that a target has lost all traces of it.
    #[prost(string, tag = "12")]
    pub(super) last_backup: String,
    /// The number of complete runs in a row that could not prune.
    #[prost(uint32, tag = "13")]
    prune_failures: u32,
    /// The start of the last complete run outside the schedule.
    #[prost(message, optional, tag = "14")]
    pub(super) added: Option<Deadline>,
    /// The backups that are still damaged, and whose numbers no later one has. An acknowledgement covers only these.
    #[prost(message, repeated, tag = "15")]
    found: Vec<BackupNumbers>,
}

/// Returns the number and the log index in the URL of a backup, which ends with `NUMBER-INDEX-RANDOM`.
fn number_and_index(backup: &str) -> Option<(u64, u64)> {
    let mut fields = backup.rsplit('/').next()?.split('-');
    Some((fields.next()?.parse().ok()?, u64::from_str_radix(fields.next()?, 16).ok()?))
}

/// Removes `number` and all higher ones from `ranges`.
fn keep_below(ranges: &mut Vec<BackupNumbers>, number: u64) {
    ranges.retain(|range| range.first < number);
    for range in ranges {
        range.last = range.last.min(number - 1);
    }
}

impl Evidence {
    fn period(&self) -> Duration {
        Duration::from_millis(self.period_ms)
    }

    /// Records an event other than an acknowledgement.
    pub(super) fn apply(&mut self, report: &ReportFileBackupRequest, now: &Now<'_>) {
        let started = now.before(report.duration_ms);
        if let Some(options) = report.options {
            self.at_s = options.at_s;
            if options.verify_within_ms != self.period_ms {
                (self.period_ms, self.period_set) = (options.verify_within_ms, now.stamp);
            }
        }
        match &report.check {
            // The check after a run has met damage reads no sector, so it ends no failure and no acknowledgement.
            Some(check) if report.is_unassigned && report.options.is_none() => drop(self.record_damage(check)),
            Some(check) => self.record_check(check, started),
            None => {}
        }
        // The numbers start again at a target that has lost everything.
        if let Some((number, index)) = number_and_index(&report.backup) {
            // A run by hand makes no check. Further ones would pass the last number, and so hide the loss.
            if let Some((last, last_index)) = number_and_index(&self.last_backup)
                && report.event() == FileBackupEvent::Added
                && number < last
                && index > last_index
            {
                let (damaged, cause) = (vec![BackupNumbers { first: number, last }], LOST_CAUSE.to_owned());
                self.record_damage(&BackupCheck { damaged, cause, ..BackupCheck::default() });
                self.last_backup.clone_from(&report.backup);
            }
            keep_below(&mut self.acknowledged, number);
            keep_below(&mut self.found, number);
        }
        let is_completed = report.event() == FileBackupEvent::Completed;
        if is_completed {
            self.is_unchecked = report.options.is_none();
            self.prune_failures = if report.error.is_empty() { 0 } else { self.prune_failures.saturating_add(1) };
            if !report.backup.is_empty() {
                self.last_backup.clone_from(&report.backup);
            }
        }
        // Only a run that has worked binds the destination, so that a mistyped endpoint leaves no second one behind.
        if self.store.is_empty() && is_completed {
            self.store.clone_from(&report.store);
        }
        if report.event() == FileBackupEvent::Added && self.store == report.store {
            self.added = Some(self.added.map_or(started, |earlier| earlier.at_least(started)));
        }
    }

    fn record_check(&mut self, check: &BackupCheck, started: Deadline) {
        for sector in (0..SECTORS).filter(|sector| check.sectors & (1 << sector) != 0) {
            if sector == self.reads.len() {
                self.reads.push(started);
            } else if let Some(read) = self.reads.get_mut(sector) {
                *read = started;
            }
        }
        let known = self.record_damage(check);
        self.check_error.clone_from(&check.error);
        if check.error.is_empty() {
            // An acknowledgement ends with its damage, because a backup can be repaired, and a number used again.
            (self.acknowledged, self.check_failures) = (BackupNumbers::union(known), 0);
            self.found.clone_from(&check.damaged);
        } else {
            self.check_failures = self.check_failures.saturating_add(1);
        }
    }

    /// Adds the damage that a check has found. Returns the part of it that is acknowledged.
    fn record_damage(&mut self, check: &BackupCheck) -> Vec<BackupNumbers> {
        let is_acknowledged = |range: &BackupNumbers| {
            self.acknowledged.iter().any(|known| known.first <= range.first && range.last <= known.last)
        };
        let (known, new): (Vec<_>, Vec<_>) = check.damaged.iter().copied().partition(is_acknowledged);
        if self.damaged.is_empty() && !new.is_empty() {
            self.damage.clone_from(&check.cause);
        }
        self.damaged = BackupNumbers::union(self.damaged.iter().copied().chain(new));
        self.found = BackupNumbers::union(self.found.iter().chain(&check.damaged).copied());
        known
    }

    /// Accepts the known losses, and returns those that were not accepted before.
    pub(super) fn acknowledge(&mut self) -> Vec<BackupNumbers> {
        self.acknowledged = BackupNumbers::union(self.acknowledged.iter().chain(&self.found).copied());
        self.damage.clear();
        std::mem::take(&mut self.damaged)
    }

    /// Returns the time since `sector` was read, or since the period was set if it never was.
    fn age_of(&self, sector: usize, now: &Now<'_>) -> Duration {
        (now.since)(self.reads.get(sector).copied().unwrap_or(self.period_set))
    }

    /// Returns the sectors for a run that starts now: those that cannot wait for the next run, and a share of those
    /// that have never been read. The shares spread the reads, and each later pass keeps that spread.
    pub(super) fn due_sectors(&self, interval: Duration, now: &Now<'_>) -> u64 {
        if self.period_ms == 0 {
            return 0;
        }
        // The next run may start late.
        let limit = self.period().saturating_sub(interval.saturating_mul(3) / 2);
        let runs = usize::try_from(limit.as_millis() / interval.as_millis().max(1)).unwrap_or(usize::MAX);
        let share = self.reads.len()..self.reads.len() + SECTORS.div_ceil(runs.max(1));
        let due = (0..SECTORS).filter(|sector| share.contains(sector) || self.age_of(*sector, now) >= limit);
        due.fold(0, |sectors, sector| sectors | (1 << sector))
    }

    /// Adds the evidence to the status of the schedule.
    pub(super) fn add_to(&self, status: FileBackupStatus, interval: Duration, now: &Now<'_>) -> FileBackupStatus {
        let is_verified = self.period_ms > 0 && !self.is_unchecked;
        let age = (0..SECTORS).map(|sector| self.age_of(sector, now)).max().unwrap_or_default();
        // A changed period needs a run to take effect.
        let grace = interval.saturating_mul(2);
        let is_stale = age > self.period().max(interval).saturating_add(grace) && (now.since)(self.period_set) > grace;
        let is_failing = !self.is_unchecked && self.check_failures >= REPORTED_FAILURES;
        FileBackupStatus {
            store: self.store.clone(),
            at_s: self.at_s,
            verify_within_s: if is_verified { self.period_ms.div_ceil(1000) } else { 0 },
            proof_age_s: (is_verified && self.reads.len() == SECTORS).then_some(age.as_secs()),
            proof_overdue: is_failing || (is_verified && is_stale),
            check_error: self.check_error.clone(),
            damaged: self.damaged.clone(),
            acknowledged: self.acknowledged.clone(),
            damage: self.damage.clone(),
            prune_failing: self.prune_failures >= REPORTED_FAILURES,
            ..status
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::BackupOptions;

    use super::{
        BackupCheck, BackupNumbers, Deadline, Duration, Evidence, FileBackupEvent, FileBackupStatus, Now,
        ReportFileBackupRequest,
    };

    const HOUR: Duration = Duration::from_hours(1);
    const PERIOD_HOURS: u32 = 30 * 24;

    fn at<T>(hour: u32, act: impl FnOnce(&Now<'_>) -> T) -> T {
        let stamp = Deadline { date_ms: u64::from(hour) * 3_600_000, run_ms: 0 };
        act(&Now { stamp, since: &|earlier| Duration::from_millis(stamp.date_ms - earlier.date_ms) })
    }

    fn report(evidence: &mut Evidence, hour: u32, check: BackupCheck) {
        let options = Some(BackupOptions { verify_within_ms: u64::from(PERIOD_HOURS) * 3_600_000, at_s: None });
        let report = ReportFileBackupRequest { options, check: Some(check), ..Default::default() };
        at(hour, |now| evidence.apply(&report, now));
    }

    fn status(evidence: &Evidence, hour: u32, interval: Duration) -> FileBackupStatus {
        at(hour, |now| evidence.add_to(FileBackupStatus::default(), interval, now))
    }

    #[test]
    fn all_sectors_are_read_in_each_period_and_in_small_shares() {
        for (hours, largest_share) in [(1, 1), (24, 3), (7 * 24, 32), (PERIOD_HOURS, 64)] {
            let (mut evidence, mut total, interval) = (Evidence::default(), 0, HOUR * hours);
            report(&mut evidence, 0, BackupCheck::default());
            for hour in (0..12 * PERIOD_HOURS).step_by(hours as usize) {
                let before = status(&evidence, hour, interval);
                let is_recent = before.proof_age_s.map(|age| age <= before.verify_within_s);
                assert!(!before.proof_overdue && is_recent.unwrap_or(hour < PERIOD_HOURS), "{hours}: {before:?}");
                let sectors = at(hour, |now| evidence.due_sectors(interval, now));
                assert!(sectors.count_ones() <= largest_share, "{hours}: {sectors:x} at {hour}");
                total += sectors.count_ones();
                report(&mut evidence, hour, BackupCheck { sectors, ..BackupCheck::default() });
            }
            assert!(total <= 18 * 64, "{hours}: {total}");
            assert!(status(&evidence, 16 * PERIOD_HOURS, interval).proof_overdue);
        }
    }

    #[test]
    fn loss_stays_until_it_is_acknowledged_and_a_further_one_returns() {
        let mut evidence = Evidence::default();
        let check = |evidence: &mut Evidence, ranges: &[(u64, u64)]| {
            let damaged = ranges.iter().map(|&(first, last)| BackupNumbers { first, last }).collect();
            report(evidence, 0, BackupCheck { damaged, ..BackupCheck::default() });
            BackupNumbers::count(&status(evidence, 0, HOUR).damaged)
        };
        assert_eq!([check(&mut evidence, &[(1, 3)]), check(&mut evidence, &[(2, 3)])], [3, 3]);
        evidence.acknowledge();
        assert_eq!([check(&mut evidence, &[(2, 3)]), check(&mut evidence, &[(2, 3), (5, 5)])], [0, 1]);
        evidence.acknowledge();
        assert_eq!([check(&mut evidence, &[]), check(&mut evidence, &[(2, 2)])], [0, 1]);
    }

    #[test]
    fn runs_of_an_older_server_are_unverified_but_not_overdue() {
        let mut evidence = Evidence::default();
        report(&mut evidence, 0, BackupCheck { sectors: u64::MAX, ..BackupCheck::default() });
        let completed = ReportFileBackupRequest { event: FileBackupEvent::Completed.into(), ..Default::default() };
        at(1, |now| evidence.apply(&completed, now));
        assert_eq!(status(&evidence, 9 * PERIOD_HOURS, HOUR), FileBackupStatus::default());
    }
}
