//! Checks all interleavings of two hosts' runs and a prune. Each request is one step, and every process may crash
//! between two of its steps. A listing is not atomic: it reads one number per step.
//!
//! The runs are those of 0.6.0, which publish their manifest even if they are overtaken. Later releases do less.
//! A second prune may end the unfinished runs at any time, with a copy of the newest backup.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Checker, Model, Property};

use super::{closing_number, first_kept, is_closed, is_confirmed, next_number};

const MAX_NUMBER: u64 = 7;
/// The second value in the id of the copy, which sorts it below the runs with its number.
const COPY: u8 = 0;
const FIRST: Id = (1, 1);

/// A run, and also its manifest and its one new pack: the number, and a value that no other run has.
type Id = (u64, u8);

/// A rule that a variant of the protocol omits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Confirmation,
    SecondHighestNumber,
    /// A prune deletes the packs of unfinished runs without closing their number.
    Closing,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Listing {
    next: u64,
    seen: BTreeSet<Id>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Run {
    Listing(Listing),
    Reusing(Id, Id),
    Uploading(Id, BTreeSet<Id>),
    Publishing(Id, BTreeSet<Id>),
    Confirming(Id, Listing),
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Prune {
    Choosing(Listing),
    /// The first number to keep, and the highest.
    Collecting((u64, u64), Listing),
    /// The highest number, the expired manifests and the needed packs.
    DeletingLists(u64, BTreeSet<Id>, BTreeSet<Id>),
    DeletingPacks(BTreeSet<Id>),
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Copying {
    Listing(Listing),
    Reading(Id),
    Publishing(Id, BTreeSet<Id>),
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The packs that each manifest names.
    lists: BTreeMap<Id, BTreeSet<Id>>,
    packs: BTreeSet<Id>,
    /// The runs that have exited with 0.
    confirmed: BTreeSet<Id>,
    /// Each host's current run, and the number of those that remain.
    hosts: [(Run, u8); 2],
    prune: Prune,
    copying: Copying,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// A step of a host. The flag chooses between parents, or between reusing packs and sending everything.
    Run(usize, bool),
    Crash(usize),
    Prune,
    Copy,
}

struct Protocol {
    /// The runs of each host, one after the other.
    runs: [u8; 2],
    has_copy: bool,
    omitted: Option<Omitted>,
}

const THREE_RUNS: Protocol = Protocol { runs: [2, 1], has_copy: false, omitted: None };
const TWO_RUNS_AND_A_COPY: Protocol = Protocol { runs: [1, 1], has_copy: true, omitted: None };

impl Listing {
    /// Reads the next number. Returns true at the end.
    fn advance(&mut self, lists: &BTreeMap<Id, BTreeSet<Id>>) -> bool {
        self.next += 1;
        self.seen.extend(lists.keys().filter(|id| id.0 == self.next));
        lists.keys().all(|id| id.0 <= self.next) || self.next == MAX_NUMBER
    }

    fn numbers(&self) -> impl Iterator<Item = u64> {
        self.seen.iter().map(|id| id.0)
    }
}

impl Protocol {
    fn run(&self, state: &mut State, run: Run, unique: u8, choice: bool) -> Run {
        match run {
            Run::Listing(mut listing) => {
                if !listing.advance(&state.lists) {
                    return Run::Listing(listing);
                }
                let id = (next_number(listing.numbers()), unique);
                let mut parents = listing.seen.iter().filter(|parent| parent.0 + 1 == id.0);
                let last = parents.next_back();
                let parent = parents.find(|parent| choice && parent.1 != COPY).or(last);
                parent.map_or(Run::Uploading(id, BTreeSet::new()), |parent| Run::Reusing(id, *parent))
            }
            Run::Reusing(id, parent) => {
                let named = state.lists.get(&parent).cloned().unwrap_or_default();
                let reused = state.packs.iter().filter(|pack| choice && (named.contains(pack) || pack.0 == id.0));
                Run::Uploading(id, reused.copied().collect())
            }
            Run::Uploading(id, mut packs) => {
                state.packs.insert(id);
                packs.insert(id);
                Run::Publishing(id, packs)
            }
            Run::Publishing(id, packs) => {
                state.lists.insert(id, packs);
                Run::Confirming(id, Listing { next: id.0, ..Listing::default() })
            }
            Run::Confirming(id, mut listing) => {
                if !listing.advance(&state.lists) {
                    return Run::Confirming(id, listing);
                }
                if is_confirmed(id.0, listing.numbers()) || self.omitted == Some(Omitted::Confirmation) {
                    state.confirmed.insert(id);
                }
                Run::Ended
            }
            Run::Ended => Run::Listing(Listing::default()),
        }
    }

    /// Prunes with `--keep 1`, which deletes the most.
    fn prune(&self, state: &mut State, prune: Prune) -> Prune {
        match prune {
            Prune::Choosing(mut listing) => {
                if !listing.advance(&state.lists) {
                    return Prune::Choosing(listing);
                }
                let newest = listing.numbers().max().unwrap_or(0);
                let spares_one = self.omitted == Some(Omitted::SecondHighestNumber);
                let first = if spares_one { newest } else { first_kept(newest, listing.numbers()) };
                Prune::Collecting((first, newest), Listing::default())
            }
            Prune::Collecting((first, highest), mut listing) => {
                if !listing.advance(&state.lists) {
                    return Prune::Collecting((first, highest), listing);
                }
                let (expired, kept): (BTreeSet<Id>, BTreeSet<Id>) = listing.seen.iter().partition(|id| id.0 < first);
                Prune::DeletingLists(highest, expired, kept.iter().flat_map(|id| state.lists[id].clone()).collect())
            }
            Prune::DeletingLists(highest, mut expired, needed) => {
                if let Some(id) = expired.pop_first() {
                    state.lists.remove(&id);
                    return Prune::DeletingLists(highest, expired, needed);
                }
                let is_unused = |pack: &&Id| is_closed(pack.0, highest) || self.omitted == Some(Omitted::Closing);
                Prune::DeletingPacks(state.packs.difference(&needed).filter(is_unused).copied().collect())
            }
            Prune::DeletingPacks(mut unused) => {
                let Some(pack) = unused.pop_first() else { return Prune::Ended };
                state.packs.remove(&pack);
                Prune::DeletingPacks(unused)
            }
            Prune::Ended => Prune::Ended,
        }
    }
}

/// Omits the last check before the manifest, which only makes a copy rarer.
fn copy_newest(state: &mut State, copying: Copying) -> Copying {
    match copying {
        Copying::Listing(mut listing) => {
            if !listing.advance(&state.lists) {
                return Copying::Listing(listing);
            }
            listing.seen.last().copied().map_or(Copying::Ended, Copying::Reading)
        }
        Copying::Reading(newest) => {
            let id = (closing_number(newest.0), COPY);
            state.lists.get(&newest).map_or(Copying::Ended, |packs| Copying::Publishing(id, packs.clone()))
        }
        Copying::Publishing(id, packs) => {
            state.lists.insert(id, packs);
            Copying::Ended
        }
        Copying::Ended => Copying::Ended,
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (lists, ids) = (BTreeMap::from([(FIRST, BTreeSet::from([FIRST]))]), BTreeSet::from([FIRST]));
        let (hosts, prune) = (self.runs.map(|runs| (Run::Ended, runs)), Prune::Choosing(Listing::default()));
        let copying = if self.has_copy { Copying::Listing(Listing::default()) } else { Copying::Ended };
        vec![State { lists, packs: ids.clone(), confirmed: ids, hosts, prune, copying }]
    }

    /// A prune that crashes is one that takes no further step.
    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (host, _) in state.hosts.iter().enumerate().filter(|(_, host)| **host != (Run::Ended, 0)) {
            actions.extend([Action::Run(host, false), Action::Run(host, true), Action::Crash(host)]);
        }
        actions.extend([Action::Prune, Action::Copy]);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Run(host, choice) => {
                let (run, mut remaining) = state.hosts[host].clone();
                remaining -= u8::from(run == Run::Ended);
                let unique = 10 * u8::try_from(host + 1).unwrap() + remaining;
                next.hosts[host] = (self.run(&mut next, run, unique, choice), remaining);
            }
            Action::Crash(host) => next.hosts[host].0 = Run::Ended,
            Action::Prune => next.prune = self.prune(&mut next, state.prune.clone()),
            Action::Copy => next.copying = copy_newest(&mut next, state.copying.clone()),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("confirmed and newest backups have their packs", |_, state: &State| {
                let newest = state.lists.keys().next_back();
                let is_newest = |id: &Id| newest.is_some_and(|last| id == last || (id.0 == last.0 && id.1 != COPY));
                let mut promised = state.lists.iter().filter(|(id, _)| state.confirmed.contains(id) || is_newest(id));
                newest.is_some() && promised.all(|(_, packs)| packs.is_subset(&state.packs))
            }),
            Property::sometimes("a prune deletes a pack", |_, state: &State| !state.packs.contains(&FIRST)),
        ];
        if self.has_copy {
            properties.push(Property::sometimes(
                "a copy alone lets a prune delete a run's pack",
                |_, state: &State| {
                    let has_lost_pack = |run: &Run| matches!(run, Run::Publishing(id, _) if !state.packs.contains(id));
                    state.confirmed.len() == 1
                        && state.lists.keys().all(|id| *id == FIRST || id.1 == COPY)
                        && state.hosts.iter().any(|(run, _)| has_lost_pack(run))
                },
            ));
        }
        properties
    }
}

#[test]
fn no_interleaving_damages_a_confirmed_backup() {
    for protocol in [THREE_RUNS, TWO_RUNS_AND_A_COPY] {
        protocol.checker().spawn_dfs().join().assert_properties();
    }
}

#[test]
#[ignore = "extends no_interleaving_damages_a_confirmed_backup"]
fn no_interleaving_of_three_runs_and_a_copy_damages_a_confirmed_backup() {
    Protocol { has_copy: true, ..THREE_RUNS }.checker().spawn_dfs().join().assert_properties();
}

#[test]
fn each_rule_of_the_protocol_is_necessary() {
    for omitted in [Omitted::Confirmation, Omitted::SecondHighestNumber, Omitted::Closing] {
        let checked = Protocol { omitted: Some(omitted), ..THREE_RUNS }.checker().spawn_dfs().join();
        assert!(checked.discovery("confirmed and newest backups have their packs").is_some(), "{omitted:?}");
    }
}
