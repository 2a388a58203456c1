//! Assigns each event to a *lane*: the typed line, the step of a script, or the job to which it belongs. It also decides
//! which pause ends a change in a lane.

use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::StampedEntry;
use cairn_proto::wire::{Ancestry, Origin};

use super::events::{actor_of, ancestry_of, is_restore};
use crate::actor::{Actor, COMMAND_PAUSE_MS, is_one_command, is_shell};

/// The pause that separates the actions of a long-lived program.
pub(super) const ACTION_PAUSE_MS: u64 = 1000;
/// The time that a command spends on writing a file is no pause. This is the slowest speed that is assumed.
const BYTES_PER_MS: u64 = 1000;
/// A line editor reads each key of a command such as `rm a` singly, and writes at least the prompt and the echo.
const LINE_READS: u32 = 5;
const LINE_WRITES: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Lane<'a> {
    /// The origin has no ancestry, or the event brings a file back.
    Actor(Actor<'a>),
    /// A line of an interactive shell.
    Line(u64),
    /// A child of one of the caller's ancestors, with its descendants. If the ancestor itself acts, `command` is set.
    Step { process: u32, command: u64, owner: &'a str },
    /// A session without an interactive shell, or one of the commands that a server in it has started.
    Job { process: u32, owner: &'a str, program: &'a str },
}

/// Assigns lanes to events, oldest first.
#[derive(Debug, Default)]
pub(super) struct Lanes<'a> {
    /// The processes whose children are steps.
    ancestors: Vec<u32>,
    /// The lines of their shell that are still running.
    running: HashSet<u64>,
    /// For each line number, the first one that the same line has got from another mount or command.
    aliases: HashMap<u64, u64>,
    /// The last event of each shell that has its counts.
    last_of_shell: HashMap<u32, &'a ChangedKey>,
    /// The shells that a server has started. Each may run its last command in the same process.
    scripts: HashSet<u32>,
}

impl<'a> Lanes<'a> {
    /// Divides the job or the line of `caller` into steps.
    pub(super) fn of_caller(caller: &Ancestry, events: impl Iterator<Item = &'a ChangedKey>) -> Self {
        let running = events.filter_map(ancestry_of).filter(|other| is_same_input(caller, other)).map(|it| it.line);
        Self { ancestors: caller.processes.clone(), running: running.collect(), ..Self::default() }
    }

    /// Returns the lanes of a caller that shares `depth` ancestors with `ancestry`.
    pub(super) fn above(ancestry: &Ancestry, depth: usize) -> Self {
        let running = (depth == 1).then_some(ancestry.line).into_iter().collect();
        Self { ancestors: ancestry.processes.iter().copied().take(depth).collect(), running, ..Self::default() }
    }

    /// Returns the lane of `event`. If that is in the caller's job or line, the number counts their common ancestors.
    pub(super) fn assign(&mut self, event: &'a ChangedKey) -> (Lane<'a>, usize) {
        let Some(ancestry) = ancestry_of(event).filter(|_| !is_restore(event)) else {
            return (Lane::Actor(actor_of(event)), 0);
        };
        let depth = match common_length(&self.ancestors, &ancestry.processes) {
            1 if ancestry.line != 0 && !self.running.contains(&ancestry.line) => 0,
            common => common,
        };
        let owner = event.origin.owners().next().unwrap_or_default();
        let lane = match (depth, ancestry.processes.get(depth)) {
            (0 | 1, _) if ancestry.line != 0 => Lane::Line(self.line_of(event, ancestry)),
            (0, _) => self.job_of(&event.origin, ancestry, owner),
            (_, Some(child)) => Lane::Step { process: *child, command: 0, owner },
            (_, None) => Lane::Step { process: 0, command: event.origin.command, owner },
        };
        (lane, depth)
    }

    fn line_of(&mut self, event: &'a ChangedKey, ancestry: &Ancestry) -> u64 {
        let last = has_counts(ancestry).then(|| self.last_of_shell.insert(ancestry.processes[0], event)).flatten();
        let continued = last.and_then(|last| {
            let earlier = ancestry_of(last)?;
            // Only a mount sees the prompt.
            let is_unwatched = [last, event].iter().any(|one| one.client != "mount");
            let is_quick = is_unwatched && last.at_ms.abs_diff(event.at_ms) < ACTION_PAUSE_MS;
            self.aliases.get(&earlier.line).copied().filter(|_| is_quick || is_same_input(earlier, ancestry))
        });
        *self.aliases.entry(ancestry.line).or_insert(continued.unwrap_or(ancestry.line))
    }

