//! Finds the line in which an interactive shell has started a job.
//!
//! The kernel knows no lines, but it shows when a shell waits at its prompt. After the first change of a line, a thread
//! samples the shell until then. If the thread misses a prompt, two lines get one number, and the shell's counts of
//! reads and writes tell an undo that it must ask.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use lru::LruCache;
use nix::libc;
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
/// The end of a line that is still running.
const RUNNING: u64 = u64::MAX;

/// A line that has changed files.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) number: u64,
    /// The tick at which the first job that changed a file started.
    started: u64,
    /// The tick from which the shell has waited at its prompt.
    ended: AtomicU64,
    /// The process group of the last job that read single keys.
    interactive_group: AtomicU32,
    /// Wakes the sampling thread when the line is dropped.
    _alive: Sender<()>,
}

/// The recent lines of each shell, oldest first. A shell is identified by its process ID and its start.
#[derive(Debug)]
pub(super) struct TypedLines(Mutex<LruCache<(u32, u64), VecDeque<Arc<Line>>>>);

impl Default for TypedLines {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(SHELLS_LIMIT)))
    }
}

impl TypedLines {
    /// Returns the line of a job that `shell` started at the tick `started`.
    pub(super) fn line_at(&self, shell: &Process, started: u64) -> Arc<Line> {
        let mut shells = self.0.lock();
        let lines = shells.get_or_insert_mut((shell.id, shell.started), VecDeque::new);
        let (line, dropped) = find_or_add(lines, line_number(shell, started), started);
        drop(shells);
        if let Some(dropped) = dropped.filter(|_| line.ended.load(Ordering::Relaxed) == RUNNING) {
            let (shell, watched) = (shell.clone(), Arc::downgrade(&line));
            let thread = std::thread::Builder::new().name("prompt-watch".to_owned());
            if let Err(error) = thread.spawn(move || watch(&shell, &watched, &dropped)) {
                tracing::warn!(%error, "cannot watch a shell, so cairn undo will ask where its lines end");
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
}

/// Returns the line that contains the tick `started`, or adds one with `number`. A new one has a receiver.
fn find_or_add(lines: &mut VecDeque<Arc<Line>>, number: u64, started: u64) -> (Arc<Line>, Option<Receiver<()>>) {
    let position = lines.partition_point(|line| line.started <= started);
    let contains = |line: &&Arc<Line>| line.started == started || started < line.ended.load(Ordering::Relaxed);
    let next = lines.get(position);
    let known = position.checked_sub(1).map(|earlier| &lines[earlier]).filter(contains);
    if let Some(line) = known.or_else(|| next.filter(|next| next.started - started <= BURST_TICKS)) {
        return (Arc::clone(line), None);
    }
    let ended = AtomicU64::new(if next.is_some() { started + BURST_TICKS } else { RUNNING });
    let (alive, dropped) = channel();
    let line = Arc::new(Line { number, started, ended, interactive_group: AtomicU32::new(0), _alive: alive });
    lines.insert(position, Arc::clone(&line));
    if lines.len() > LINES_LIMIT {
        lines.pop_front();
    }
    (line, Some(dropped))
}

/// Samples `shell` until it waits at its prompt or exits, or until `line` is forgotten.
fn watch(shell: &Process, line: &Weak<Line>, dropped: &Receiver<()>) {
    let (mut samples, mut since) = (0, 0);
    while let Some(line) = line.upgrade() {
        let Some(now) = current_tick() else { return };
        let Some(state) = Process::read(shell.id).filter(|state| state.started == shell.started) else { return };
        let reads_keys = reads_single_keys(shell.id);
        let job = state.foreground.filter(|group| *group != state.group);
        // A pager at the end of a pipeline does not make the first stage interactive.
        if let Some(job) = job.filter(|job| reads_keys == Some(true) && !is_piped(*job)) {
            line.interactive_group.store(job, Ordering::Relaxed);
        }
        // A line editor leaves the terminal's line mode only at the prompt, and not for a glob or for `wait`.
        let is_at_prompt = job.is_none() && state.is_asleep && !(state.edits_lines() && reads_keys == Some(false));
        (samples, since) = if is_at_prompt { (samples + 1, if samples == 0 { now } else { since }) } else { (0, 0) };
        if samples == PROMPT_SAMPLES {
            return line.ended.store(since, Ordering::Relaxed);
        }
        drop(line);
        // The kernel reports no change of a terminal's mode, so the usual result is the timeout.
        _ = dropped.recv_timeout(SAMPLE_INTERVAL);
    }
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
    fs::read_to_string("/proc/uptime").ok()?.split_whitespace().next()?.replace('.', "").parse().ok()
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
            assert!(find_or_add(&mut lines, tick, tick).1.is_some());
        }
        assert_eq!(lines.len(), LINES_LIMIT);
    }
}
