//! Finds the line in which an interactive shell has started a job.
//!
//! The kernel knows no lines, but it shows when a shell waits at its prompt. After the first change of a line, a thread
//! samples the shell until then. If the thread misses a prompt, two lines get one number, and the shell's counts of
//! reads and writes show an undo where to divide them.
//!
//! A shell also waits for the reply to a question, as in `read` or before zsh's `rm *`. So a line continues if the shell
//! has read too little since, and counts that input as unclear.

use std::collections::VecDeque;
use std::fs::File;
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use lru::LruCache;
use nix::libc;
use nix::time::ClockId;
use parking_lot::Mutex;

use super::lineage::{Process, descriptor_target, hash_on_host};
use super::process::{process_field, read_process_file};

/// Maximum number of shells whose lines are remembered. Each has at most one sampling thread.
const SHELLS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");
/// Maximum number of remembered lines of one shell. An older line's background job gets a line of its own.
const LINES_LIMIT: usize = 64;
/// The time between two samples of a shell.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The number of successive samples that must show the prompt. A shell passes it more quickly between pasted lines.
const PROMPT_SAMPLES: u32 = 4;
/// The length of a clock tick in `/proc`.
const TICK_MS: u64 = 10;
/// Jobs that start within this many ticks are one line, because no person types that fast.
const BURST_TICKS: u64 = 20;
/// The most read calls for a reply of one key and Enter. A line editor reads each key singly.
const KEY_REPLY_READS: u32 = 2;
/// The same in the terminal's line mode, where each line takes one call, and each command substitution two.
const LINE_REPLY_READS: u32 = 16;
/// The end of a line that is still running.
const RUNNING: u64 = u64::MAX;

/// A line that has changed files.
#[derive(Debug, Default)]
pub(super) struct Line {
    pub(super) number: u64,
    /// The tick at which the first job that changed a file started.
    started: u64,
    /// The tick from which the shell has waited at its prompt.
    ended: AtomicU64,
    /// The process group of the last job that read single keys.
    interactive_group: AtomicU32,
    /// The shell's count of reads up to which its last wait may have been for a reply, or 0.
    reply_reads: AtomicU32,
    unclear_inputs: AtomicU32,
    /// Wakes the sampling thread when the line is dropped.
    alive: Mutex<Option<Sender<()>>>,
}

/// The process ID of a shell, and its start.
type ShellId = (u32, u64);

/// The recent lines of each shell, oldest first.
#[derive(Debug)]
pub(super) struct TypedLines(Mutex<LruCache<ShellId, VecDeque<Arc<Line>>>>);

impl Default for TypedLines {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(SHELLS_LIMIT)))
    }
}

impl TypedLines {
    /// Returns the line of a job that `shell` started at the tick `started`.
    pub(super) fn line_at(&self, shell: &Process, started: u64) -> Arc<Line> {
        let reads = reads_and_writes(shell).map(|(reads, _)| reads);
        let mut shells = self.0.lock();
        let lines = shells.get_or_insert_mut((shell.id, shell.started), VecDeque::new);
        let is_resumed = lines.back().is_some_and(|last| last.resume(started, reads));
        let (line, is_new) = find_or_add(lines, line_number(shell, started), started);
        drop(shells);
        if (is_new || is_resumed) && line.ended.load(Ordering::Relaxed) == RUNNING {
            // The first change of an editor must already count as one of its actions.
            line.sample(shell);
            let (alive, dropped) = channel();
            *line.alive.lock() = Some(alive);
            let (shell, watched) = (shell.clone(), Arc::downgrade(&line));
            let thread = std::thread::Builder::new().name("prompt-watch".to_owned());
            if let Err(error) = thread.spawn(move || watch(&shell, &watched, &dropped)) {
                tracing::warn!(%error, "cannot watch a shell, so cairn undo may join its lines");
            }
        }
        line
    }
}

impl Line {
    /// Returns whether the job with the process `group` has read single keys, as an editor does.
    pub(super) fn is_interactive(&self, group: u32) -> bool {
        self.interactive_group.load(Ordering::Relaxed) == group
    }

