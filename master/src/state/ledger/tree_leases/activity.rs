//! The latest changes in each directory tree, and those in flight. Does no I/O.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use cairn_proto::ids::SessionId;
use tokio::time::Instant;

use super::ChangeScope;

/// The time after another session's change for which a tree is not leased, so that a busy writer meets no lease.
pub(super) const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The number of groups into which trees are hashed. A collision only prevents a lease.
const GROUPS: u64 = 16_384;
/// The group of the changes that concern every tree.
const GLOBAL_GROUP: u64 = GROUPS;

/// The changes of one election. A session of `None` is a job, which is foreign to every client.
pub(super) struct Activity {
    groups: HashMap<u64, Group>,
    last_sequence: u64,
    /// The last command that had begun when the outcome of one became unknown. The log keeps the order of proposals, so
    /// the doubt ends when a later one has applied.
    doubted_through: Option<u64>,
}

#[derive(Default)]
struct Group {
    in_flight: Vec<Option<SessionId>>,
    last_writer: Option<SessionId>,
    /// The changes of all sessions.
    all: LastChange,
    /// Covers the changes of all sessions but `last_writer`.
    others: LastChange,
}

#[derive(Debug, Clone, Copy, Default)]
struct LastChange {
    index: u64,
    ended_at: Option<Instant>,
}

impl Activity {
    /// Starts at `applied_index`, up to which any key may have changed.
    pub(super) fn new(applied_index: u64) -> Self {
        let global = Group { all: LastChange { index: applied_index, ended_at: None }, ..Group::default() };
        Self { groups: HashMap::from([(GLOBAL_GROUP, global)]), last_sequence: 0, doubted_through: None }
    }

    /// Records the start of a command, and returns its sequence number.
    pub(super) fn begin(&mut self, client: Option<SessionId>, scope: &ChangeScope) -> u64 {
        for (group, writer) in groups_of(client, scope) {
            self.groups.entry(group).or_default().in_flight.push(writer);
        }
        self.last_sequence += 1;
        self.last_sequence
    }

    /// Records that the command `sequence` has applied at `index`, or will never apply.
    pub(super) fn settle(
        &mut self,
        sequence: u64,
        client: Option<SessionId>,
        scope: &ChangeScope,
        index: Option<u64>,
        now: Instant,
    ) {
        self.end(client, scope, index.unwrap_or(0), now);
        if let Some(index) = index
            && self.doubted_through.take_if(|doubted| *doubted < sequence).is_some()
        {
            self.groups.entry(GLOBAL_GROUP).or_default().record(None, index, now);
        }
    }

    /// Records that the outcome of a command is unknown.
    pub(super) fn abandon(&mut self, client: Option<SessionId>, scope: &ChangeScope, now: Instant) {
        self.end(client, scope, 0, now);
        self.doubted_through = Some(self.last_sequence);
    }

    fn end(&mut self, client: Option<SessionId>, scope: &ChangeScope, index: u64, now: Instant) {
        for (group, writer) in groups_of(client, scope) {
            let group = self.groups.entry(group).or_default();
            let at = group.in_flight.iter().position(|other| *other == writer).expect("the command has begun");
            group.in_flight.swap_remove(at);
            group.record(writer, index, now);
        }
    }

    /// Returns true if a command in `tree` that is not of `session` may still apply.
    pub(super) fn has_rival_in_flight(&self, session: SessionId, tree: &[u8]) -> bool {
        let mut writers = self.groups_over(tree).flat_map(|group| &group.in_flight);
        self.doubted_through.is_some() || writers.any(|writer| *writer != Some(session))
    }

    /// Returns true if only `session` has changed `tree` after `position`, and within the quiet period.
    pub(super) fn is_quiet(&self, session: SessionId, tree: &[u8], position: u64, now: Instant) -> bool {
        let is_old = |group: &Group| {
            let last = if group.last_writer == Some(session) { group.others } else { group.all };
            last.index <= position && last.ended_at.is_none_or(|ended_at| ended_at + QUIET_PERIOD <= now)
        };
        !self.has_rival_in_flight(session, tree) && self.groups_over(tree).all(is_old)
    }

    /// Returns the log index of the last change that may concern every tree.
    pub(super) fn last_global_index(&self) -> u64 {
        self.groups[&GLOBAL_GROUP].all.index
    }

    fn groups_over(&self, tree: &[u8]) -> impl Iterator<Item = &Group> {
        [group_of(tree), GLOBAL_GROUP].into_iter().filter_map(|group| self.groups.get(&group))
    }
}

impl Group {
    fn record(&mut self, writer: Option<SessionId>, index: u64, now: Instant) {
        if writer != self.last_writer {
            (self.last_writer, self.others) = (writer, self.all);
        }
        self.all = LastChange { index: self.all.index.max(index), ended_at: Some(now) };
    }
}

/// Returns the groups of a command, each with its writer. A global change is foreign even to its own session.
fn groups_of(client: Option<SessionId>, scope: &ChangeScope) -> impl Iterator<Item = (u64, Option<SessionId>)> {
    let global = scope.is_global.then_some((GLOBAL_GROUP, None));
    scope.trees.iter().map(move |tree| (group_of(tree), client)).chain(global)
}

fn group_of(tree: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(tree) % GROUPS
}
