//! The main process of a soak run, which starts the cluster and the workers, injects faults and checks the history.

use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fs, thread};

use nix::unistd::Uid;
use tokio::signal::unix::{SignalKind, signal};

use super::client::{Client, Environment, Recorded};
use super::clock::{Clock, Span, Time};
use super::cluster::{CLIENT_HOST, Cluster, ClusterKind, Dev, Reference};
use super::event::{Event, Fault};
use super::fault_plan::{FaultKind, PlannedFault, plan};
use super::faults::Injection;
use super::finding::{Finding, FindingKind};
use super::report::Report;
use super::testbed::{self, RECOVERY_TIMEOUT, Testbed};
use super::worker::{S3_WORKERS, TENANT_WORKER, WORKERS};
use super::worker_process::WorkerConfiguration;
use super::{disk_caches, final_checks, history, open_files, operations, planted_bugs, pools, queue, stalls};
use crate::binary::{cairn_binary, profile_directory};
use crate::hosts::Hosts;
use crate::watchdog::MAX_LIFETIME;
use crate::{COMMAND_DEADLINE, CommandOutput, StopOnDrop, fuse, wait};

/// Fault-free time at the end of the load, so that recovery from the last fault also happens under load.
const FAULT_FREE_TAIL: Duration = Duration::from_secs(10);
const EXIT_INTERRUPTED: i32 = 130;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct SoakOptions {
    /// Duration of the load.
    pub duration: Duration,
    /// Seed for faults and operations.
    pub seed: u64,
    /// Names of the fault kinds to inject; all if `None`.
    pub faults: Option<Vec<String>>,
    /// Whether to corrupt files on purpose, to verify that the checks detect it.
    pub plant: bool,
}

/// Calls [`run_on`] with the first kind of cluster that the user and the binary can run.
pub fn run(options: &SoakOptions) -> Report {
    let cluster = if !Uid::effective().is_root() || !has_command("security") {
        ClusterKind::Dev
    } else if has_command("server") {
        ClusterKind::Server
    } else {
        ClusterKind::Separate
    };
    run_on(cluster, options)
}

/// Runs the soak test. The running program must call `run_worker` when it is started with `--worker`.
///
/// # Panics
/// If a fault name is unknown, or the cluster cannot be started.
pub fn run_on(cluster: ClusterKind, options: &SoakOptions) -> Report {
    assert!(cluster.is_dev() || Uid::effective().is_root(), "this cluster needs root; use `--cluster dev`");
    let kinds = fault_kinds(options.faults.as_deref());
    let parent = profile_directory().join("soak");
    fs::create_dir_all(&parent).expect("cannot write to the target directory");
    let directory = tempfile::Builder::new().prefix(&format!("seed-{}-", options.seed)).tempdir_in(parent);
    let directory = directory.expect("cannot create the run directory").keep();
    clean_up_on_interruption(directory.clone(), options.duration + MAX_LIFETIME);
    let run = |started: Box<dyn Cluster>| run_in(&directory, options, kinds, cluster, started);
    let report = if cluster.is_dev() {
        let more_nodes = if cluster == ClusterKind::Pools { pools::NODES } else { 0 };
        run(Box::new(Dev::new(&directory, options.duration, more_nodes)))
    } else {
        let hosts = Arc::new(Hosts::new(CLIENT_HOST));
        hosts.enter(CLIENT_HOST, || run(Box::new(Reference::new(&directory, Arc::clone(&hosts), cluster))))
    };
    if report.passed() {
        fs::remove_dir_all(&directory).expect("cannot remove the run directory");
    } else {
        fs::write(directory.join("report.txt"), format!("{report:#}\n")).expect("cannot write the report");
    }
    report
}

fn has_command(name: &str) -> bool {
    CommandOutput::run(Command::new(cairn_binary()).args([name, "--help"]), COMMAND_DEADLINE).succeeded()
}

fn fault_kinds(names: Option<&[String]>) -> Vec<FaultKind> {
    let Some(names) = names else { return FaultKind::injected().collect() };
    let known: Vec<&str> = FaultKind::injected().map(FaultKind::name).collect();
    let find = |name: &String| {
        let kind = FaultKind::injected().find(|kind| kind.name() == name);
        kind.unwrap_or_else(|| panic!("unknown fault {name}; choose from {}", known.join(", ")))
    };
    names.iter().filter(|name| *name != "none").map(find).collect()
}

