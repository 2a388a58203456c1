//! The files that were moved into or out of a tree since the point to which it is reverted.

use std::collections::{BTreeMap, HashMap, HashSet};

use cairn_client::{ChangedKey, Client, ClientError};
use cairn_proto::records::{Key, prefix_pattern};
use cairn_proto::security::Right;
use cairn_proto::wire::ListKeyChangesRequest;
use cairn_report::{Failure, Reporter};
use futures_util::{StreamExt, TryStreamExt};

use crate::action::{Action, Operation, Phase};
use crate::decision::{Obstacles, refusal};
use crate::executor::Executor;
use crate::key_streams::{by_depth, entries, is_marker};
use crate::namesakes::{find_taken_names, namesake_of};
use crate::parents::span_at;
use crate::states::{Comparison, Difference};

/// Maximum number of moved keys in memory.
const MOVES_LIMIT: usize = 2_000_000;

/// The place outside the tree from which a file came.
#[derive(Debug, Clone)]
struct Origin {
    /// `None` if the access key may not read it.
    key: Option<Key>,
    /// A log index at which the file was there.
    index: u64,
    /// Whether the file has moved on within the tree. An editor that does so saves its successor under the old name.
    has_moved_on: bool,
}

/// The moves across the border, before they are compared with the present.
#[derive(Debug, Default)]
struct Crossings {
    origins: HashMap<Key, Origin>,
    /// The keys outside the tree to which its own files went, by file number.
    destinations: HashMap<u64, Key>,
}

impl Crossings {
    /// Follows the moves, which are in the order of the log.
    fn of(moves: &[ChangedKey], prefix: &str) -> Self {
        let (mut crossings, mut natives) = (Self::default(), HashMap::new());
        let is_inside = |key: &&Key| key.as_str().starts_with(prefix);
        for arrival in moves.iter().filter(|change| change.moved_from.is_some() || change.has_hidden_source) {
            let Some(file) = arrival.after.map(|after| after.entry.file) else { continue };
            let source = arrival.moved_from.as_ref().filter(is_inside);
            let is_native = *natives.entry(file).or_insert(source.is_some());
            let known = source.and_then(|source| crossings.origins.remove_entry(source));
            if !is_inside(&&arrival.key) {
                // The successor of a file that was moved in does not belong to the tree either.
                natives.insert(file, is_native && known.is_none());
                crossings.destinations.insert(file, arrival.key.clone());
            } else if let Some((source, origin)) = known {
                crossings.origins.insert(source, Origin { has_moved_on: true, ..origin.clone() });
                crossings.origins.insert(arrival.key.clone(), origin);
            } else if source.is_none() && !is_native {
                let origin = Origin { key: arrival.moved_from.clone(), index: arrival.index - 1, has_moved_on: false };
                crossings.origins.insert(arrival.key.clone(), origin);
            }
        }
        crossings
    }

    /// Reads the moves between both states from the timeline. Also returns whether that has all of them.
    async fn read(states: Comparison<'_>, prefix: &str) -> Result<(Self, bool), Failure> {
        let [after_index, through_index] = [states.wanted, states.current].map(|view| view.index().unwrap_or_default());
        let mut request = ListKeyChangesRequest {
            prefix: prefix.to_owned(),
            after_index,
            through_index,
            only_moves: true,
            ..Default::default()
        };
        let (mut moves, mut is_complete) = (Vec::new(), true);
        while request.through_index != 0 {
            if moves.len() >= MOVES_LIMIT {
                is_complete = false;
                break;
            }
            let page = states.current.client().key_changes(&mut request).await?;
            is_complete &= page.oldest_index <= after_index;
            for change in
                page.changes.into_iter().filter(|change| change.moved_from.is_some() && change.index > after_index)
            {
                moves.push(ChangedKey::try_from(change)?);
            }
        }
        moves.sort_by_key(|change| change.index);
        Ok((Self::of(&moves, prefix), is_complete))
    }

