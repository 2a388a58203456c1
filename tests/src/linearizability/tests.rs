//! Tests of the checker on histories with known verdicts.

use bytes::Bytes;

use super::{NotLinearizable, check};
use crate::history::{Action, Operation, Response};

const STEPS: u64 = 100_000;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn operation(client: u64, action: Action, invoked_at: u64, response: Option<(u64, &str)>) -> Operation {
    let response = response.map(|(returned_at, value)| Response { returned_at, value: bytes(value) });
    Operation { client, key: "k".to_owned(), action, invoked_at, response }
}

fn get(client: u64, invoked_at: u64, returned_at: u64, value: &str) -> Operation {
    operation(client, Action::Get, invoked_at, Some((returned_at, value)))
}

fn put(client: u64, invoked_at: u64, returned_at: u64, value: &str) -> Operation {
    operation(client, Action::Put(bytes(value)), invoked_at, Some((returned_at, "")))
}

fn append(client: u64, invoked_at: u64, returned_at: u64, value: &str) -> Operation {
    operation(client, Action::Append(bytes(value)), invoked_at, Some((returned_at, "")))
}

fn lost_append(client: u64, invoked_at: u64, value: &str) -> Operation {
    operation(client, Action::Append(bytes(value)), invoked_at, None)
}

fn assert_violation(operations: &[Operation]) {
    let verdict = check(operations, STEPS);
    assert!(matches!(verdict, Err(NotLinearizable::Violation { .. })), "{verdict:?}");
}

#[test]
fn sequential_history_is_linearizable() {
    let operations = [get(1, 1, 2, ""), put(1, 3, 4, "a"), append(2, 5, 6, "b"), get(3, 7, 8, "ab")];
    check(&operations, STEPS).unwrap();
}

#[test]
fn concurrent_operations_may_apply_in_either_order() {
    check(&[append(1, 1, 10, "a"), append(2, 2, 9, "b"), get(3, 11, 12, "ba")], STEPS).unwrap();
    check(&[append(1, 1, 10, "a"), append(2, 2, 9, "b"), get(3, 11, 12, "ab")], STEPS).unwrap();
    check(&[put(1, 1, 10, "a"), get(2, 2, 3, "a"), get(3, 4, 5, "a")], STEPS).unwrap();
}

#[test]
fn detects_stale_read() {
    assert_violation(&[put(1, 1, 2, "old"), put(1, 3, 4, "new"), get(2, 5, 6, "old")]);
    // The write is still in flight, but another client has already observed it.
    assert_violation(&[put(1, 1, 2, "old"), put(1, 3, 10, "new"), get(2, 4, 5, "new"), get(3, 6, 7, "old")]);
}

#[test]
fn detects_stale_read_in_long_history() {
    let mut operations = Vec::new();
    let mut value = String::new();
    for number in 0..200 {
        let moment = 10 * number;
        let token = format!("<{number}>");
        operations.push(append(number % 7, moment, moment + 15, &token));
        let before = value.clone();
        value.push_str(&token);
        operations.push(get(10 + number % 3, moment + 16, moment + 17, &value));
        if number == 100 {
            operations.push(get(20, moment + 18, moment + 19, &before));
        }
    }
    assert_violation(&operations);
    operations.retain(|operation| operation.client != 20);
    // Each append overlaps the next one, and every get is consistent with the order in which they were sent.
    check(&operations, STEPS).unwrap();
}

#[test]
fn detects_duplicate_append() {
    assert_violation(&[append(1, 1, 2, "a"), get(2, 3, 4, "aa")]);
    assert_violation(&[lost_append(1, 1, "a"), append(2, 2, 3, "b"), get(2, 4, 5, "aba")]);
}

#[test]
fn detects_lost_acknowledged_append() {
    assert_violation(&[append(1, 1, 2, "a"), append(1, 3, 4, "b"), get(2, 5, 6, "b")]);
    assert_violation(&[append(1, 1, 2, "a"), append(1, 3, 4, "b"), get(2, 5, 6, "ba")]);
}

#[test]
fn detects_read_of_unwritten_value() {
    assert_violation(&[put(1, 1, 2, "a"), get(2, 3, 4, "c")]);
}

#[test]
fn pending_append_applies_at_most_once_and_is_not_undone() {
    let late = |value: &str| [lost_append(1, 1, "a"), append(2, 2, 3, "b"), get(2, 100, 101, value)];
    for value in ["b", "ab", "ba"] {
        check(&late(value), STEPS).unwrap();
    }
    assert_violation(&[lost_append(1, 1, "a"), get(2, 2, 3, "a"), get(2, 4, 5, "")]);
    assert_violation(&[lost_append(1, 1, "a"), get(2, 2, 3, "aa")]);
    // An append cannot take effect before it is sent.
    assert_violation(&[get(2, 1, 2, "a"), lost_append(1, 3, "a")]);
}

#[test]
fn concurrent_appends_are_ordered_by_a_later_get() {
    let order = [3, 0, 7, 1, 9, 4, 8, 2, 6, 5];
    let mut operations: Vec<Operation> =
        (0..10).map(|client| append(client, client, 1000, &format!("<{client}>"))).collect();
    let value = order.map(|client| format!("<{client}>")).concat();
    operations.push(get(20, 1001, 1002, &value));
    check(&operations, STEPS).unwrap();
}

#[test]
fn checker_uses_read_results_to_stay_within_its_step_budget() {
    // Three rounds of concurrent appends. In each round, a put resets the value and one get reveals the order.
    let mut operations = Vec::new();
    for round in 0..3 {
        let (start, client) = (100 * round, 100 * round);
        let text = |number: u64| format!("<{round}.{number}>");
        operations.push(put(client, start, start + 1, &text(0)));
        operations.extend((1..40).map(|number| append(client + number, start + 2, start + 90, &text(number))));
        let seen: String = (0..=20).chain((21..40).rev()).map(text).collect();
        operations.push(get(client, start + 91, start + 92, &seen));
    }
    check(&operations, 1000).unwrap();
    operations.push(get(1000, 293, 294, "<2.0>"));
    assert_violation(&operations);
}

#[test]
fn violation_names_the_affected_key() {
    let mut operations = vec![put(1, 1, 2, "a"), get(1, 3, 4, "a")];
    operations.push(Operation { key: "other".to_owned(), ..get(1, 5, 6, "a") });
    let verdict = check(&operations, STEPS).unwrap_err();
    assert!(matches!(&verdict, NotLinearizable::Violation { key, .. } if key == "other"), "{verdict}");
    assert!(verdict.to_string().contains("client 1, \"other\": Get sent at 5, returned at 6: \"a\""), "{verdict}");
}

#[test]
fn check_fails_if_step_budget_is_exhausted() {
    let mut operations: Vec<Operation> =
        (0..20).map(|client| append(client, client, 1000, &format!("<{client}>"))).collect();
    operations.push(get(30, 1001, 1002, "nothing of this"));
    let verdict = check(&operations, 10);
    assert_eq!(verdict, Err(NotLinearizable::OutOfSteps { key: "k".to_owned(), total: 21, steps: 10 }));
    assert_violation(&operations);
}