/// Stops the cluster and exits after SIGINT or SIGTERM, or if the run hangs for longer than `max_lifetime`. The daemons
/// would otherwise outlive the run.
fn clean_up_on_interruption(directory: PathBuf, max_lifetime: Duration) {
    thread::spawn(move || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("cannot create a Tokio runtime");
        runtime.block_on(async {
            let [mut interrupt, mut terminate] = [SignalKind::interrupt(), SignalKind::terminate()]
                .map(|kind| signal(kind).expect("cannot install a signal handler"));
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                () = tokio::time::sleep(max_lifetime) => fuse::notice("the run hangs; killing its cluster"),
            }
        });
        testbed::kill_interrupted_run(&directory);
        process::exit(EXIT_INTERRUPTED);
    });
}

fn run_in(
    directory: &Path,
    options: &SoakOptions,
    mut kinds: Vec<FaultKind>,
    cluster_kind: ClusterKind,
    cluster: Box<dyn Cluster>,
) -> Report {
    let (masters, access_key, s3_env) = (cluster.masters(), cluster.access_key(), cluster.s3_env());
    let mut testbed = Testbed::start(directory, cluster);
    kinds.retain(|kind| !kind.affects_gateway() || s3_env.is_some());
    let worker_count = if s3_env.is_some() { WORKERS + S3_WORKERS } else { WORKERS };
    let numbers: Vec<usize> = (1..=worker_count).chain(access_key.is_some().then_some(TENANT_WORKER)).collect();
    // Record the start time, because the daemons' logs use wall clock time.
    let date = CommandOutput::run(Command::new("date").args(["-u", "+%FT%T.%3NZ"]), COMMAND_DEADLINE).text();
    let (seed, binary, date) = (options.seed, cairn_binary(), date.trim());
    let mut title = format!("seed {seed}, binary {}, started at {date} (time 0)\n{cluster_kind}", binary.display());
    let is_impossible = |kind: &mut FaultKind| cluster_kind.is_dev() && kind.needs_reference_cluster();
    let omitted: Vec<&str> = kinds.extract_if(.., is_impossible).map(FaultKind::name).collect();
    if !omitted.is_empty() {
        title.push_str("\nomitted faults, which need root and the reference cluster: ");
        title.push_str(&omitted.join(", "));
    }
    if s3_env.is_none() {
        title.push_str("\nno S3 workers and no gateway faults: this binary has no S3 gateway");
    }
    if access_key.is_none() {
        title.push_str("\nno tenants: this cluster has no credentials");
    }
    let has_queue = has_command("queue");
    let mut queue_summary = "\nno queue: this binary has no queues".to_owned();
    let (mut kills_summary, mut pools_summary) = (String::new(), String::new());
    let environment =
        Environment { directory: directory.to_owned(), masters, access_key, s3_env, clock: Clock::start() };
    let client = Client::new(environment.clone(), 0);
    let (mut findings, stop) = (Vec::new(), AtomicBool::new(false));
    let load_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let (_stop, end_load) = (StopOnDrop(&stop), StopOnDrop(&load_ended));
        scope.spawn(|| title.push_str(&disk_caches::keep_damaging(directory, &stop)));
        scope.spawn(|| stalls::record_stalls(&client, directory, &stop));
        if has_queue {
            queue::create(&testbed);
            scope.spawn(|| queue_summary = queue::keep_killing_workers(&environment, seed, &stop));
        }
        let rules = (cluster_kind == ClusterKind::Pools).then(|| {
            pools::create(&testbed);
            scope.spawn(|| pools::keep_changing_rules(&environment, seed, &load_ended))
        });
        operations::prepare(&client).expect("cannot create the initial files");
        if options.plant {
            // Any error is already recorded in the history.
            let _: Recorded = planted_bugs::plant(&client);
        }
        let workers =
            numbers.iter().map(|&number| (number, start_worker(&environment, number, options.seed))).collect();
        let end = client.clock().now() + options.duration;
        let environment = &environment;
        let killer = scope.spawn(move || open_files::keep_killing_mounts(environment, seed, end));
        let recovery = inject_faults(&mut testbed, &client, options.seed, &kinds, end);
        findings.extend(recovery.err());
        findings.extend(stop_workers(workers, environment));
        match catch_panic(&client, "open files", || killer.join().unwrap_or_else(|panic| panic::resume_unwind(panic))) {
            Ok(kills) => {
                kills_summary = kills.summary();
                findings.extend(kills.findings);
            }
            Err(finding) => findings.push(finding),
        }
        drop(end_load);
        if let Some(rules) = rules {
            match catch_panic(&client, "pools", || rules.join().unwrap_or_else(|panic| panic::resume_unwind(panic))) {
                Ok((summary, more)) => {
                    pools_summary = summary;
                    findings.extend(more);
                }
                Err(finding) => findings.push(finding),
            }
        }
        if findings.is_empty() {
            match catch_panic(&client, "final checks", || final_checks::run(&testbed, &client, has_queue)) {
                Ok(more) => findings.extend(more),
                Err(finding) => findings.push(finding),
            }
        }
    });
    for (log, line) in testbed.save_logs() {
        findings.push(Finding::new(
            FindingKind::DaemonCrash,
            &log,
            client.clock().since(Time::START),
            "no panic",
            line,
        ));
    }
    drop(testbed);
    let events: Vec<Event> =
        [0].into_iter().chain(numbers).flat_map(|process| history::load(directory, process)).collect();
    Report::new(title + &queue_summary + &kills_summary + &pools_summary, &events, findings, directory.to_owned())
}