    /// Searches all keys of the wanted state for the files that are new in the tree.
    async fn search(states: Comparison<'_>, prefix: &str) -> Result<Self, ClientError> {
        let (mut crossings, pattern) = (Self::default(), prefix_pattern(prefix));
        let new_file = |difference: &Difference| {
            let [wanted, current] = [difference.wanted, difference.current].map(|file| Some(file?.entry.file));
            current.filter(|_| current != wanted)
        };
        let new = states.differences(&pattern, move |_, difference| new_file(difference).is_some());
        let mut batches = new.map_ok(|(key, difference)| (new_file(&difference), key)).try_chunks(MOVES_LIMIT).boxed();
        while let Some(batch) = batches.try_next().await.map_err(|failed| failed.1)? {
            let (mut new, mut all) = (batch.into_iter().collect::<HashMap<_, _>>(), entries(states.wanted, ""));
            while !new.is_empty()
                && let Some((former, file)) = all.try_next().await?
            {
                if let Some(key) = new.remove(&Some(file.entry.file)).filter(|_| !former.as_str().starts_with(prefix)) {
                    let index = states.wanted.index().unwrap_or_default();
                    crossings.origins.insert(key, Origin { key: Some(former), index, has_moved_on: false });
                }
            }
        }
        Ok(crossings)
    }
}

/// The moves that a revert reverses, by their keys in the tree. Markers do not move: they are restored on one side, and
/// removed on the other once they are empty.
#[derive(Debug, Default)]
pub(super) struct BorderMoves {
    /// The keys that leave the tree, each with its former key and a log index at which it had that key.
    pub(super) leaving: BTreeMap<Key, (Key, u64)>,
    /// The keys that return unchanged, each with its present key.
    pub(super) returning: BTreeMap<Key, Key>,
    /// The files outside the tree that stay there, while a copy of their former state returns.
    pub(super) staying: Vec<Key>,
}

impl BorderMoves {
    /// Finds the moves. Fails if a file that was moved in cannot return.
    pub(super) async fn find(states: Comparison<'_>, prefix: &str, reporter: &dyn Reporter) -> Result<Self, Failure> {
        let crossings = match Crossings::read(states, prefix).await? {
            (crossings, true) => crossings,
            (recent, false) => match Crossings::search(states, prefix).await {
                Err(error) if !error.is_no_answer() => {
                    reporter.warning(&format_args!(
                        "files that were moved in before the history begins count as new: {error}"
                    ));
                    recent
                }
                crossings => crossings?,
            },
        };
        let (mut moves, mut arrivals, pattern) = (Self::default(), Vec::new(), prefix_pattern(prefix));
        if crossings.origins.is_empty() && crossings.destinations.is_empty() {
            return Ok(moves);
        }
        let destination = |difference: &Difference| crossings.destinations.get(&difference.wanted?.entry.file);
        let mut keys =
            states.differences(&pattern, |key, one| crossings.origins.contains_key(key) || destination(one).is_some());
        while let Some((key, difference)) = keys.try_next().await? {
            let origin =
                crossings.origins.get(&key).filter(|origin| !origin.has_moved_on || difference.wanted.is_none());
            arrivals.extend(difference.current.and(origin).map(|origin| (key.clone(), origin)));
            if let Some(outside) = destination(&difference) {
                moves.add_departure(states, key, &difference, outside).await?;
            }
        }
        arrivals.sort_by_key(|(_, origin)| origin.has_moved_on);
        let mut taken = HashSet::new();
        for (key, origin) in arrivals {
            let is_first = taken.insert(&origin.key);
            if is_first || !origin.has_moved_on {
                moves.add_arrival(states.wanted.client(), key, origin, is_first, reporter).await?;
            }
        }
        moves.check_former_names(states.wanted.client(), prefix, reporter).await?;
        Ok(moves)
    }

    /// Fails if a leaving key would hide a later file outside the tree, or be hidden by a later directory.
    async fn check_former_names(&self, client: &Client, prefix: &str, reporter: &dyn Reporter) -> Result<(), Failure> {
        let arrivals: Vec<_> = self.leaving.values().map(|(former, index)| (former, span_at(*index))).collect();
        let mut taken_names = find_taken_names(client, arrivals).await?;
        // The revert itself removes the tree from the name of a file that was moved into it.
        taken_names.retain(|name| namesake_of(name) != prefix);
        let obstacles = Obstacles { taken_names, ..Obstacles::default() };
        for (key, (former, index)) in &self.leaving {
            obstacles.check(&departure(key, former, *index)).map_err(|why| refusal(former, why, reporter))?;
        }
        Ok(())
    }

