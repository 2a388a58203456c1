//! Tests that plans are reproducible and that the simulation detects injected bugs.

use std::time::Duration;

use cairn_master::store::{LeaderStatus, LogOptions, Store};
use cairn_proto::transport::SUPPORTED_ROUND_TRIP;

use super::world::World;
use super::{Failure, Plan, run};
use crate::linearizability::NotLinearizable;
use crate::network::FaultRates;
use crate::store_group::{GroupOptions, ServiceVariant};

/// Number of seeds within which an injected bug must be detected.
const TRIES: u64 = 40;

fn finds_violation(service: ServiceVariant) -> bool {
    (0..TRIES).any(|seed| {
        let found = run(&Plan::draw(seed), service);
        matches!(found, Err(Failure::History(NotLinearizable::Violation { .. })))
    })
}

/// Returns the elected master and its lease epoch.
fn elected(world: &World) -> Option<(u64, u64)> {
    world.group().ids().into_iter().find_map(|id| match *world.group().store(id)?.leader_status().borrow() {
        LeaderStatus::Elected { epoch, .. } => Some((id, epoch.0)),
        LeaderStatus::Following { .. } => None,
    })
}

/// Returns three masters of which one is elected.
fn elected_group() -> World {
    let options = GroupOptions { size: 3, limits: LogOptions::default().into(), seed: 1 };
    let mut world = World::new(&options, ServiceVariant::Correct, vec![100; 3]);
    assert!(world.run_until(Duration::from_secs(2), |world| elected(world).is_some()));
    world
}

#[test]
fn master_stays_elected_on_a_slow_network() {
    let mut world = elected_group();
    world.network().set_rates(FaultRates { delay: SUPPORTED_ROUND_TRIP, ..FaultRates::RELIABLE });
    // The lease may expire until the masters have measured the change.
    world.run_for(Duration::from_secs(20));
    let before = elected(&world).expect("a master is elected");
    assert!(!world.run_until(Duration::from_secs(40), |world| elected(world) != Some(before)));
}

#[test]
fn crashed_master_is_replaced_when_its_lease_ends() {
    let mut world = elected_group();
    world.run_for(Duration::from_millis(1250));
    world.crash(elected(&world).unwrap().0);
    assert!(world.run_until(Duration::from_secs(3), |world| elected(world).is_some()));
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
