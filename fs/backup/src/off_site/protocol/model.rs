//! Checks all interleavings of two hosts' runs and a prune. Each request is one step, and every process may crash
//! between two of its steps. A listing is not atomic: it reads one number per step.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Checker, Model, Property};

use super::{first_kept, is_confirmed, next_number};

/// The runs of each host, one after the other.
const RUNS: [u8; 2] = [2, 1];
const MAX_NUMBER: u64 = 5;

/// A run, and also its manifest and its one new pack: the number, and a value that no other run has.
type Id = (u64, u8);

/// A rule that a variant of the protocol omits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Confirmation,
    SecondHighestNumber,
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
    Collecting(u64, Listing),
    DeletingLists(u64, BTreeSet<Id>, BTreeSet<Id>),
    DeletingPacks(BTreeSet<Id>),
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
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// A step of a host. The flag chooses between parents, or between reusing packs and sending everything.
    Run(usize, bool),
    Crash(usize),
    Prune,
}

struct Protocol(Option<Omitted>);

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
                let parent = if choice { parents.next() } else { parents.next_back() };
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
                if is_confirmed(id.0, listing.numbers()) || self.0 == Some(Omitted::Confirmation) {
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
                let spares_one = self.0 == Some(Omitted::SecondHighestNumber);
                Prune::Collecting(
                    if spares_one { newest } else { first_kept(newest, listing.numbers()) },
                    Listing::default(),
                )
            }
            Prune::Collecting(first, mut listing) => {
                if !listing.advance(&state.lists) {
                    return Prune::Collecting(first, listing);
                }
                let (expired, kept): (BTreeSet<Id>, BTreeSet<Id>) = listing.seen.iter().partition(|id| id.0 < first);
                Prune::DeletingLists(first, expired, kept.iter().flat_map(|id| state.lists[id].clone()).collect())
            }
            Prune::DeletingLists(first, mut expired, needed) => {
                if let Some(id) = expired.pop_first() {
                    state.lists.remove(&id);
                    return Prune::DeletingLists(first, expired, needed);
                }
                Prune::DeletingPacks(state.packs.difference(&needed).filter(|pack| pack.0 < first).copied().collect())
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

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let first = (1, 0);
        let (lists, ids) = (BTreeMap::from([(first, BTreeSet::from([first]))]), BTreeSet::from([first]));
        let (hosts, prune) = (RUNS.map(|runs| (Run::Ended, runs)), Prune::Choosing(Listing::default()));
        vec![State { lists, packs: ids.clone(), confirmed: ids, hosts, prune }]
    }

    /// A prune that crashes is one that takes no further step.
    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (host, _) in state.hosts.iter().enumerate().filter(|(_, host)| **host != (Run::Ended, 0)) {
            actions.extend([Action::Run(host, false), Action::Run(host, true), Action::Crash(host)]);
        }
        actions.push(Action::Prune);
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
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("confirmed and newest backups have their packs", |_, state: &State| {
                let newest = state.lists.keys().map(|id| id.0).max();
                let mut promised =
                    state.lists.iter().filter(|(id, _)| state.confirmed.contains(id) || Some(id.0) == newest);
                newest.is_some() && promised.all(|(_, packs)| packs.is_subset(&state.packs))
            }),
            Property::sometimes("a prune deletes a pack", |_, state: &State| !state.packs.contains(&(1, 0))),
        ]
    }
}

#[test]
fn no_interleaving_damages_a_confirmed_backup() {
    Protocol(None).checker().spawn_dfs().join().assert_properties();
}

#[test]
fn each_rule_of_the_protocol_is_necessary() {
    for omitted in [Omitted::Confirmation, Omitted::SecondHighestNumber] {
        let checked = Protocol(Some(omitted)).checker().spawn_dfs().join();
        assert!(checked.discovery("confirmed and newest backups have their packs").is_some(), "{omitted:?}");
    }
}
