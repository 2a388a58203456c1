use std::path::Path;

use tokio::task::JoinSet;

use super::cluster::{Cluster, System};
use super::error::KvError;
use super::load::drive;
use super::measurement::{Case, Measurement};
use super::options::KvOptions;
use super::report::KvReport;
use super::tokens::Tally;
use super::worker::{Worker, Workload};
use crate::scratch::scratch_directory;

/// Measures every case, and calls `seen` with each result. Only one cluster runs at a time, and the order of the
/// systems rotates between rounds.
pub fn compare_kv(options: &KvOptions, seen: &mut dyn FnMut(&Measurement)) -> Result<KvReport, KvError> {
    let scratch = scratch_directory();
    let systems = options.systems();
    let mut measurements = Vec::new();
    for round in 1..=options.rounds {
        for members in &options.members {
            for turn in 0..systems.len() {
                let system = systems[(round + turn) % systems.len()];
                let directory = scratch.path().join(format!("{system}-{members}-{round}"));
                let of_one = measure_cluster(options, system, *members, round, &directory)?;
                of_one.iter().for_each(&mut *seen);
                measurements.extend(of_one);
            }
        }
    }
    Ok(KvReport::new(options.clone(), measurements))
}

/// Measures all cases on one new cluster. The clients share one thread, to leave as much CPU as possible to the
/// servers.
fn measure_cluster(
    options: &KvOptions,
    system: System,
    members: usize,
    round: usize,
    directory: &Path,
) -> Result<Vec<Measurement>, KvError> {
    let cluster = Cluster::start(system, members, directory)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| KvError::Cluster { operation: "cannot create a Tokio runtime", message: error.to_string() })?;
    let mut measurements = Vec::new();
    let mut first_id = 0;
    for clients in &options.clients {
        let case = Case { members, work: Workload::Put, clients: *clients, system };
        measurements.extend(runtime.block_on(run_workloads(options, &cluster, case, round, first_id))?);
        first_id += *clients as u64;
    }
    Ok(measurements)
}

/// Runs each workload with the same clients, and checks after each that every change was applied exactly once.
async fn run_workloads(
    options: &KvOptions,
    cluster: &Cluster,
    case: Case,
    round: usize,
    first_id: u64,
) -> Result<Vec<Measurement>, KvError> {
    let works: &[Workload] = match case.system {
        System::Cairn => &[Workload::Put, Workload::Get, Workload::Append],
        System::Etcd => &[Workload::Put, Workload::Get],
    };
    let servers = cluster.processes();
    let clients = cluster.connect(case.clients).await?.into_iter();
    let mut workers: Vec<Worker> =
        clients.zip(first_id..).map(|(client, id)| Worker::new(client, id, options.value_bytes)).collect();
    let mut measurements = Vec::new();
    for work in works {
        let (worked, observation) = drive(workers, *work, options.measured, &servers).await?;
        let mut measurement = Measurement::new(Case { work: *work, ..case }, round, observation);
        let (checked, tally) = check_all(worked, *work).await?;
        measurement.count(tally);
        measurements.push(measurement);
        workers = checked;
    }
    Ok(measurements)
}

/// Verifies the changes of all workers concurrently, and returns the workers with the total of their tallies.
async fn check_all(workers: Vec<Worker>, work: Workload) -> Result<(Vec<Worker>, Tally), KvError> {
    let mut running = JoinSet::new();
    for mut worker in workers {
        running.spawn(async move { worker.check(work).await.map(|tally| (worker, tally)) });
    }
    let (mut checked, mut sum) = (Vec::new(), Tally::default());
    while let Some(done) = running.join_next().await {
        let (worker, tally) = done.expect("a worker task panicked")?;
        checked.push(worker);
        sum.add(tally);
    }
    Ok((checked, sum))
}
