//! Tests that plans are reproducible and that the simulation detects injected bugs.

use super::{Failure, Plan, run};
use crate::linearizability::NotLinearizable;
use crate::store_group::ServiceVariant;

/// Number of seeds within which an injected bug must be detected.
const TRIES: u64 = 40;

fn finds_violation(service: ServiceVariant) -> bool {
    (0..TRIES).any(|seed| {
        let found = run(&Plan::draw(seed), service);
        matches!(found, Err(Failure::History(NotLinearizable::Violation { .. })))
    })
}

#[test]
fn plan_is_determined_by_seed() {
    assert_eq!(Plan::draw(1), Plan::draw(1));
    assert_ne!(Plan::draw(1).faults, Plan::draw(2).faults);
}

#[test]
#[ignore = "extends all_seeds_pass"]
fn detects_stale_reads() {
    assert!(finds_violation(ServiceVariant::StaleReads));
}

#[test]
#[ignore = "extends all_seeds_pass"]
fn detects_duplicate_writes() {
    assert!(finds_violation(ServiceVariant::DuplicateWrites));
}
