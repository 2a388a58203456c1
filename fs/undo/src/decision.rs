//! Chooses the action or the conflict for one key. `undo`, `revert` and `undelete` only supply the keys and their
//! states.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use cairn_proto::records::{AttributeMask, Attributes, CLOSED_MODE, Key, StampedEntry, parent_markers};
use cairn_report::{Failure, Reporter};

use crate::action::{Action, Operation, Phase, access, common_access};
use crate::journals::journals_of;
use crate::key_streams::is_marker;
use crate::parents::Span;

/// The reason why a key stays as it is. It continues a sentence about the key.
pub(crate) type Conflict = &'static str;
pub(crate) const LONE_JOURNAL: Conflict = "is a journal, and can damage its database";
const LATER_ACCESS: Conflict = "got another mode or owner later";
const LATER_OWNER: Conflict = "was created again later with another owner or group; rename that directory";
const MOVED_PARENT: Conflict = "was in a directory that was moved later; move that back first";
const TAKEN_NAME: Conflict = "has the name of a later file or directory; rename that one";
const TAKEN_PARENT: Conflict = "was in a directory whose name a later file has; rename that file";

/// The states of one key. Being absent is a state.
#[derive(Debug, Clone)]
pub(crate) struct KeyCase<'a> {
    pub(crate) key: &'a Key,
    /// The log indexes of the wanted state.
    pub(crate) span: Span,
    pub(crate) wanted: Option<StampedEntry>,
    pub(crate) current: Option<StampedEntry>,
    /// Whether the current file differs from the wanted one at most in its mode, owner and modification time.
    pub(crate) has_wanted_contents: bool,
    /// The other key under which the wanted file exists unchanged.
    pub(crate) source: Option<&'a Key>,
    /// False only if the file is known to be no SQLite database.
    pub(crate) may_be_database: bool,
    pub(crate) extent: Extent<'a>,
}

/// The differences that a command may remove.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Extent<'a> {
    /// Only the absence of a key.
    MissingKeys,
    /// All differences.
    Everything(Pass),
    /// Only those that one change has made.
    OneChange(ChangeTrace<'a>),
}

/// The progress of a command that removes all differences. Directories must protect their files until those are done.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pass {
    /// Whether no file below the key remains to be changed.
    pub(crate) is_last: bool,
    /// Whether the key may be missing from the wanted state only because the history has lost it.
    pub(crate) is_wanted_unknown: bool,
}

/// The effect of one change on a key.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct ChangeTrace<'a> {
    /// The entry just after the change.
    pub(crate) left: Option<StampedEntry>,
    /// Whether the key still has the contents of `left`.
    pub(crate) is_as_left: bool,
    /// Whether the change replaced or deleted the wanted contents.
    pub(crate) is_damaged: bool,
    /// Whether the change kept the file's bytes, but not its extended attributes.
    pub(crate) lost_user_attributes: bool,
    /// The key from which the change brought the file in `left`.
    pub(crate) origin: Option<&'a Key>,
    /// The reason why the key should not return without the user's consent.
    pub(crate) doubt: Option<Conflict>,
    /// Whether the user consents to replacing later work.
    pub(crate) overwrites: bool,
}

/// The facts about other keys that forbid an action.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// The missing files whose names directories have, and the markers of the missing directories whose names files
    /// have. A mount could show only one of the two under that name.
    pub(crate) taken_names: HashSet<String>,
    /// The former markers of the directories that other commands have moved away.
    pub(crate) moved_directories: HashSet<String>,
    /// The journals whose wanted state does not fit the state that their database will have.
    pub(crate) lone_journals: HashSet<Key>,
}

impl<'a> KeyCase<'a> {
    /// Describes a key of which nothing else is known.
    pub(crate) const fn new(
        key: &'a Key,
        span: Span,
        [wanted, current]: [Option<StampedEntry>; 2],
        extent: Extent<'a>,
    ) -> Self {
        Self { key, span, wanted, current, has_wanted_contents: false, source: None, may_be_database: true, extent }
    }

    const fn change(&self) -> Option<&ChangeTrace<'a>> {
        if let Extent::OneChange(change) = &self.extent { Some(change) } else { None }
    }
}

