use std::time::Duration;

use cairn_proto::wire;

use super::{DECLINED_DIRECTORY_PAUSE, LATE_PAUSE, LEAST_DEMAND, LeaseRequest, RENEWAL_INTERVAL, ReadLeases};

const START: Duration = Duration::from_secs(100);
const LEASE: Duration = Duration::from_millis(450);

fn watching(prefix: &str) -> ReadLeases {
    let mut leases = ReadLeases::default();
    leases.follow(prefix, 7);
    leases
}

fn request(leases: &mut ReadLeases, key: &str, now: Duration) -> Option<LeaseRequest> {
    (0..LEAST_DEMAND).find_map(|_| leases.demand(key, now))
}

fn granted(prefix: &str) -> wire::LeaseTreeResponse {
    wire::LeaseTreeResponse { lease_ms: 450, prefix: prefix.to_owned(), applied_index: 9, ..Default::default() }
}

/// Requests a lease for `key`, which is granted in full. Returns its prefix.
fn lease(leases: &mut ReadLeases, key: &str, now: Duration) -> String {
    let request = request(leases, key, now).unwrap();
    leases.apply(&request, &granted(&request.widest), now);
    request.widest
}

#[test]
fn lease_covers_the_keys_below_its_prefix_from_before_the_request() {
    let mut leases = watching("");
    assert_eq!(leases.demand("a/f", START), None);
    let sent = request(&mut leases, "a/f", START).unwrap();
    leases.apply(&sent, &granted("a/"), START + LEASE / 2);
    assert_eq!(["a/f", "a/b/", "a/", "a", "b"].map(|key| leases.covers(key, START)), [true, true, false, false, false]);
    assert!(!leases.covers("a/f", START + LEASE));
    assert_eq!(leases.demand("a/f", START), None);
    assert!(leases.demand("a/f", START + RENEWAL_INTERVAL).unwrap().is_renewal);
    leases.suspend();
    assert!(!leases.covers("a/f", START));
}

#[test]
fn tree_grows_within_the_watch() {
    let mut leases = watching("top/p-");
    let keys = ["top/p-a/b/c/f", "top/p-a/b/d/f", "top/p-b/f"];
    assert_eq!(keys.map(|key| lease(&mut leases, key, START)), ["top/p-a/b/c/", "top/p-a/b/", "top/p-"]);
    assert_eq!(lease(&mut leases, keys[0], START + LEASE), "top/p-");
    assert_eq!(request(&mut leases, "top/other", START), None);
    assert_eq!(request(&mut watching(""), ".s3/f", START), None);
}

#[test]
fn recall_ends_a_lease_that_has_not_arrived() {
    let mut leases = watching("");
    lease(&mut leases, "a/f", START);
    let sent = request(&mut leases, "b/f", START).unwrap();
    assert_eq!(leases.end(), sent.number);
    leases.apply(&sent, &granted(""), START);
    assert!(!leases.covers("a/f", START) && !leases.covers("b/f", START));
}

#[test]
fn lease_after_an_unknown_change_waits_for_the_watch() {
    let mut leases = watching("");
    leases.doubt();
    lease(&mut leases, "f", START);
    assert!(!leases.covers("f", START));
    leases.follow("", 9);
    assert!(leases.covers("f", START));
}

#[test]
fn declined_and_late_requests_are_repeated_only_after_a_pause() {
    let mut leases = watching("");
    let sent = request(&mut leases, "f", START).unwrap();
    leases.apply(&sent, &wire::LeaseTreeResponse::default(), START);
    assert_eq!(request(&mut leases, "f", START + DECLINED_DIRECTORY_PAUSE / 2), None);
    let mut now = START + DECLINED_DIRECTORY_PAUSE;
    for pause in [LATE_PAUSE, 2 * LATE_PAUSE] {
        let sent = request(&mut leases, "f", now).unwrap();
        now += LEASE;
        leases.apply(&sent, &granted(""), now);
        assert!(!leases.covers("f", now));
        assert_eq!(request(&mut leases, "f", now + pause / 2), None);
        now += pause;
    }
}
