use std::collections::BTreeMap;
use std::time::Duration;

use cairn_master::store::{LeaderStatus, Store};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until};

use crate::network::{Network, Peer};
use crate::store_group::{GroupClock, GroupOptions, ServiceVariant, StoreGroup};

/// The simulated time for which each runtime runs per turn. This is also roughly the latency of a message.
const TICK_MS: u64 = 1;

/// The masters, their clients and the shared simulated clock.
///
/// Each master has its own runtime, so that it can crash independently. The runtimes take turns on one thread, one tick
/// each, in an order that is shuffled for every tick. Each master's clock runs at a rate of its own.
pub(super) struct World {
    group: StoreGroup,
    clients: Runtime,
    now: Duration,
    /// For each runtime, its own clock and the shared clock at the time it started.
    start_times: BTreeMap<u64, (Instant, Duration)>,
    /// The rate of each master's clock, in percent.
    clock_rates: Vec<u32>,
    random: StdRng,
    /// The first two masters that were elected at the same time.
    pub(super) rivals: Option<(u64, u64)>,
}

/// The runtime ID of the clients. Masters use their Raft IDs, which start at 1.
const CLIENTS: u64 = 0;

impl World {
    pub(super) fn new(options: &GroupOptions, service: ServiceVariant, clock_rates: Vec<u32>) -> Self {
        let clients = GroupClock::Simulated.runtime();
        let mut world = Self {
            group: StoreGroup::new(options, GroupClock::Simulated, service),
            start_times: BTreeMap::from([(CLIENTS, (runtime_now(&clients), Duration::ZERO))]),
            clients,
            now: Duration::ZERO,
            random: StdRng::seed_from_u64(options.seed),
            clock_rates,
            rivals: None,
        };
        for id in world.group.ids() {
            world.restart(id);
        }
        world
    }

    pub(super) fn group(&self) -> &StoreGroup {
        &self.group
    }

    pub(super) fn network(&self) -> &Network {
        self.group.network()
    }

    pub(super) fn clients(&self) -> &Runtime {
        &self.clients
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    pub(super) fn draw_seed(&mut self) -> u64 {
        self.random.random()
    }

    pub(super) fn crash(&mut self, id: u64) {
        self.start_times.remove(&id);
        self.group.crash_blocking(id);
    }

    pub(super) fn restart(&mut self, id: u64) {
        self.group.restart_blocking(id);
        let runtimes = self.group.runtimes();
        let start_times =
            runtimes.filter(|(place, _)| *place == id).map(|(_, runtime)| (runtime_now(runtime), self.now));
        self.start_times.extend(start_times.map(|start_times| (id, start_times)).collect::<Vec<_>>());
    }

    pub(super) fn cut(&self, from: u64, to: u64) {
        self.network().cut(Peer::Master(from), Peer::Master(to));
    }

    /// Advances the simulation by `time`.
    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.tick();
        }
    }

    /// Advances the simulation until `condition` holds. Returns false if `limit` passes first.
    pub(super) fn run_until(&mut self, limit: Duration, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now + limit;
        while !condition(self) {
            if self.now >= end {
                return false;
            }
            self.tick();
        }
        true
    }

    fn tick(&mut self) {
        self.now += Duration::from_millis(TICK_MS);
        self.group.date.advance_ms(TICK_MS);
        let mut places: Vec<(u64, &Runtime)> = self.group.runtimes().chain([(CLIENTS, &self.clients)]).collect();
        places.shuffle(&mut self.random);
        for (place, runtime) in places {
            let (own, ours) = self.start_times[&place];
            let index = usize::try_from(place).ok().and_then(|place| place.checked_sub(1));
            let until = own + self.now.saturating_sub(ours) * index.map_or(100, |index| self.clock_rates[index]) / 100;
            runtime.block_on(async { sleep_until(until).await });
        }
        let serves = |(id, runtime): &(u64, &Runtime)| {
            let status = self.group.store(*id).map(|store| store.leader_status().borrow().clone());
            status.is_some_and(|it| {
                matches!(it, LeaderStatus::Elected { .. }) && it.epoch_at(runtime_now(runtime)).is_some()
            })
        };
        let mut serving = self.group.runtimes().filter(serves).map(|(id, _)| id);
        let rivals = serving.next().zip(serving.next());
        drop(serving);
        self.rivals = self.rivals.or(rivals);
    }
}

fn runtime_now(runtime: &Runtime) -> Instant {
    runtime.block_on(async { Instant::now() })
}
