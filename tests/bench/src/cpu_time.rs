//! CPU time accounting, based on `/proc` and `getrusage`.

use std::fs;
use std::time::Duration;

use cairn_tests::process::Process;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

/// Length of a clock tick in `/proc/stat` and `/proc/<pid>/stat`. It is fixed on all supported architectures.
const TICK_MS: u64 = 10;
/// Index of `utime` in `/proc/<pid>/stat`, counted from the end of the command name, which may contain spaces and
/// parentheses. `stime` follows.
const USER_TICKS_FIELD: usize = 11;
/// Index of `idle` in the first line of `/proc/stat`, counted after the label. `iowait` follows.
const IDLE_TICKS_FIELD: usize = 3;

/// Returns the CPU time of the current process.
pub(super) fn of_current_process() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_SELF).expect("getrusage failed for the current process");
    let microseconds = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Duration::from_micros(microseconds.unsigned_abs())
}

/// Returns the total CPU time of `processes`, ignoring any that have exited.
pub(super) fn of(processes: &[Process]) -> Duration {
    let stats = processes.iter().filter_map(|process| fs::read_to_string(format!("/proc/{}/stat", process.id())).ok());
    stats.filter_map(|stat| ticks(&stat)).map(time).sum()
}

/// Returns the idle and I/O wait time of all CPUs since boot. Time that is neither idle nor charged to a process went
/// to kernel threads or to other virtual machines.
pub(super) fn idle() -> Duration {
    let stat = fs::read_to_string("/proc/stat").expect("cannot read /proc/stat");
    time(idle_ticks(&stat).expect("cannot parse the first line of /proc/stat"))
}

fn time(ticks: u64) -> Duration {
    Duration::from_millis(TICK_MS * ticks)
}

fn idle_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.lines().next()?.split_once(' ')?;
    sum_of_two(fields, IDLE_TICKS_FIELD)
}

fn ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    sum_of_two(fields, USER_TICKS_FIELD)
}

/// Returns the sum of the field at index `first` and the next field.
fn sum_of_two(fields: &str, first: usize) -> Option<u64> {
    let mut times = fields.split_whitespace().skip(first).map(str::parse::<u64>);
    times.next()?.ok()?.checked_add(times.next()?.ok()?)
}

#[cfg(test)]
mod tests {
    use super::{idle_ticks, of, of_current_process, ticks, time};
    use cairn_tests::process::Process;

    #[test]
    fn parses_cpu_ticks_after_any_command_name() {
        let stat = "17 (a ) b (c) S 1 17 17 0 -1 4194560 1 2 3 4 250 50 9 9 20 0 1 0 100 1 1";
        assert_eq!(ticks(stat), Some(300));
        assert_eq!(ticks("17 (a) S 1"), None);
    }

    #[test]
    fn idle_time_includes_iowait() {
        let stat = "cpu  100 1 20 3000 40 5 6 7 0 0\ncpu0 50 0 10 1500 20 2 3 3 0 0\n";
        assert_eq!(idle_ticks(stat), Some(3040));
        assert_eq!(idle_ticks("cpu  100 1 20 3000"), None);
    }

    #[test]
    fn idle_ticks_can_exceed_32_bits() {
        assert_eq!(idle_ticks("cpu  100 1 20 5000000000 40 5 6 7 0 0"), Some(5_000_000_040));
    }

    #[test]
    fn getrusage_and_proc_stat_agree() {
        let before = of_current_process();
        let counted = of(&[Process::new(std::process::id())]);
        let after = of_current_process();
        let slack = time(3);
        assert!(before <= counted + slack && counted <= after + slack, "{before:?} {counted:?} {after:?}");
    }
}
