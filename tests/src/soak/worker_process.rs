//! A soak worker process, which runs random operations until its standard input is closed.

use std::io;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::client::{Client, Environment, Recorded};
use super::event::{Event, Place};
use super::operations::{FIRST_OPERATIONS, OPERATIONS, S3_OPERATIONS, TENANT_OPERATIONS, TREE_OPERATIONS};
use super::worker::{TENANT_WORKER, WORKERS, Worker};
use super::worker_state::State;
use crate::wait;

/// The pause between two operations, in milliseconds. It lets several runs share two processors.
const PAUSE_MILLIS: std::ops::Range<u64> = 100..500;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WorkerConfiguration {
    pub(super) environment: Environment,
    /// The worker number, from 1 to [`TENANT_WORKER`]. The main process has number 0.
    pub(super) number: usize,
    pub(super) seed: u64,
}

/// Runs a worker with the configuration that the main process passed as JSON.
pub fn run_worker(configuration: &str) {
    let WorkerConfiguration { environment, number, seed } =
        serde_json::from_str(configuration).expect("invalid worker configuration");
    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let mut worker = Worker {
        client: Client::new(environment, number),
        random: StdRng::seed_from_u64(seed.wrapping_mul(1000).wrapping_add(number as u64)),
        home: if number > WORKERS { Place::Gateway } else { Place::MOUNTS[number % 2] },
        other_mount: Place::MOUNTS[1 - number % 2],
        slot: (number - 1) / 2,
        state: State::default(),
    };
    let (first_operations, operations) = if number == TENANT_WORKER {
        (TENANT_OPERATIONS, TENANT_OPERATIONS)
    } else if worker.home == Place::Gateway {
        (S3_OPERATIONS, S3_OPERATIONS)
    } else if worker.works_on_trees() {
        (TREE_OPERATIONS, TREE_OPERATIONS)
    } else {
        (FIRST_OPERATIONS, OPERATIONS)
    };
    let operations: Vec<_> =
        operations.iter().filter(|operation| worker.uses_both_mounts() || !operation.needs_both_mounts).collect();
    let mut first_operations = first_operations.iter();
    while !input.is_finished() {
        let operation = first_operations.next().unwrap_or_else(|| {
            let chosen = operations.choose_weighted(&mut worker.random, |operation| operation.weight);
            chosen.expect("the weights are positive")
        });
        worker.client.record(&Event::Operation { name: operation.name.to_owned(), start: worker.client.clock().now() });
        // The checker decides later whether a failure was permitted.
        let _: Recorded = (operation.run)(&mut worker);
        wait::pause(Duration::from_millis(worker.random.random_range(PAUSE_MILLIS)));
    }
    worker.state.finish(&worker.client);
}
