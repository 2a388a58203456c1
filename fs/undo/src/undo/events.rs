//! The changes of single keys, and the guess of what each one means.
//!
//! The masters know the client of a change, but not its process. So the routine work of logs, databases and lock files
//! is recognized by its pattern. A wrong guess changes only what is offered.

use std::collections::{BTreeMap, HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::{Key, StampedEntry};

use crate::journals::database_of;

/// The start of the program name of an undo. The number of its change follows.
pub const UNDO_PROGRAM: &str = "undo-";
/// A key is busy while it is rewritten or deleted this often within [`BUSY_MS`].
const BUSY_CHANGES: usize = 5;
pub(super) const BUSY_MS: u64 = 60_000;
/// It is also busy if three changes are evenly spaced, within one part in this many.
const JITTER_DIVISOR: u64 = 20;
/// A file is young for this long after its creation.
pub(super) const YOUNG_MS: u64 = 1000;

/// The kinds of events. One accident usually has one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Delete,
    Overwrite,
    /// Either end of a rename.
    Move,
    /// A new mode or owner.
    Access,
    /// A file that rsync has delivered.
    Copy,
    /// The work of `undo`, `revert` or `undelete`.
    Restore,
    Create,
    /// A change that loses nothing.
    Harmless,
}

/// The guess for one event.
#[derive(Debug, Clone, Copy)]
pub(super) struct Meaning {
    pub(super) kind: Kind,
    pub(super) is_routine: bool,
    /// Whether the event looks like a side effect of wanted work.
    pub(super) is_minor: bool,
    /// The log index at which the affected file was created, if it was still young.
    pub(super) young_since: Option<u64>,
}

/// The recent events in a place.
#[derive(Debug, Default)]
pub struct Events {
    /// Oldest first.
    pub all: Vec<ChangedKey>,
    /// The positions of each key's events in `all`.
    pub(super) by_key: BTreeMap<Key, Vec<usize>>,
    /// The SQLite databases whose journals have events.
    pub(super) databases: HashSet<Key>,
}

impl Events {
    /// Orders and indexes the events after more were added.
    pub(super) fn sort(&mut self) {
        self.all.sort_by_cached_key(|event| event.index);
        self.by_key.clear();
        for (position, event) in self.all.iter().enumerate() {
            self.by_key.entry(event.key.clone()).or_default().push(position);
        }
    }

    pub(super) fn of_key(&self, key: &Key) -> impl DoubleEndedIterator<Item = &ChangedKey> {
        self.by_key.get(key).into_iter().flatten().map(|position| &self.all[*position])
    }

    pub(super) fn is_journal(&self, key: &Key) -> bool {
        database_of(key).is_some_and(|database| self.databases.contains(&database))
    }

    /// Returns the meaning of each event. With `includes_routine`, none counts as routine or young.
    pub(super) fn meanings(&self, includes_routine: bool) -> Vec<Meaning> {
        let created = self.all.iter().filter(|event| !includes_routine && kind_of(event, false) == Kind::Create);
        let births: HashMap<u64, &ChangedKey> =
            created.filter_map(|event| Some((event.after?.entry.file, event))).collect();
        let meaning = |event: &ChangedKey| {
            let young_since = |file: Option<StampedEntry>| {
                let birth = births.get(&file?.entry.file)?;
                (event.at_ms.abs_diff(birth.at_ms) < YOUNG_MS).then_some(birth.index)
            };
            let moved = if event.moved_from.is_some() { event.after } else { event.before };
            let is_new = moved.is_some_and(|file| births.contains_key(&file.entry.file));
            let source = event.moved_from.as_ref().unwrap_or(&event.key);
            let target = event.moved_to.as_ref().unwrap_or(&event.key);
            let is_draft =
                young_since(moved).is_some() && source != target && source.as_str().starts_with(target.as_str());
            let kind = kind_of(event, is_draft || (is_new && is_temporary(source)));
            let is_routine = !includes_routine
                && match kind {
                    Kind::Delete => {
                        self.is_journal(&event.key)
                            || self.is_editor_backup(event)
                            || ((young_since(moved).is_some() || (is_new && is_in_repository(source)))
                                && is_temporary(source))
                    }
                    Kind::Access => event.is_inexact || (is_new && is_temporary(source)),
                    Kind::Overwrite => event.is_inexact || self.is_transaction(event),
                    _ => false,
                };
            let young_since = match kind {
                Kind::Copy | Kind::Restore => None,
                Kind::Move => young_since(moved),
                _ => young_since(event.before),
            };
            let is_minor = young_since.is_some()
                || match kind {
                    Kind::Copy => event.before.is_none(),
                    Kind::Delete => is_rotated_log(source) || (is_new && is_temporary(source)),
                    Kind::Move => is_rotated_log(target) && file_name(source) != file_name(target),
                    Kind::Overwrite => is_in_repository(&event.key),
                    Kind::Access => is_new && self.finishes_copy(event),
                    _ => false,
                };
            Meaning { kind, is_routine, is_minor, young_since }
        };
        let mut meanings: Vec<Meaning> = self.all.iter().map(meaning).collect();
        for positions in self.by_key.values().filter(|positions| !includes_routine && positions.len() > 1) {
            self.mark_busy(positions, &mut meanings);
        }
        meanings
    }

    /// Returns whether a new mode or owner comes together with an earlier time, as `cp -a` and `tar` set them at the end.
    fn finishes_copy(&self, event: &ChangedKey) -> bool {
        let mtime = |file: StampedEntry| (file.entry.attributes.mtime_seconds, file.entry.attributes.mtime_nanoseconds);
        self.of_key(&event.key).any(|other| {
            other.at_ms.abs_diff(event.at_ms) < YOUNG_MS
                && other.before.zip(other.after).is_some_and(|(old, new)| mtime(new) < mtime(old))
        })
    }

