use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::network::FaultRates;

/// The number of faults per run. `PAUSES_MS` is the time between two faults.
const FAULTS: std::ops::Range<usize> = 4..9;
const PAUSES_MS: std::ops::Range<u64> = 200..2000;
/// Maximum number of masters that are down at the same time. In a group of three, this loses the quorum.
const MAX_DOWN: u64 = 2;
/// The fraction of partitions in which one master can still reach both sides.
const BRIDGE_PROBABILITY: f64 = 0.3;
/// The fraction of runs in which all masters crash at the end. This costs as much time as several other faults.
const ALL_CRASH_PROBABILITY: f64 = 0.2;
/// The fraction of runs in which the network becomes slow, and the time between the faults that follow.
const SLOW_PROBABILITY: f64 = 0.3;
const SLOW_PAUSES_MS: std::ops::Range<u64> = 2000..10_000;
/// The rates of the masters' clocks. The default lease buffer allows this much drift.
const CLOCK_RATES_PERCENT: std::ops::RangeInclusive<u32> = 95..=105;

/// A fault, or the end of a fault, in a simulation run.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// A master crashes without shutting down cleanly.
    Crash(u64),
    /// A crashed master restarts on its existing data.
    Restart(u64),
    /// The two groups of masters cannot reach each other. A master in neither group reaches both, as a bridge.
    Partition(Vec<u64>, Vec<u64>),
    /// All messages from the first master to the second are lost.
    OneWay(u64, u64),
    /// All links are restored.
    Heal,
    /// The network switches to these delay and loss rates.
    FaultRates(FaultRates),
}

/// The parameters and fault schedule of a run, generated from a seed.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The seed that generated the plan.
    pub seed: u64,
    /// The number of masters.
    pub masters: u64,
    /// The number of clients.
    pub clients: u64,
    /// The number of clients that abandon an operation after a short timeout and continue with the next.
    pub short_timeout_clients: u64,
    /// The number of keys that the clients share.
    pub keys: u64,
    /// Whether Raft logs are so short that a lagging master needs a snapshot.
    pub short_log: bool,
    /// The faults, each with its delay after the previous fault.
    pub faults: Vec<(Duration, Fault)>,
    /// Whether all masters crash after the last response and before the final reads.
    pub all_crash: bool,
    /// The rate of each master's clock, in percent.
    pub clock_rates: Vec<u32>,
}

impl Plan {
    /// Generates the plan for `seed`.
    pub fn draw(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let masters = if random.random_bool(0.7) { 3 } else { 5 };
        let mut down = Vec::new();
        let count = random.random_range(FAULTS);
        let mut draw_fault = |random: &mut StdRng| {
            let pause = Duration::from_millis(random.random_range(PAUSES_MS));
            (pause, draw_fault(masters, &mut down, random))
        };
        let (clients, keys, short_log) =
            (random.random_range(2..6), random.random_range(1..4), random.random_bool(0.5));
        let mut faults: Vec<_> = (0..count).map(|_| draw_fault(&mut random)).collect();
        let short_timeout_clients = random.random_range(0..clients);
        let all_crash = random.random_bool(ALL_CRASH_PROBABILITY);
        if random.random_bool(SLOW_PROBABILITY) {
            let start = random.random_range(0..count - 1);
            for (pause, _) in &mut faults[start..] {
                *pause = Duration::from_millis(random.random_range(SLOW_PAUSES_MS));
            }
            faults.insert(start, (Duration::from_millis(PAUSES_MS.end), Fault::FaultRates(FaultRates::SLOW)));
        }
        let clock_rates = (0..masters).map(|_| random.random_range(CLOCK_RATES_PERCENT)).collect();
        Self { seed, masters, clients, short_timeout_clients, keys, short_log, faults, all_crash, clock_rates }
    }
}

fn draw_fault(masters: u64, down: &mut Vec<u64>, random: &mut StdRng) -> Fault {
    let master = random.random_range(1..=masters);
    match random.random_range(0..10) {
        0..=3 if down.contains(&master) => {
            down.retain(|id| *id != master);
            Fault::Restart(master)
        }
        0..=3 if (down.len() as u64) < MAX_DOWN => {
            down.push(master);
            Fault::Crash(master)
        }
        4..=6 => {
            let mut ids: Vec<u64> = (1..=masters).collect();
            ids.shuffle(random);
            if random.random_bool(BRIDGE_PROBABILITY) {
                ids.pop();
            }
            let other = ids.split_off(random.random_range(1..ids.len()));
            Fault::Partition(ids, other)
        }
        7 => Fault::OneWay(master, master % masters + 1),
        8 => Fault::FaultRates(if random.random_bool(0.7) { FaultRates::UNRELIABLE } else { FaultRates::RELIABLE }),
        _ => Fault::Heal,
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, masters, clients, short_timeout_clients, keys, short_log, faults, all_crash, clock_rates } =
            self;
        writeln!(
            f,
            "seed {seed}: {masters} masters, {clients} clients ({short_timeout_clients} with a short timeout), \
             {keys} keys, short log: {short_log}, clock rates: {clock_rates:?} %"
        )?;
        faults.iter().try_for_each(|(pause, fault)| writeln!(f, "  {pause:?} later {fault:?}"))?;
        if *all_crash { writeln!(f, "  all masters crash after the last response") } else { Ok(()) }
    }
}
