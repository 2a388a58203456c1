use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_fs::client::ClientOptions;
use cairn_master::store::{LogLimits, ReadError, Store};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::plan::{Fault, Plan};
use super::worker::{Worker, read_all};
use super::world::World;
use crate::history::History;
use crate::linearizability::{NotLinearizable, STEPS_LIMIT, check};
use crate::network::{DeliveryStats, FaultRates};
use crate::store_group::{GroupOptions, ServiceVariant};

/// Timeout for a new group's first response.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout, after the last fault, for all clients to finish and all masters to converge.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The request timeout of clients that never give up. It is longer than any run.
const LONG_TIMEOUT: Duration = Duration::from_mins(10);
/// The request timeout of clients that give up. An operation that times out may have an unknown outcome.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum number of completed operations for a conclusive run.
const MIN_OPERATIONS: usize = 50;

const SHORT_LOG: LogLimits = LogLimits { snapshot_every: 50, kept_log: 20, purge_batch: 7 };
const LONG_LOG: LogLimits = LogLimits { snapshot_every: 20_000, kept_log: 50_000, purge_batch: 4096 };

/// Statistics of a successful run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunStats {
    /// The number of completed operations.
    pub operations: usize,
    /// The number of operations that completed before the last fault.
    pub under_faults: usize,
    /// The number of operations with an unknown outcome.
    pub unknown: usize,
    /// The network's counters of delivered and lost requests.
    pub stats: DeliveryStats,
    /// The number of snapshots that masters received and installed.
    pub snapshots_installed: u64,
    /// The simulated duration of the run.
    pub time: Duration,
}