    /// Returns whether a deletion removes the former file that an editor has just renamed in order to save.
    fn is_editor_backup(&self, event: &ChangedKey) -> bool {
        let is_rename = |other: &ChangedKey| other.moved_from.is_some() && other.at_ms.abs_diff(event.at_ms) < YOUNG_MS;
        event.key.as_str().ends_with('~') && self.of_key(&event.key).any(is_rename)
    }

    /// Returns whether an overwrite is the work of SQLite or Git on its own files.
    fn is_transaction(&self, event: &ChangedKey) -> bool {
        match &event.moved_from {
            Some(source) => is_in_repository(source) && is_temporary(source),
            None => self.is_journal(&event.key) || (self.databases.contains(&event.key) && !is_truncation(event)),
        }
    }

    /// Marks the events of one key that repeat often. A truncation stands out from other overwrites.
    fn mark_busy(&self, positions: &[usize], meanings: &mut [Meaning]) {
        let mut alike: HashMap<_, Vec<usize>> = HashMap::new();
        for &position in positions {
            let (event, Meaning { kind, young_since, .. }) = (&self.all[position], meanings[position]);
            if kind == Kind::Overwrite || (kind == Kind::Delete && young_since.is_some()) {
                alike.entry((kind, is_truncation(event), &event.host, &event.program)).or_default().push(position);
            }
        }
        let gap_ms = |one: usize, other: usize| self.all[one].at_ms.abs_diff(self.all[other].at_ms);
        for positions in alike.values() {
            let frequent = positions.windows(BUSY_CHANGES).filter(|it| gap_ms(it[0], it[BUSY_CHANGES - 1]) < BUSY_MS);
            let periodic = positions.windows(3).filter(|it| {
                let (first, second) = (gap_ms(it[0], it[1]), gap_ms(it[1], it[2]));
                first * BUSY_CHANGES as u64 >= BUSY_MS && first.abs_diff(second) < first / JITTER_DIVISOR
            });
            for &position in frequent.chain(periodic).flatten() {
                meanings[position].is_routine = true;
            }
        }
    }
}

/// Classifies an event. `is_staged` is set if its file was written under a temporary name.
fn kind_of(event: &ChangedKey, is_staged: bool) -> Kind {
    let ChangedKey { key, before, after, moved_from, moved_to, .. } = event;
    match (before, after) {
        _ if is_restore(event) => Kind::Restore,
        _ if moved_from.as_ref().is_some_and(|source| is_from_rsync(source, key)) => Kind::Copy,
        _ if moved_to.as_ref().is_some_and(|target| is_staged || is_from_rsync(key, target)) => Kind::Harmless,
        _ if moved_to.is_some() || event.has_hidden_source || (moved_from.is_some() && !is_staged) => Kind::Move,
        (None, _) => Kind::Create,
        (_, None) => Kind::Delete,
        (Some(old), Some(new)) if old.entry.blob != new.entry.blob && !new.entry.begins_with(&old.entry) => {
            Kind::Overwrite
        }
        (Some(old), Some(new)) if access(old) != access(new) => Kind::Access,
        _ => Kind::Harmless,
    }
}

pub(super) fn access(file: &StampedEntry) -> [u32; 3] {
    [file.entry.attributes.mode, file.entry.attributes.uid, file.entry.attributes.gid]
}

pub(super) fn is_restore(event: &ChangedKey) -> bool {
    event.program.starts_with(UNDO_PROGRAM) || ["revert", "undelete"].contains(&event.program.as_str())
}

fn is_in_repository(key: &Key) -> bool {
    key.as_str().contains(".git/")
}

fn is_truncation(event: &ChangedKey) -> bool {
    event.before.zip(event.after).is_some_and(|(old, new)| new.entry.size_bytes < old.entry.size_bytes / 2)
}

fn file_name(key: &Key) -> &str {
    key.as_str().rsplit('/').next().unwrap_or_default()
}

/// Returns whether `key` is named like the temporary files of Git, `sed -i`, editors and other programs.
fn is_temporary(key: &Key) -> bool {
    let name = file_name(key);
    match name.rsplit_once('.') {
        Some((_, "tmp" | "swp" | "swx")) => true,
        Some((_, extension)) => extension == "lock" && is_in_repository(key),
        None => (name.starts_with("tmp_") && is_in_repository(key)) || name.strip_prefix("sed").is_some_and(is_random),
    }
}

/// Returns whether `key` is named like `app.log.1` or `app.log-20260131.gz`.
fn is_rotated_log(key: &Key) -> bool {
    let suffix = file_name(key).rsplit_once(".log").and_then(|(_, end)| end.strip_prefix(['.', '-']));
    suffix.is_some_and(|suffix| suffix.starts_with(|first: char| first.is_ascii_digit()))
}

/// Returns whether `source` is the name under which rsync writes `target`.
fn is_from_rsync(source: &Key, target: &Key) -> bool {
    let parts = file_name(source).strip_prefix('.').and_then(|name| name.rsplit_once('.'));
    source.as_str().contains(".~tmp~/")
        || parts.is_some_and(|(name, end)| {
            is_random(end) && name.trim_start_matches('.') == file_name(target).trim_start_matches('.')
        })
}

/// Returns whether `mkstemp` could have chosen `text`.
fn is_random(text: &str) -> bool {
    text.len() == 6 && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}
