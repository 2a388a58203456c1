//! Compares the checker with stateright's on small random histories.

use bytes::Bytes;
use proptest::prelude::{Just, Strategy, prop_oneof};
use proptest::{collection, proptest};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use super::{NotLinearizable, check};
use crate::history::{Action, Operation, Response};

const STEPS: u64 = 1_000_000;
const CLIENTS: usize = 3;

/// The sequential specification of one key, for stateright.
#[derive(Debug, Clone, Default)]
struct Model(Vec<u8>);

impl SequentialSpec for Model {
    type Op = Action;
    type Ret = Vec<u8>;

    fn invoke(&mut self, action: &Action) -> Vec<u8> {
        match action {
            Action::Get => return self.0.clone(),
            Action::Put(written) => self.0 = written.to_vec(),
            Action::Append(added) => self.0.extend_from_slice(added),
        }
        Vec::new()
    }
}

/// An event in a generated history.
#[derive(Debug, Clone)]
enum Event {
    Sent(usize, Action),
    /// The client's pending operation completes. A get returns these bytes.
    Completed(usize, Vec<u8>),
    /// The client abandons its pending operation and continues under a new ID.
    Lost(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let token = || prop_oneof![Just(Bytes::from_static(b"a")), Just(Bytes::from_static(b"b"))];
    let action = prop_oneof![Just(Action::Get), token().prop_map(Action::Put), token().prop_map(Action::Append),];
    let text = collection::vec(prop_oneof![Just(b'a'), Just(b'b')], 0..3);
    prop_oneof![
        4 => (0..CLIENTS, action).prop_map(|(client, action)| Event::Sent(client, action)),
        4 => (0..CLIENTS, text).prop_map(|(client, text)| Event::Completed(client, text)),
        1 => (0..CLIENTS).prop_map(Event::Lost),
    ]
}

/// Builds a history from the applicable events, and returns it with stateright's verdict.
fn build_history(events: Vec<Event>) -> (Vec<Operation>, bool) {
    let mut tester: LinearizabilityTester<u64, Model> = LinearizabilityTester::new(Model::default());
    let mut operations: Vec<Operation> = Vec::new();
    let mut in_flight: [Option<usize>; CLIENTS] = [None; CLIENTS];
    let mut names: [u64; CLIENTS] = [0, 1, 2];
    for (moment, event) in (1..).zip(events) {
        match event {
            Event::Sent(client, action) if in_flight[client].is_none() => {
                let name = names[client];
                tester.on_invoke(name, action.clone()).unwrap();
                in_flight[client] = Some(operations.len());
                let key = "k".to_owned();
                operations.push(Operation { client: name, key, action, invoked_at: moment, response: None });
            }
            Event::Completed(client, text) => {
                let Some(number) = in_flight[client].take() else { continue };
                let value = if operations[number].action == Action::Get { text } else { Vec::new() };
                tester.on_return(names[client], value.clone()).unwrap();
                operations[number].response = Some(Response { returned_at: moment, value: value.into() });
            }
            Event::Lost(client) => {
                if in_flight[client].take().is_some() {
                    names[client] += CLIENTS as u64;
                }
            }
            Event::Sent(..) => {}
        }
    }
    (operations, tester.is_consistent())
}

proptest! {
    #[test]
    fn verdict_matches_stateright(events in collection::vec(event(), 0..14)) {
        let (operations, linearizable) = build_history(events);
        match check(&operations, STEPS) {
            Ok(()) => assert!(linearizable, "{operations:#?}"),
            Err(NotLinearizable::Violation { .. }) => assert!(!linearizable, "{operations:#?}"),
            Err(error @ NotLinearizable::OutOfSteps { .. }) => panic!("{error}"),
        }
    }
}