impl Obstacles {
    /// Fails if `action` would hide another key, return to a directory's former name, or damage a database.
    pub(crate) fn check(&self, action: &Action) -> Result<(), Conflict> {
        let key = action.key.as_str();
        let is_below = |markers: &HashSet<String>| parent_markers(key).any(|marker| markers.contains(marker));
        match action.arrives() {
            true if is_below(&self.moved_directories) => Err(MOVED_PARENT),
            true if self.taken_names.contains(key) => Err(TAKEN_NAME),
            true if is_below(&self.taken_names) => Err(TAKEN_PARENT),
            _ if action.changes_contents() && self.lone_journals.contains(&action.key) => Err(LONE_JOURNAL),
            _ => Ok(()),
        }
    }
}

/// Returns the failure of a command that changes nothing because `key` has a conflict.
pub(crate) fn refusal(key: &Key, conflict: Conflict, reporter: &dyn Reporter) -> Failure {
    Failure::Incomplete(format!("{} {conflict}; nothing was changed", reporter.name(key.as_str())))
}

/// Returns the next action that brings a key to its wanted state, or `None` if the key needs none.
pub(crate) fn decide(case: &KeyCase<'_>, obstacles: &Obstacles) -> Result<Option<Action>, Conflict> {
    let Some(operation) = choose_operation(case)? else { return Ok(None) };
    let action = schedule(case, operation);
    obstacles.check(&action).map(|()| Some(action))
}

fn choose_operation(case: &KeyCase<'_>) -> Result<Option<Operation>, Conflict> {
    let (is_directory, change) = (is_marker(case.key), case.change());
    let number = |file: Option<StampedEntry>| file.map(|file| file.entry.file);
    // The change only set attributes, so what the file has now is other work.
    let keeps_contents = change.is_some_and(|change| !change.is_damaged && number(change.left) == number(case.wanted));
    // Only a restore brings back extended attributes.
    let only_resets = is_directory && change.is_some_and(|change| !change.lost_user_attributes);
    let operation = match (case.wanted, case.current, case.extent) {
        // In the last case, the moved file is back, and a later one has its place.
        (None, None, _)
        | (_, Some(_), Extent::MissingKeys)
        | (None, Some(_), Extent::OneChange(ChangeTrace { left: None, .. })) => return Ok(None),
        (Some(_), None, _) if keeps_contents => return Ok(None),
        (Some(_), None, _) => case.source.cloned().map_or(Operation::Restore(None), Operation::Move),
        (Some(wanted), Some(current), Extent::OneChange(change))
            if keeps_contents || only_resets || case.has_wanted_contents =>
        {
            return match change.left {
                None if is_directory => protect_later_directory(&wanted, &current, change.overwrites),
                left => reset_attributes(&wanted, &left.unwrap_or(wanted), &current, is_directory, change.overwrites),
            };
        }
        (Some(wanted), Some(current), _) if case.has_wanted_contents => {
            if wanted.entry.attributes == current.entry.attributes {
                return Ok(None);
            }
            Operation::AllAttributes(current.entry, wanted.entry.attributes)
        }
        (Some(_), Some(current), _) => Operation::Restore(Some(current.entry)),
        (None, Some(current), Extent::Everything(Pass { is_wanted_unknown: true, .. })) if is_directory => {
            // The directory may have been private, and would be open without its marker.
            let old = current.entry.attributes;
            Operation::AllAttributes(current.entry, Attributes { mode: old.mode & CLOSED_MODE, ..old })
        }
        // The files that the directory still has belong to a state in which it had no marker.
        (None, Some(current), Extent::Everything(Pass { is_last: true, .. })) => Operation::Delete(current.entry),
        (None, Some(_), _) if is_directory => Operation::RemoveDirectory,
        (None, Some(current), _) => Operation::Delete(current.entry),
    };
    change.and_then(|change| later_work(case, change)).map_or(Ok(Some(operation)), Err)
}

/// Makes a directory that was created again protect the returning files as the old one did. It has files of its own, so
/// it gains no permission and keeps its owner, unless the user `overwrites` later work.
fn protect_later_directory(
    wanted: &StampedEntry,
    current: &StampedEntry,
    overwrites: bool,
) -> Result<Option<Operation>, Conflict> {
    let (mut target, old, new) = (*wanted, wanted.entry.attributes, current.entry.attributes);
    if !overwrites {
        if (old.uid, old.gid) != (new.uid, new.gid) {
            return Err(LATER_OWNER);
        }
        target.entry.attributes = common_access(new, old);
    }
    reset_attributes(&target, current, current, true, overwrites)
}

