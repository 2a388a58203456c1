use std::collections::BTreeMap;

use futures_util::FutureExt;
use proptest::prelude::{Just, Strategy, prop_oneof, proptest};

use super::super::{Command, Expected};
use super::{Claims, CommandQueue, KeyLockGuard};

/// The way a test command uses a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyUse {
    Condition,
    Blind,
    Both,
}

fn claims(uses: &[(u8, KeyUse)]) -> Claims {
    let mut command = Command::new();
    for (key, used) in uses {
        let key = vec![*key];
        match used {
            KeyUse::Condition => command.require(key, Expected::Present),
            KeyUse::Blind => command.put(key, "value"),
            KeyUse::Both => command.put_if(key, "value", Expected::Absent),
        };
    }
    Claims::of(&command)
}

/// Polls once and returns true if the locks are granted.
fn is_granted(turn: &mut KeyLockGuard) -> bool {
    turn.acquire().now_or_never().is_some()
}

#[test]
fn commands_in_same_shared_mode_run_concurrently() {
    for used in [KeyUse::Condition, KeyUse::Blind] {
        let queue = CommandQueue::default();
        let (mut first, mut second) = (queue.enter(claims(&[(1, used)])), queue.enter(claims(&[(1, used)])));
        assert!(is_granted(&mut first) && is_granted(&mut second));
    }
}

#[test]
fn conditional_write_is_exclusive() {
    for other in [KeyUse::Condition, KeyUse::Blind, KeyUse::Both] {
        let queue = CommandQueue::default();
        let (mut first, mut second) = (queue.enter(claims(&[(1, KeyUse::Both)])), queue.enter(claims(&[(1, other)])));
        assert!(is_granted(&mut first) && !is_granted(&mut second));
        drop(first);
        assert!(is_granted(&mut second));
    }
}

#[test]
fn blind_write_waits_for_conditions() {
    let queue = CommandQueue::default();
    let (mut first, mut second) =
        (queue.enter(claims(&[(1, KeyUse::Condition)])), queue.enter(claims(&[(1, KeyUse::Blind)])));
    assert!(is_granted(&mut first) && !is_granted(&mut second));
}

#[test]
fn later_command_does_not_overtake_a_waiting_writer() {
    let queue = CommandQueue::default();
    let first = queue.enter(claims(&[(1, KeyUse::Condition)]));
    let mut writer = queue.enter(claims(&[(1, KeyUse::Both)]));
    let mut late = queue.enter(claims(&[(1, KeyUse::Condition)]));
    assert!(!is_granted(&mut writer) && !is_granted(&mut late), "the later command must not overtake the writer");
    drop(first);
    assert!(is_granted(&mut writer) && !is_granted(&mut late));
    drop(writer);
    assert!(is_granted(&mut late));
}

#[test]
fn cancelled_waiter_unblocks_the_next_command() {
    let queue = CommandQueue::default();
    let first = queue.enter(claims(&[(1, KeyUse::Condition), (2, KeyUse::Both)]));
    let given_up = queue.enter(claims(&[(1, KeyUse::Both), (2, KeyUse::Both)]));
    let mut next = queue.enter(claims(&[(1, KeyUse::Condition)]));
    assert!(!is_granted(&mut next));
    drop(given_up);
    assert!(is_granted(&mut next));
    drop((first, next));
    assert_eq!(queue.keys(), 0);
}

#[tokio::test]
async fn acquire_reports_whether_it_waited() {
    let queue = CommandQueue::default();
    let mut first = queue.enter(claims(&[(1, KeyUse::Both)]));
    let mut second = queue.enter(claims(&[(1, KeyUse::Both)]));
    assert!(!first.acquire().await);
    drop(first);
    assert!(second.acquire().await);
    assert!(!second.acquire().await, "the key is already held");
}

#[derive(Debug, Clone)]
enum Step {
    Enter(Vec<(u8, KeyUse)>),
    /// Removes the command at this position, counted from the oldest.
    Leave(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let any_use = prop_oneof![Just(KeyUse::Condition), Just(KeyUse::Blind), Just(KeyUse::Both)];
    let uses = proptest::collection::btree_map(0_u8..4, any_use, 1..4);
    prop_oneof![
        3 => uses.prop_map(|uses| Step::Enter(uses.into_iter().collect())),
        2 => (0_usize..8).prop_map(Step::Leave),
    ]
}

/// A command that is running or waiting.
struct ActiveCommand {
    uses: Vec<(u8, KeyUse)>,
    turn: KeyLockGuard,
    running: bool,
}

fn conflict(one: &[(u8, KeyUse)], other: &[(u8, KeyUse)]) -> bool {
    let other: BTreeMap<u8, KeyUse> = other.iter().copied().collect();
    one.iter().any(|(key, used)| other.get(key).is_some_and(|active| *active != *used || *used == KeyUse::Both))
}

proptest! {
    #[test]
    fn command_runs_exactly_when_no_earlier_command_conflicts(steps in proptest::collection::vec(step(), 1..60)) {
        let queue = CommandQueue::default();
        let mut active: Vec<ActiveCommand> = Vec::new();
        for step in steps {
            match step {
                Step::Enter(uses) => {
                    let turn = queue.enter(claims(&uses));
                    active.push(ActiveCommand { uses, turn, running: false });
                }
                Step::Leave(place) if !active.is_empty() => drop(active.remove(place % active.len())),
                Step::Leave(_) => {}
            }
            for command in &mut active {
                command.running = command.running || is_granted(&mut command.turn);
            }
            for (place, command) in active.iter().enumerate() {
                let blocked = active[..place].iter().any(|before| conflict(&command.uses, &before.uses));
                assert_eq!(command.running, !blocked, "{:?} at place {place}", command.uses);
            }
        }
        drop(active);
        assert_eq!(queue.keys(), 0);
    }
}
