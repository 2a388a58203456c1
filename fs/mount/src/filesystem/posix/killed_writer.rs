//! Detects, through `/proc`, whether the process that writes or closes a file is being killed by a signal.

use nix::libc::{SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH};
use procfs_core::FromRead;
use procfs_core::process::{Stat, StatFlags};

use super::process::{process_field, read_process_file};

/// The signals whose default action does not end a process.
const HARMLESS_SIGNALS: [i32; 8] = [SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH];
/// The bits of an exit code that hold the signal number.
const SIGNAL_BITS: u32 = 0x7f;

/// A line of `/proc/PID/status` that disappears when an exiting process releases its memory, which happens before it
/// closes its files.
const MEMORY_LINE: &str = "VmSize:";

/// Returns the signal that is killing process `pid`. Returns 0 if the process is not being killed by a signal or is not
/// visible, for example in another PID namespace.
///
/// `/proc/PID/stat` is read only for an exiting process. For a process in `execve` the read would deadlock: it waits
/// for `execve`, which waits for the flush that called this function.
pub(crate) fn terminating_signal(pid: u32) -> u32 {
    if pid == 0 {
        return 0;
    }
    let ending = read_process_file(pid, "status").filter(|status| has_no_memory(status));
    ending.and_then(|_| read_process_file(pid, "stat")).and_then(|stat| parse_exit_signal(&stat)).unwrap_or(0)
}

/// Returns true if a signal is killing `thread`, or will do so as soon as its request has a reply.
pub(crate) fn is_being_killed(thread: u32) -> bool {
    read_process_file(thread, "status").is_some_and(|status| {
        // A normal exit sends SIGKILL to the other threads, and one of them may close the files.
        if has_no_memory(&status) { terminating_signal(thread) != 0 } else { fatal_signals(&status) != 0 }
    })
}

/// Returns the mask of the pending signals in `/proc/PID/status` that end the process.
fn fatal_signals(status: &str) -> u64 {
    let mask = |name: &str| {
        let digits = process_field(status, name);
        digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(0)
    };
    let harmless = HARMLESS_SIGNALS.iter().fold(0_u64, |all, signal| all | (1 << (signal - 1)));
    (mask("SigPnd:") | mask("ShdPnd:")) & !(mask("SigBlk:") | mask("SigIgn:") | mask("SigCgt:") | harmless)
}

fn has_no_memory(status: &str) -> bool {
    !status.lines().any(|line| line.starts_with(MEMORY_LINE))
}

fn parse_exit_signal(stat: &str) -> Option<u32> {
    let stat = Stat::from_read(stat.as_bytes()).ok()?;
    (stat.flags & StatFlags::PF_EXITING.bits() != 0).then_some(stat.exit_code?.cast_unsigned() & SIGNAL_BITS)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::{has_no_memory, parse_exit_signal, terminating_signal};

    fn stat(flags: u64, exit_code: u32) -> String {
        let mut fields = vec!["0".to_owned(); 52];
        (fields[0], fields[1], fields[2]) = ("7".to_owned(), "(a ) b)".to_owned(), "R".to_owned());
        (fields[8], fields[51]) = (flags.to_string(), exit_code.to_string());
        fields.join(" ")
    }

    #[test]
    fn only_exiting_process_has_signal() {
        assert_eq!(parse_exit_signal(&stat(0x4, 9)), Some(9));
        assert_eq!(parse_exit_signal(&stat(0x4, 0x8f)), Some(15));
        assert_eq!(parse_exit_signal(&stat(0x4, 0x100)), Some(0));
        assert_eq!(parse_exit_signal(&stat(0x40_0040, 9)), None);
    }

    #[test]
    fn only_exiting_process_has_no_memory() {
        assert!(has_no_memory("Name:\tcat\nState:\tX (dead)\nThreads:\t1\n"));
        assert!(!has_no_memory("Name:\tcat\nState:\tR (running)\nVmPeak:\t 8 kB\nVmSize:\t 8 kB\n"));
        assert!(!has_no_memory(&std::fs::read_to_string("/proc/self/status").unwrap()));
    }

    #[test]
    fn signal_is_found_if_the_name_is_cut_within_a_character() {
        let script = "printf éééééééé >/proc/self/comm && kill -KILL $$";
        let mut child = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        // The pipe ends when the killed process closes its files.
        child.stdout.take().unwrap().read_to_end(&mut Vec::new()).unwrap();
        let signal = terminating_signal(child.id());
        child.wait().unwrap();
        assert_eq!(signal, 9);
    }

    #[test]
    fn running_process_has_no_signal() {
        assert_eq!(terminating_signal(std::process::id()), 0);
    }
}