/// Returns the conflict if replacing or deleting the key would remove more than `change` has made.
fn later_work(case: &KeyCase<'_>, change: &ChangeTrace<'_>) -> Option<Conflict> {
    match (change.left, case.current) {
        _ if change.overwrites => None,
        (Some(left), Some(current))
            if change.is_as_left && case.wanted.is_some() && access(&left) != access(&current) =>
        {
            Some(LATER_ACCESS)
        }
        _ if change.is_as_left => change.doubt,
        (None, _) => Some("was created again later"),
        (_, None) => Some("was deleted or moved later"),
        _ => Some("was written later"),
    }
}

/// Places `operation` in the order of actions, and names the keys that it must follow.
fn schedule(case: &KeyCase<'_>, mut operation: Operation) -> Action {
    let (&KeyCase { key, wanted, current, .. }, change) = (case, case.change());
    let (is_directory, origin) = (is_marker(key), change.and_then(|change| change.origin));
    let phase = match case.extent {
        Extent::Everything(Pass { is_last: true, .. }) if is_directory => Phase::Finish,
        Extent::OneChange(_) if matches!(operation, Operation::RemoveDirectory) => Phase::Finish,
        Extent::OneChange(change) if is_directory && change.is_damaged => Phase::Protect,
        _ if origin.is_some() => Phase::Vacate,
        _ => Phase::of(key, wanted, current),
    };
    let mut is_final = wanted.is_some() || !matches!(operation, Operation::AllAttributes(..));
    if let (Some(wanted), Some(current), None, Phase::Protect) = (wanted, current, change, phase) {
        // Until the last pass, the directory allows only what both of its states allow.
        let common = common_access(current.entry.attributes, wanted.entry.attributes);
        is_final = case.has_wanted_contents && common == wanted.entry.attributes;
        operation = Operation::AllAttributes(current.entry, common);
    }
    let needs_journals = case.may_be_database && !is_directory && matches!(operation, Operation::Restore(_));
    let journals = needs_journals.then(|| journals_of(key)).into_iter().flatten();
    let is_optional = match case.extent {
        Extent::MissingKeys => true,
        Extent::Everything(_) => matches!(operation, Operation::RemoveDirectory),
        Extent::OneChange(_) => false,
    };
    let changes_access = wanted.as_ref().map(access) != current.as_ref().map(access);
    Action {
        requires: journals.chain(origin.cloned()).collect(),
        is_optional,
        is_final,
        opens_directory: phase == Phase::Finish && changes_access && !matches!(operation, Operation::RemoveDirectory),
        ..Action::new(key.clone(), case.span.clone(), phase, operation)
    }
}

/// Resets the attributes that a change has set.
pub(crate) fn reset_attributes(
    wanted: &StampedEntry,
    left: &StampedEntry,
    current: &StampedEntry,
    is_directory: bool,
    overwrites: bool,
) -> Result<Option<Operation>, Conflict> {
    let mut mask = AttributeMask::NONE;
    for (field, bit) in [AttributeMask::MODE, AttributeMask::UID, AttributeMask::GID].into_iter().enumerate() {
        let [wanted, left, current] = [wanted, left, current].map(|file| access(file)[field]);
        if wanted != left && current != wanted {
            if current != left && !overwrites {
                return Err(LATER_ACCESS);
            }
            mask = mask.with(bit);
        }
    }
    if !is_directory
        && wanted.entry.blob == current.entry.blob
        && mtime(current) == mtime(left)
        && mtime(left) != mtime(wanted)
    {
        mask = mask.with(AttributeMask::MTIME);
    }
    Ok((mask != AttributeMask::NONE).then_some(Operation::Attributes(
        current.entry.file,
        wanted.entry.attributes,
        mask,
    )))
}

fn mtime(file: &StampedEntry) -> (i64, u32) {
    (file.entry.attributes.mtime_seconds, file.entry.attributes.mtime_nanoseconds)
}