    /// Returns the number of inputs so far that may have been replies, or else further lines.
    pub(super) fn unclear_inputs(&self) -> u32 {
        self.unclear_inputs.load(Ordering::Relaxed)
    }

    /// Continues the line with a job from the tick `started`, if the shell's count of `reads` allows that it has only
    /// waited for a reply. Returns true if it has done so.
    fn resume(&self, started: u64, reads: Option<u32>) -> bool {
        let resumes = self.ended.load(Ordering::Acquire) <= started
            && reads.is_some_and(|reads| reads <= self.reply_reads.load(Ordering::Relaxed));
        if resumes {
            self.unclear_inputs.fetch_add(1, Ordering::Relaxed);
            self.ended.store(RUNNING, Ordering::Relaxed);
        }
        resumes
    }

    /// Records whether the foreground job reads single keys. If the shell waits for input, returns the number of reads
    /// that a mere reply could take.
    fn sample(&self, shell: &Process) -> Option<u32> {
        let reads_keys = reads_single_keys(shell.id);
        let job = shell.foreground.filter(|group| *group != shell.group);
        // A pager at the end of a pipeline does not make the first stage interactive.
        if let Some(job) = job.filter(|job| reads_keys == Some(true) && !is_piped(*job)) {
            self.interactive_group.store(job, Ordering::Relaxed);
        }
        match reads_keys {
            _ if job.is_some() || !shell.is_asleep => None,
            _ if !shell.edits_lines() => Some(0),
            // The shell may also sleep for a glob or in `wait`. Its line editor may be turned off.
            Some(false) => reads_terminal(shell.id).then_some(LINE_REPLY_READS),
            _ => Some(KEY_REPLY_READS),
        }
    }
}

/// Returns the line that contains the tick `started`, or adds one with `number`. The flag is true for a new line.
fn find_or_add(lines: &mut VecDeque<Arc<Line>>, number: u64, started: u64) -> (Arc<Line>, bool) {
    let position = lines.partition_point(|line| line.started <= started);
    let contains = |line: &&Arc<Line>| line.started == started || started < line.ended.load(Ordering::Relaxed);
    let next = lines.get(position);
    let known = position.checked_sub(1).map(|earlier| &lines[earlier]).filter(contains);
    if let Some(line) = known.or_else(|| next.filter(|next| next.started - started <= BURST_TICKS)) {
        return (Arc::clone(line), false);
    }
    let ended = AtomicU64::new(if next.is_some() { started + BURST_TICKS } else { RUNNING });
    let line = Arc::new(Line { number, started, ended, ..Line::default() });
    lines.insert(position, Arc::clone(&line));
    if lines.len() > LINES_LIMIT {
        lines.pop_front();
    }
    (line, true)
}

/// Samples `shell` until it waits at its prompt or exits, or until `line` is forgotten.
fn watch(shell: &Process, line: &Weak<Line>, dropped: &Receiver<()>) {
    let (mut samples, mut since) = (0, 0);
    while let Some(line) = line.upgrade() {
        let Some(now) = current_tick() else { return };
        let Some(state) = Process::read(shell.id).filter(|state| state.started == shell.started) else { return };
        let reply = line.sample(&state);
        (samples, since) = if reply.is_some() { (samples + 1, if samples == 0 { now } else { since }) } else { (0, 0) };
        if samples == 1 {
            let reads = reply.filter(|reply| *reply > 0).zip(reads_and_writes(&state));
            line.reply_reads
                .store(reads.map_or(0, |(reply, (reads, _))| reads.saturating_add(reply)), Ordering::Relaxed);
        }
        if samples == PROMPT_SAMPLES {
            // Publishes `reply_reads` to `resume`.
            return line.ended.store(since, Ordering::Release);
        }
        drop(line);
        // The kernel reports no change of a terminal's mode, so the usual result is the timeout.
        _ = dropped.recv_timeout(SAMPLE_INTERVAL);
    }
}

/// Returns whether `process` sleeps in a read of a terminal, by the name of the kernel's function.
fn reads_terminal(process: u32) -> bool {
    read_process_file(process, "wchan").is_some_and(|function| ["wait_woken", "n_tty_read"].contains(&function.trim()))
}