/// The reason why a run failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The history failed the linearizability check.
    #[error(transparent)]
    History(#[from] NotLinearizable),
    /// The group never served a request.
    #[error("no response within {} s of the start", STARTUP_TIMEOUT.as_secs())]
    NeverServed,
    /// The group did not recover after the last fault.
    #[error("{what} within {} s of the last fault", RECOVERY_TIMEOUT.as_secs())]
    NotRecovered {
        /// A description of the step that timed out.
        what: &'static str,
    },
    /// Two masters have different states after applying the same commands.
    #[error("masters {one} and {other} have different states after applying the same commands")]
    Diverged {
        /// The ID of the first master.
        one: u64,
        /// The ID of the second master.
        other: u64,
    },
    /// Two masters served at the same time.
    #[error("masters {one} and {other} were elected at the same time")]
    TwoElected {
        /// The ID of the first master.
        one: u64,
        /// The ID of the second master.
        other: u64,
    },
    /// A master's state could not be read.
    #[error("cannot read the state of a master: {0}")]
    Read(#[from] ReadError),
    /// Too few operations completed for a conclusive run.
    #[error("inconclusive: only {operations} operations completed")]
    Inconclusive {
        /// The number of completed operations.
        operations: usize,
    },
}

/// Runs `plan` against a group of masters that serve the given variant of the key-value service.
pub fn run(plan: &Plan, service: ServiceVariant) -> Result<RunStats, Failure> {
    let limits = if plan.short_log { SHORT_LOG } else { LONG_LOG };
    let mut world =
        World::new(&GroupOptions { size: plan.masters, limits, seed: plan.seed }, service, plan.clock_rates.clone());
    let history = History::default();
    let clients = start_clients(&mut world, plan, &history);
    if !world.run_until(STARTUP_TIMEOUT, |_| history.completed_count() > 0) {
        return Err(Failure::NeverServed);
    }
    for (pause, fault) in &plan.faults {
        world.run_for(*pause);
        inject(&mut world, fault);
    }
    let under_faults = history.completed_count();
    recover(&mut world);
    world.run_for(Duration::from_secs(1));
    // If the faults allowed little progress, keep the clients running until the history is worth checking.
    if !world.run_until(RECOVERY_TIMEOUT, |_| history.completed_count() >= MIN_OPERATIONS) {
        return Err(Failure::Inconclusive { operations: history.completed_count() });
    }
    clients.stop.store(1, Ordering::Relaxed);
    if !world.run_until(RECOVERY_TIMEOUT, |_| clients.ended.load(Ordering::Relaxed) == plan.clients) {
        return Err(Failure::NotRecovered { what: "some clients did not finish" });
    }
    if plan.all_crash {
        world.group().ids().into_iter().for_each(|id| world.crash(id));
        recover(&mut world);
    }
    read_every_key(&mut world, plan, &history)?;
    check(&history.operations(), STEPS_LIMIT)?;
    converge(&mut world)?;
    if let Some((one, other)) = world.rivals {
        return Err(Failure::TwoElected { one, other });
    }
    Ok(RunStats {
        operations: history.completed_count(),
        under_faults,
        unknown: history.pending_count(),
        stats: world.network().stats(),
        snapshots_installed: world.group().ids().iter().map(|id| world.group().snapshots_installed(*id)).sum(),
        time: world.now(),
    })
}

/// Handles to control the clients of a run.
struct Clients {
    /// Set to a nonzero value to stop the clients.
    stop: Arc<AtomicU64>,
    /// The number of clients that have stopped.
    ended: Arc<AtomicU64>,
}

fn start_clients(world: &mut World, plan: &Plan, history: &History) -> Clients {
    let clients = Clients { stop: Arc::default(), ended: Arc::default() };
    for id in 1..=plan.clients {
        let deadline = if id <= plan.short_timeout_clients { SHORT_TIMEOUT } else { LONG_TIMEOUT };
        let options = ClientOptions { deadline, ..world.group().client_options(id) };
        let random = StdRng::seed_from_u64(world.draw_seed());
        let (history, stop) = (history.clone(), Arc::clone(&clients.stop));
        let worker = Worker { id, options, keys: plan.keys, random, history, stop };
        let ended = Arc::clone(&clients.ended);
        world.clients().spawn(async move {
            worker.run().await;
            ended.fetch_add(1, Ordering::Relaxed);
        });
    }
    clients
}

fn read_every_key(world: &mut World, plan: &Plan, history: &History) -> Result<(), Failure> {
    let options = ClientOptions { deadline: LONG_TIMEOUT, ..world.group().client_options(0) };
    let reading = world.clients().spawn(read_all(options, plan.keys, history.clone()));
    if !world.run_until(RECOVERY_TIMEOUT, |_| reading.is_finished()) {
        return Err(Failure::NotRecovered { what: "some keys could not be read" });
    }
    world.clients().block_on(reading).expect("the final reads panicked");
    Ok(())
}

fn inject(world: &mut World, fault: &Fault) {
    match fault {
        Fault::Crash(id) => world.crash(*id),
        Fault::Restart(id) => world.restart(*id),
        Fault::Partition(one, other) => world.network().partition(&[one, other]),
        Fault::OneWay(from, to) => world.cut(*from, *to),
        Fault::Heal => world.network().heal(),
        Fault::FaultRates(rates) => world.network().set_rates(*rates),
    }
}

/// Restores the network and restarts all crashed masters.
fn recover(world: &mut World) {
    world.network().heal();
    world.network().set_rates(FaultRates::RELIABLE);
    for id in world.group().ids() {
        if world.group().store(id).is_none() {
            world.restart(id);
        }
    }
}

/// Waits until all masters have applied the same commands, then compares their states.
fn converge(world: &mut World) -> Result<(), Failure> {
    let positions = |world: &World| -> Result<Vec<(u64, u64)>, ReadError> {
        let stores = world.group().ids().into_iter().filter_map(|id| world.group().store(id).map(|store| (id, store)));
        stores.map(|(id, store)| Ok((id, store.view()?.applied_index()))).collect()
    };
    let failed: Rc<Cell<Option<ReadError>>> = Rc::default();
    let same = world.run_until(RECOVERY_TIMEOUT, |world| match positions(world) {
        Ok(positions) => positions.windows(2).all(|pair| pair[0].1 == pair[1].1),
        Err(error) => {
            failed.set(Some(error));
            true
        }
    });
    if let Some(error) = failed.take() {
        return Err(error.into());
    }
    if !same {
        return Err(Failure::NotRecovered { what: "the masters did not reach the same applied index" });
    }
    let mut first: Option<(u64, Vec<(Bytes, Bytes)>)> = None;
    for id in world.group().ids() {
        let Some(store) = world.group().store(id) else { continue };
        let state = store.view()?.scan(b"", &[u8::MAX], usize::MAX)?;
        let state: Vec<(Bytes, Bytes)> = state.into_iter().map(|(key, stored)| (key, stored.value)).collect();
        match &first {
            None => first = Some((id, state)),
            Some((one, expected)) if *expected != state => return Err(Failure::Diverged { one: *one, other: id }),
            Some(_) => {}
        }
    }
    Ok(())
}