    async fn add_departure(
        &mut self,
        states: Comparison<'_>,
        key: Key,
        difference: &Difference,
        outside: &Key,
    ) -> Result<(), ClientError> {
        let client = states.wanted.client();
        let Some((wanted, (found, attributes))) = difference.wanted.zip(client.view().user_attributes(outside).await?)
        else {
            return Ok(());
        };
        if found.entry.file != wanted.entry.file {
            return Ok(());
        }
        let is_unchanged = is_marker(&key)
            || (found.entry == wanted.entry
                && states.wanted.user_attributes(&key).await?.is_some_and(|(_, old)| old == attributes));
        if is_unchanged && difference.current.is_none() && client.check_rights(outside, &[Right::Delete]).await.is_ok()
        {
            self.returning.insert(key, outside.clone());
        } else {
            self.staying.push(outside.clone());
        }
        Ok(())
    }

    async fn add_arrival(
        &mut self,
        client: &Client,
        key: Key,
        origin: &Origin,
        is_first: bool,
        reporter: &dyn Reporter,
    ) -> Result<(), Failure> {
        let stop = |source: String| {
            Failure::Incomplete(format!(
                "{} was moved here from {source}; nothing was changed; move it out of the tree, or add --ignore-moves to delete it",
                reporter.name(key.as_str())
            ))
        };
        let former = origin.key.as_ref().ok_or_else(|| stop("a place that you may not read".to_owned()))?;
        let name = reporter.name(former.as_str());
        if !is_first || client.view().entry(former).await?.is_some() {
            return if is_marker(&key) { Ok(()) } else { Err(stop(format!("{name}, which another file has now"))) };
        }
        client.check_rights(former, &[Right::Write]).await.map_err(|error| stop(format!("{name}: {error}")))?;
        self.leaving.insert(key, (former.clone(), origin.index));
        Ok(())
    }

    /// Returns the difference that remains at `key` after [`Self::move_out`].
    pub(super) fn remaining(&self, key: &Key, difference: Difference) -> Option<Difference> {
        if is_marker(key) || !self.leaving.contains_key(key) {
            return Some(difference);
        }
        difference.wanted.map(|_| Difference { current: None, is_in_attributes: false, ..difference })
    }

    /// Returns the source and the target of each file's move.
    pub(super) fn files(&self) -> impl Iterator<Item = (&Key, &Key)> {
        let leaving = self.leaving.iter().map(|(key, (former, _))| (key, former));
        leaving.chain(self.returning.iter().map(|(key, outside)| (outside, key))).filter(|(key, _)| !is_marker(key))
    }

    /// Returns the leaving keys to their former places. Stops after a failure, so that none is deleted instead.
    pub(super) async fn move_out(&self, executor: &mut Executor<'_>) -> Result<(), Failure> {
        for level in by_depth(self.leaving.iter().map(|(key, (former, index))| (former.clone(), (key, *index)))) {
            let (mut actions, mut returned) = (Vec::new(), Vec::new());
            for (former, (key, index)) in level {
                actions.push(departure(key, &former, index));
                returned.push((former, index));
            }
            executor.run_with_parents(&actions).await?;
            let applied = executor.applied();
            if applied.failed_keys > 0 {
                return Err(Failure::new(applied.status, "stopped because a file could not move back out of the tree"));
            }
            executor.parents.settings.restore(&returned).await?;
        }
        Ok(())
    }

    /// Removes the directories outside the tree that the returning files have left empty.
    pub(super) async fn remove_empty_directories(&self, executor: &mut Executor<'_>) -> Result<(), Failure> {
        let removal = |marker: &Key| Action {
            is_optional: true,
            is_final: false,
            ..Action::new(marker.clone(), 0..0, Phase::Finish, Operation::RemoveDirectory)
        };
        let removals: Vec<_> = self.returning.values().rev().filter(|key| is_marker(key)).map(removal).collect();
        for removal in removals {
            executor.run(&[removal]).await?;
        }
        Ok(())
    }
}

/// Returns the action that gives `key` the name `former` again, which it had at log `index`.
fn departure(key: &Key, former: &Key, index: u64) -> Action {
    let operation = if is_marker(key) { Operation::Restore(None) } else { Operation::Move(key.clone()) };
    Action { is_final: false, ..Action::new(former.clone(), span_at(index), Phase::Move, operation) }
}