    fn job_of(&mut self, origin: &'a Origin, ancestry: &Ancestry, owner: &'a str) -> Lane<'a> {
        let processes = &ancestry.processes;
        // A program that no shell has started may start unrelated commands.
        let is_server = |at: &usize| !is_shell(ancestry, *at) && (*at == 0 || !is_shell(ancestry, at - 1));
        let Some(server) = (0..processes.len() - 1).rfind(is_server) else {
            return Lane::Job { process: processes[0], owner, program: "" };
        };
        let child = processes[server + 1];
        self.scripts.extend(is_shell(ancestry, server + 1).then_some(child));
        let is_script = self.scripts.contains(&child);
        let (process, program) = if is_script { (child, "") } else { (processes[server], origin.program.as_str()) };
        Lane::Job { process, owner, program }
    }
}

impl Lane<'_> {
    /// Returns whether a long-lived program made `event`, so that each short pause ends a change.
    pub(super) fn is_server(self, event: &ChangedKey) -> bool {
        let own = ancestry_of(event).map(|it| (it.processes.last().copied(), is_shell(it, it.processes.len() - 1)));
        let (own, is_script) = own.unwrap_or_default();
        match self {
            Self::Actor(_) => !is_one_command(&event.origin) && !is_restore(event),
            Self::Line(_) => false,
            Self::Step { process: 0, .. } => !is_script,
            Self::Step { process, .. } => event.origin.works_in_bursts && own == Some(process),
            Self::Job { .. } => event.origin.works_in_bursts,
        }
    }

    /// Returns the pause that separates two successive events of a command.
    pub(super) fn pause_ms(self, last: &ChangedKey, next: &ChangedKey) -> u64 {
        let size = |file: Option<StampedEntry>| file.map_or(0, |file| file.entry.size_bytes);
        let written = size(next.after.filter(|_| next.moved_from.is_none())).saturating_sub(size(next.before));
        let long_ms = COMMAND_PAUSE_MS + written / BYTES_PER_MS;
        let (Some(one), Some(other)) = (ancestry_of(last), ancestry_of(next)) else { return long_ms };
        let common = common_length(&one.processes, &other.processes).max(1);
        let is_script = is_shell(one, common - 1) || is_shell(other, common - 1);
        match self {
            Self::Line(_) if !one.is_interactive && !other.is_interactive => u64::MAX,
            Self::Line(_) if common == 1 || (common == 2 && !is_script) => ACTION_PAUSE_MS,
            Self::Step { .. } if is_script => u64::MAX,
            Self::Job { program, .. } if !program.is_empty() && one.processes != other.processes => ACTION_PAUSE_MS,
            _ => long_ms,
        }
    }
}

/// Returns whether two events of a line are not from one of its jobs, or from one redirection of its shell.
pub(super) fn begins_job(last: &ChangedKey, next: &ChangedKey) -> bool {
    let job = |event: &ChangedKey| ancestry_of(event)?.processes.get(1).copied();
    job(last) != job(next) || (job(next).is_none() && last.origin.command != next.origin.command)
}

/// Returns whether the shell has read enough between two jobs for a line that was typed ahead.
pub(super) fn has_read_line(last: &ChangedKey, next: &ChangedKey) -> bool {
    let ancestries = ancestry_of(last).zip(ancestry_of(next));
    ancestries.filter(|(one, other)| has_counts(one) && has_counts(other)).is_some_and(|(one, other)| {
        one.unclear_inputs != other.unclear_inputs
            || (one.shell_reads.abs_diff(other.shell_reads) >= LINE_READS
                && one.shell_writes.abs_diff(other.shell_writes) >= LINE_WRITES)
    })
}

fn common_length(one: &[u32], other: &[u32]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Returns whether the job ran in the foreground of a shell whose counts of reads and writes are known.
const fn has_counts(ancestry: &Ancestry) -> bool {
    ancestry.shell_reads != 0
}

/// Returns true if one shell has started both jobs, and has read no input or shown no prompt between them.
fn is_same_input(one: &Ancestry, other: &Ancestry) -> bool {
    let is_comparable = one.processes.first() == other.processes.first() && has_counts(one) && has_counts(other);
    is_comparable && (one.shell_reads == other.shell_reads || one.shell_writes == other.shell_writes)
}