/// Runs `step` and converts a panic into a finding. The harness panics when the cluster does not respond as expected.
fn catch_panic<T>(client: &Client, subject: &str, step: impl FnOnce() -> T) -> Result<T, Finding> {
    let start = client.clock().now();
    panic::catch_unwind(AssertUnwindSafe(step)).map_err(|panic| {
        let message = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "see standard error".to_owned());
        Finding::new(FindingKind::NoRecovery, subject, client.clock().since(start), "a healthy cluster", message)
    })
}

/// Injects faults until `end`. Stops early if the cluster does not recover or a daemon exits unexpectedly.
fn inject_faults(
    testbed: &mut Testbed,
    client: &Client,
    seed: u64,
    kinds: &[FaultKind],
    end: Time,
) -> Result<(), Finding> {
    let clock = client.clock();
    // Each round has every kind once. After two rounds of faults that are too long, assume that none fits any more.
    let mut skipped = 0;
    for fault in plan(seed, kinds) {
        if clock.now() + fault.pause + fault.duration + FAULT_FREE_TAIL > end {
            skipped += 1;
            if skipped > 2 * kinds.len() {
                break;
            }
            continue;
        }
        inject(testbed, client, fault)?;
        if let Some(loss) = fault.follow_up() {
            inject(testbed, client, loss)?;
        }
    }
    wait::pause(clock.now().until(end));
    check_daemons(testbed, clock)
}

fn inject(testbed: &mut Testbed, client: &Client, fault: PlannedFault) -> Result<(), Finding> {
    let (clock, kind, has_spare_nodes) = (client.clock(), fault.kind, testbed.cluster.reference().is_some());
    wait::pause(fault.pause);
    check_daemons(testbed, clock)?;
    let injection = catch_panic(client, kind.name(), || Injection::prepare(testbed, fault))?;
    let (target, start) = (injection.target(), clock.now());
    let recovery = catch_panic(client, kind.name(), || injection.run(testbed, client));
    client.record(&Event::Fault(Fault { kind, target, has_spare_nodes, span: clock.since(start) }));
    recovery
}

fn check_daemons(testbed: &Testbed, clock: Clock) -> Result<(), Finding> {
    let ended = testbed.exited_daemons();
    if ended.is_empty() {
        return Ok(());
    }
    let span = clock.since(clock.now());
    Err(Finding::new(
        FindingKind::DaemonCrash,
        &ended.join(","),
        span,
        "a running process",
        "the process exited".to_owned(),
    ))
}

fn start_worker(environment: &Environment, number: usize, seed: u64) -> Child {
    let configuration = serde_json::to_string(&WorkerConfiguration { environment: environment.clone(), number, seed });
    // Unlike the program's path, this still works after a rebuild has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command.arg("--worker").arg(configuration.expect("the configuration serializes to JSON"));
    command.stdin(Stdio::piped()).spawn().expect("cannot start a worker")
}

fn stop_workers(mut workers: Vec<(usize, Child)>, environment: &Environment) -> Vec<Finding> {
    for (_, worker) in &mut workers {
        worker.stdin = None;
    }
    let (clock, mut findings) = (environment.clock, Vec::new());
    let deadline = clock.now() + RECOVERY_TIMEOUT;
    for (number, mut worker) in workers {
        let status = wait::within(clock.now().until(deadline), || worker.try_wait().expect("cannot poll the worker"));
        let seen = match status {
            Some(status) if status.success() => continue,
            Some(status) => status.to_string(),
            None => {
                let stack = fs::read_to_string(format!("/proc/{}/stack", worker.id())).unwrap_or_default();
                worker.kill().expect("cannot kill the worker");
                format!("the worker is still running; kernel stack:\n{stack}")
            }
        };
        let last_operation =
            history::load(&environment.directory, number).into_iter().rev().find_map(|event| match event {
                Event::Operation { name, start } => Some((name, start)),
                _ => None,
            });
        let (name, start) = last_operation.unwrap_or_default();
        let (subject, span) = (format!("worker {number} in {name}"), Span { start, end: clock.now() });
        findings.push(Finding::new(FindingKind::StuckWorker, &subject, span, "the worker finishes (S42)", seen));
    }
    findings
}