fn is_piped(process: u32) -> bool {
    descriptor_target(process, 1).is_some_and(|target| target.is_relative())
}

/// Returns whether the terminal of `shell` delivers single keys instead of lines, or `None` if this user may not open
/// it. It reads no input. The terminal is opened for each call, because an open descriptor would delay its hangup.
fn reads_single_keys(shell: u32) -> Option<bool> {
    let target = descriptor_target(shell, 0)?;
    if !target
        .to_str()
        .is_some_and(|path| ["/dev/pts/", "/dev/tty", "/dev/console"].iter().any(|it| path.starts_with(it)))
    {
        // The input is redirected, so the shell runs a command.
        return Some(false);
    }
    let mut options = File::options();
    options.read(true).custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK);
    let terminal = options.open(format!("/proc/{shell}/fd/0")).ok()?;
    let mut settings = std::mem::MaybeUninit::<libc::termios>::zeroed();
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is open, `settings` is writable, and all its fields are integers, for which 0 is valid.
    let (result, settings) =
        unsafe { (libc::tcgetattr(terminal.as_raw_fd(), settings.as_mut_ptr()), settings.assume_init()) };
    (result == 0).then_some(settings.c_lflag & libc::ICANON == 0)
}

/// Returns the numbers of the read and write calls of `shell` itself, without those of its children.
pub(super) fn reads_and_writes(shell: &Process) -> Option<(u32, u32)> {
    let counts = read_process_file(shell.id, &format!("task/{}/io", shell.id))?;
    let count = |name| u32::try_from(process_field(&counts, name)?.parse::<u64>().ok()? & u64::from(u32::MAX)).ok();
    count("syscr:").zip(count("syscw:"))
}

/// Returns the number of a line that begins with a job which `shell` started at the tick `started`.
pub(super) fn line_number(shell: &Process, started: u64) -> u64 {
    hash_on_host((shell.id, shell.started, started))
}

/// Returns the clock ticks since the boot.
pub(super) fn current_tick() -> Option<u64> {
    u64::try_from(Duration::from(ClockId::CLOCK_BOOTTIME.now().ok()?).as_millis()).ok().map(|since| since / TICK_MS)
}

/// Converts `tick` to milliseconds since 1970, if `now` is the current tick.
pub(super) fn time_of(tick: u64, now: u64) -> u64 {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0));
    now_ms.saturating_sub(now.saturating_sub(tick) * TICK_MS)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::atomic::Ordering;

    use super::{LINES_LIMIT, find_or_add};

    #[test]
    fn job_belongs_to_the_line_during_which_it_started() {
        let mut lines = VecDeque::new();
        let mut line_at = |tick| find_or_add(&mut lines, tick, tick).0;
        let first = line_at(1000);
        assert_eq!([1000, 9000, 990].map(|tick| line_at(tick).number), [1000; 3]);
        first.ended.store(9500, Ordering::Relaxed);
        assert_eq!([9500, 9499, 20_000].map(|tick| line_at(tick).number), [9500, 1000, 9500]);
        // These background jobs make their first change after later lines have begun.
        assert_eq!([100, 110, 500].map(|tick| line_at(tick).number), [100, 100, 500]);
        for tick in (30_000..).step_by(100).take(2 * LINES_LIMIT) {
            lines.back().unwrap().ended.store(tick, Ordering::Relaxed);
            assert!(find_or_add(&mut lines, tick, tick).1);
        }
        assert_eq!(lines.len(), LINES_LIMIT);
    }

    #[test]
    fn line_continues_only_if_the_shell_has_read_no_more_than_a_reply() {
        let line = find_or_add(&mut VecDeque::new(), 1, 1000).0;
        line.reply_reads.store(50, Ordering::Relaxed);
        assert!(!line.resume(2000, Some(50)), "it is still running");
        line.ended.store(1500, Ordering::Relaxed);
        let jobs = [(1499, Some(50)), (2000, Some(51)), (2000, None), (2000, Some(50))];
        assert_eq!(jobs.map(|(started, reads)| line.resume(started, reads)), [false, false, false, true]);
        assert_eq!(line.unclear_inputs(), 1);
    }
}
