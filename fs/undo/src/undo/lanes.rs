//! Decides which events can belong to one change, from the ancestries in their origins.
//!
//! Each event has a *lane*: the typed line, the step of a script, or the job to which it belongs. Between two
//! successive events of a lane, there may be a [`Boundary`].

use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::wire::{Ancestry, Origin};

use super::events::{actor_of, is_restore};
use crate::actor::{Actor, COMMAND_PAUSE_MS, is_shell};

/// The pause that separates the actions of a long-lived program.
pub(super) const ACTION_PAUSE_MS: u64 = 1000;
/// A command may be silent for this long while it computes or waits for the cluster.
pub(super) const STALL_MS: u64 = 3000;
/// The time that a program spends on writing a file is no pause. This is the slowest speed that is assumed.
const BYTES_PER_MS: u64 = 1000;
/// A line editor reads each key of a command such as `rm a` singly, and writes at least the prompt and the echo.
const LINE_READS: u32 = 5;
const LINE_WRITES: u32 = 2;
/// Jobs that start within this time are one line, because no person types that fast.
const TYPING_MS: u64 = 250;
/// The purpose of a mount's client.
const MOUNT: &str = "mount";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Lane<'a> {
    /// The origin has no ancestry, or the event brings a file back.
    Actor(Actor<'a>),
    /// A line of an interactive shell.
    Line(u64),
    /// A child of one of the caller's ancestors, with its descendants. If the ancestor itself acts, `command` is set.
    Step { process: u32, command: u64 },
    /// A session without an interactive shell, or one of the commands that a server in it has started.
    Job { process: u32, user: &'a str, program: &'a str },
}

/// The relation of two successive events of a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Boundary {
    None,
    /// One process of a foreground job has paused. It is a command if it has ended, and may otherwise be a server.
    Stall,
    /// The second event may begin other work.
    Unclear,
    Certain,
}

/// The place from which the changes are seen: the ancestors of the caller.
#[derive(Debug, Default)]
pub(super) struct Vantage {
    processes: Vec<u32>,
    /// The lines of its shell that are still running, with the caller among their jobs.
    lines: HashSet<u64>,
}

impl Vantage {
    pub(super) fn of_caller(caller: Option<&Ancestry>, events: &[ChangedKey]) -> Self {
        let Some(caller) = caller else { return Self::default() };
        let own = events.iter().filter_map(ancestry_of).filter(|other| is_same_input(caller, other));
        Self { processes: caller.processes.clone(), lines: own.map(|other| other.line).collect() }
    }

    /// Returns the vantage from which `ancestry` has the [`Self::depth`] `depth`.
    pub(super) fn above(ancestry: &Ancestry, depth: usize) -> Self {
        let lines = (depth == 1).then_some(ancestry.line).into_iter().collect();
        Self { processes: ancestry.processes.iter().copied().take(depth).collect(), lines }
    }

    /// Returns the number of common ancestors if `ancestry` is in the caller's job or line, and otherwise 0.
    pub(super) fn depth(&self, ancestry: &Ancestry) -> usize {
        match common_length(&self.processes, &ancestry.processes) {
            1 if ancestry.line != 0 && !self.lines.contains(&ancestry.line) => 0,
            common => common,
        }
    }
}

/// Assigns lanes to events, oldest first.
#[derive(Debug)]
pub(super) struct Lanes<'a> {
    vantage: &'a Vantage,
    /// For each line number, the first one that the same line has got from another mount or command.
    aliases: HashMap<u64, u64>,
    /// The last event of each shell that has its counts.
    last_of_shell: HashMap<u32, &'a ChangedKey>,
    /// The shells that a server has started. Each may run its last command in the same process.
    scripts: HashSet<u32>,
}

impl<'a> Lanes<'a> {
    pub(super) fn new(vantage: &'a Vantage) -> Self {
        let (aliases, last_of_shell, scripts) = Default::default();
        Self { vantage, aliases, last_of_shell, scripts }
    }

    /// Returns the lane of `event`, and its [`Vantage::depth`].
    pub(super) fn assign<'b: 'a>(&mut self, event: &'b ChangedKey) -> (Lane<'b>, usize) {
        let Some(ancestry) = ancestry_of(event).filter(|_| !is_restore(event)) else {
            return (Lane::Actor(actor_of(event)), 0);
        };
        let depth = self.vantage.depth(ancestry);
        let lane = match (depth, ancestry.processes.get(depth)) {
            (0 | 1, _) if ancestry.line != 0 => Lane::Line(self.line_of(event, ancestry)),
            (0, _) => self.job_of(&event.origin, ancestry),
            (_, Some(child)) => Lane::Step { process: *child, command: 0 },
            (_, None) => Lane::Step { process: 0, command: event.origin.command },
        };
        (lane, depth)
    }

    fn line_of(&mut self, event: &'a ChangedKey, ancestry: &Ancestry) -> u64 {
        let last = has_counts(ancestry).then(|| self.last_of_shell.insert(ancestry.processes[0], event)).flatten();
        let continued = last.and_then(|last| {
            let earlier = ancestry_of(last)?;
            // Only a mount sees the prompt.
            let is_unwatched = [last, event].iter().any(|one| one.client != MOUNT);
            let is_quick = is_unwatched && last.at_ms.abs_diff(event.at_ms) < ACTION_PAUSE_MS;
            self.aliases.get(&earlier.line).copied().filter(|_| is_quick || is_same_input(earlier, ancestry))
        });
        *self.aliases.entry(ancestry.line).or_insert(continued.unwrap_or(ancestry.line))
    }

