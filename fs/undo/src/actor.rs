//! Decides which changes belong to one command, from their origins.

use std::ops::RangeInclusive;

use cairn_proto::wire::{Ancestry, Origin};
use serde::Serialize;

/// The start of the purpose of an undo's client. See [`undo_purpose`].
pub(crate) const UNDO_PROGRAM: &str = "undo-";
/// The pause that separates the work of a command. It outlasts an election or a slow link, but not an editor's session.
pub(crate) const COMMAND_PAUSE_MS: u64 = 60_000;

/// The author of changes: a command, or else one program of one user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Actor<'a> {
    host: &'a str,
    user: &'a str,
    command: u64,
    /// Empty for a command, whose processes may run several programs and use several clients.
    program: &'a str,
}

impl<'a> Actor<'a> {
    /// Returns the author of a change that a client with the purpose `client` sent.
    pub(crate) fn of(origin: &'a Origin, client: &'a str) -> Self {
        let program = match origin.command {
            _ if client.starts_with(UNDO_PROGRAM) => client,
            0 => &origin.program,
            _ => "",
        };
        Self { host: &origin.host, user: &origin.user, command: command_of(origin), program }
    }

    /// Returns the author whose commands an explicit pause joins: one user of one client.
    pub(crate) fn of_client(origin: &'a Origin, client: &'a str) -> Self {
        Self { host: &origin.host, user: &origin.user, command: 0, program: client }
    }
}

/// The author of a change in JSON output. An unknown user is empty.
#[derive(Debug, Default, Serialize)]
pub struct OriginFields {
    pub host: String,
    pub user: String,
    pub program: String,
}

impl From<&Origin> for OriginFields {
    fn from(origin: &Origin) -> Self {
        Self { host: origin.host.clone(), user: origin.user.clone(), program: program_of(origin).to_owned() }
    }
}

/// Returns the command of `origin`. That of a program such as `find` or `xargs` includes its children.
fn command_of(origin: &Origin) -> u64 {
    let repeater = origin.ancestry.as_ref().and_then(|ancestry| {
        let own = ancestry.processes.len().checked_sub(1)?;
        let is_command = |at: &usize| *at > 0 && !is_shell(ancestry, *at) && is_shell(ancestry, at - 1);
        (own.saturating_sub(1)..=own).find(is_command).map(|at| ancestry.processes[at])
    });
    repeater.map_or(origin.command, u64::from)
}

/// Returns whether the process at `position` is a shell.
pub(crate) fn is_shell(ancestry: &Ancestry, position: usize) -> bool {
    position < u32::BITS as usize && (ancestry.shells >> position) & 1 == 1
}

/// Returns whether all work of `origin` has one purpose. A server works in bursts, and an unknown origin may too.
pub(crate) const fn is_one_command(origin: &Origin) -> bool {
    origin.command != 0 && !origin.works_in_bursts
}

/// Returns the purpose of the client of the undo `number`, which reverses the change between the log indexes `reversed`.
/// The history keeps it with each event.
pub(crate) fn undo_purpose(number: u64, reversed: &RangeInclusive<u64>) -> String {
    format!("{UNDO_PROGRAM}{number}-{}-{}", reversed.start(), reversed.end())
}

/// Returns the number of the undo whose client has `purpose`.
pub(crate) fn number_of_undo(purpose: &str) -> Option<u64> {
    purpose.strip_prefix(UNDO_PROGRAM)?.split('-').next()?.parse().ok()
}

/// Returns the log indexes of the change that an undo has reversed. Releases before 0.8.0 did not record them.
pub(crate) fn reversed_by_undo(purpose: &str) -> Option<RangeInclusive<u64>> {
    let (_number, indexes) = purpose.strip_prefix(UNDO_PROGRAM)?.split_once('-')?;
    let (first, last) = indexes.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Returns the name of the program to show. That of an undo omits its numbers.
pub fn program_of(origin: &Origin) -> &str {
    if origin.program.starts_with(UNDO_PROGRAM) { "undo" } else { &origin.program }
}