    fn job_of<'b>(&mut self, origin: &'b Origin, ancestry: &Ancestry) -> Lane<'b> {
        let user = if origin.invoker.is_empty() { &origin.user } else { &origin.invoker };
        let (processes, own) = (&ancestry.processes, ancestry.processes.len() - 1);
        // A program that no shell has started may start unrelated commands.
        let is_server = |at: &usize| !is_shell(ancestry, *at) && (*at == 0 || !is_shell(ancestry, at - 1));
        let Some(server) = (0..own).rfind(is_server) else {
            return Lane::Job { process: processes[0], user, program: "" };
        };
        let child = processes[server + 1];
        if is_shell(ancestry, server + 1) {
            self.scripts.insert(child);
        }
        if self.scripts.contains(&child) {
            Lane::Job { process: child, user, program: "" }
        } else {
            Lane::Job { process: processes[server], user, program: &origin.program }
        }
    }
}

/// Returns the boundary between two successive events of a lane that is not an [`Lane::Actor`].
pub(super) fn boundary(lane: Lane<'_>, last: &ChangedKey, next: &ChangedKey) -> Boundary {
    let (Some(one), Some(other)) = (ancestry_of(last), ancestry_of(next)) else { return Boundary::None };
    let common = common_length(&one.processes, &other.processes).max(1);
    let is_line = matches!(lane, Lane::Line(_));
    let pause_ms = last.at_ms.abs_diff(next.at_ms);
    if is_line && common == 1 {
        let borders_editor = (one.is_interactive || other.is_interactive) && pause_ms >= ACTION_PAUSE_MS;
        return if borders_editor || may_be_two_lines(one, other) { Boundary::Unclear } else { Boundary::None };
    }
    let written = next.after.filter(|new| next.before.is_none_or(|old| old.entry.file == new.entry.file));
    let writing_ms = written.filter(|_| next.moved_from.is_none()).map_or(0, |new| {
        new.entry.size_bytes.abs_diff(next.before.map_or(0, |old| old.entry.size_bytes)) / BYTES_PER_MS
    });
    let is_script = is_shell(one, common - 1) || is_shell(other, common - 1);
    let is_one_process = one.processes == other.processes;
    let is_resident = next.origin.works_in_bursts;
    let is_stall = is_one_process && !is_resident;
    if pause_ms < ACTION_PAUSE_MS || (is_stall && pause_ms.saturating_sub(writing_ms) < STALL_MS && !is_own(lane)) {
        return Boundary::None;
    }
    match lane {
        Lane::Line(_) if other.is_interactive && !is_script && (common == 2 || pause_ms >= COMMAND_PAUSE_MS) => {
            Boundary::Certain
        }
        // An interactive program may pass its user's commands to one shell.
        Lane::Line(_) | Lane::Step { .. } if is_script && !(is_line && other.is_interactive) => Boundary::None,
        Lane::Line(_) if is_stall && has_counts(other) => Boundary::Stall,
        Lane::Line(_) => Boundary::Unclear,
        _ if is_own(lane) || pause_ms >= COMMAND_PAUSE_MS || (is_one_process && is_resident) => Boundary::Certain,
        Lane::Job { program, .. } if !program.is_empty() && !is_one_process => Boundary::Certain,
        _ => Boundary::Unclear,
    }
}

/// Returns whether `lane` has the work of one of the caller's ancestors itself.
pub(super) const fn is_own(lane: Lane<'_>) -> bool {
    matches!(lane, Lane::Step { process: 0, .. })
}

pub(super) fn ancestry_of(event: &ChangedKey) -> Option<&Ancestry> {
    event.origin.ancestry.as_ref().filter(|ancestry| !ancestry.processes.is_empty())
}

/// Returns whether two events have the same interactive shell, or the same session.
pub(super) fn share_session(one: Option<&Ancestry>, other: Option<&Ancestry>) -> bool {
    one.zip(other).is_some_and(|(one, other)| common_length(&one.processes, &other.processes) > 0)
}

/// Returns whether `origin` may be only a piece of a line: a client of 0.6.0 has recorded it at a terminal, or a master
/// of 0.6.0 has dropped its ancestry. Clients that send one set the upper 16 bits of the command.
pub(super) const fn lacks_line(origin: &Origin) -> bool {
    origin.ancestry.is_none() && origin.command != 0 && (origin.has_terminal || origin.command >> 48 == 0xFFFF)
}

pub(super) fn common_length(one: &[u32], other: &[u32]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Returns whether the job ran in the foreground of a shell whose counts of reads and writes are known.
pub(super) const fn has_counts(ancestry: &Ancestry) -> bool {
    ancestry.shell_reads != 0
}

/// Returns true if one shell has started both jobs, and has read no input or shown no prompt between them.
fn is_same_input(one: &Ancestry, other: &Ancestry) -> bool {
    share_session(Some(one), Some(other))
        && has_counts(one)
        && has_counts(other)
        && (one.shell_reads == other.shell_reads || one.shell_writes == other.shell_writes)
}

/// Returns whether the shell may have read another line between two jobs, although no prompt was certain.
const fn may_be_two_lines(one: &Ancestry, other: &Ancestry) -> bool {
    if has_counts(one) && has_counts(other) {
        one.unclear_inputs != other.unclear_inputs
            || (one.shell_reads.abs_diff(other.shell_reads) >= LINE_READS
                && one.shell_writes.abs_diff(other.shell_writes) >= LINE_WRITES)
    } else {
        one.started_ms.abs_diff(other.started_ms) > TYPING_MS
    }
}
