//! The steps before the first daemon starts. No disk is labelled until all checks have passed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_daemon::process::notify_ready;
use cairn_report::{ExitStatus, Failure};
use futures_util::future::{TryFutureExt, try_join_all};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::agreement::{Start, decide};
use crate::arrival::{self, HeldNodes};
use crate::config::ServerConfig;
use crate::daemon_config;
use crate::disk::{Contents, Disk};
use crate::disk_plan::{DiskPlan, label_in, plan};
use crate::drives::Drives;
use crate::failure::ServerFailure;
use crate::greeting::{self, Greeting};
use crate::host::Host;
use crate::label::HostRecord;
use crate::machine::Machine;
use crate::retry::ProblemLog;
use crate::selection::{Selection, Setback};
use crate::state::ServerState;

/// Interval at which a new host queries the others.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Checks the configuration, the disks and the other hosts, and labels new disks. Only a new host waits for others.
pub(crate) async fn start(config: ServerConfig) -> Result<ServerState, Failure> {
    let host = Host::resolve(config).await?;
    daemon_config::check_settings(&host)?;
    let mut selection = Selection::of_all(host)?;
    loop {
        let (contents, mut greeter) = (Disk::contents_of_all(&selection.disks).await?, None);
        match Box::pin(attempt(&selection, &contents, &mut greeter)).await {
            Ok(state) => return Ok(state),
            Err(setback) => selection.narrow(setback, &contents)?,
        }
        if let Some(greeter) = greeter {
            // The next attempt needs the port, which is free once the task has ended as cancelled.
            greeter.abort();
            greeter.await.ok();
        }
    }
}

/// Starts with the disks of `selection`. After a setback, `greeter` may hold the task that serves the greeting.
async fn attempt(
    selection: &Selection,
    contents: &[Contents],
    greeter: &mut Option<AbortOnDropHandle<()>>,
) -> Result<ServerState, Setback> {
    let (host, disks) = (selection.host.clone(), selection.disks.clone());
    // Files may appear after a reboot's start. Before the first start, a missing one is a mistake.
    let has_run = contents.iter().any(|contents| label_in(contents).is_some());
    if !has_run {
        daemon_config::check_credentials(&host)?;
    }
    // Compare before greeting, so that a host with a wrong list does not stop the hosts that are waiting for it.
    let Survey { mut plan, mut step, mut peers, mut errors } = survey(&host, contents).await?;
    selection.check(&plan)?;
    let own = Greeting::new(&plan.record, host.config.layout, host.config.pooled_disks());
    let shared = watch::Sender::new(plan.record.clone());
    let started = Arc::default();
    *greeter = Some(greeting::serve(&host, shared.subscribe(), Arc::clone(&started)).await?);
    let mut problems = ProblemLog::default();
    while step == Start::Wait {
        problems.warn(format_args!("the first start needs all hosts; waiting for {}", errors.join(", ")));
        notify_ready();
        sleep(POLL_INTERVAL).await;
        (peers, errors) = greeting::fetch_all(&host).await;
        step = decide(&own, None, &peers)?;
    }

    // systemd would not retry after a usage error.
    let client = host.client().await.map_err(|failure| Failure::new(ExitStatus::Failed, failure))?;
    let held = HeldNodes::read(&disks, contents, &plan).await?;
    held.refuse_copies(&client, &plan, &possible_copies(&host, &plan, &peers)).await?;
    match step {
        Start::Create(layout) => plan.record.chosen_layout = host.config.layout.is_none().then_some(layout),
        Start::Join => arrival::join(&host, &client, contents, &held, &mut plan).await?,
        Start::Resume | Start::Wait => {}
    }
    let DiskPlan { stored, mut record, mut new, moved } = plan;
    let disks: BTreeMap<u16, Disk> = record.disks.iter().map(|known| known.number).zip(disks).collect();
    initialize(&disks, &new, &moved, &record, stored.as_ref()).await?;
    new.extend(moved);
    let responsive = record.disks.iter().zip(contents);
    let responsive =
        responsive.filter(|(known, contents)| new.contains(&known.number) || matches!(contents, Contents::Labelled(_)));
    let drives = Drives::survey(responsive.map(|(known, _)| (known.number, &disks[&known.number])).collect()).await;
    record.version += u64::from(stored.as_ref() != Some(&record));
    shared.send_replace(record);
    let (faults, greeter) = (selection.report(), greeter.take().expect("the greeting is served"));
    Ok(ServerState {
        host,
        machine: Machine::identify(),
        disks,
        new_disks: new,
        drives,
        faults,
        record: shared,
        client,
        started,
        _greeter: greeter,
    })
}

/// Runs the checks of a start without changing anything. This host's server may be running.
pub(crate) async fn rehearse(host: &Host, disks: &[Disk], contents: &[Contents]) -> Result<DiskPlan, Failure> {
    let Survey { plan, .. } = survey(host, contents).await?;
    HeldNodes::read(disks, contents, &plan).await?.refuse_copies(&host.client().await?, &plan, &plan.moved).await?;
    Ok(plan)
}

/// The conclusions from the labels and from the greetings of the other hosts.
struct Survey {
    plan: DiskPlan,
    step: Start,
    peers: Vec<Greeting>,
    /// The error of each listed host that did not respond.
    errors: Vec<String>,
}

async fn survey(host: &Host, contents: &[Contents]) -> Result<Survey, ServerFailure> {
    let records: Vec<&HostRecord> = contents.iter().filter_map(label_in).map(|label| &label.host).collect();
    host.recall_members(contents);
    let ((mut peers, errors), unlisted) =
        tokio::join!(greeting::fetch_all(host), greeting::fetch_unlisted(host, &records));
    peers.extend(unlisted);
    let plan = plan(host, contents, &peers)?;
    host.members.lock().clone_from(&plan.record.members);
    let former_name = plan.stored.as_ref().map(|stored| stored.name.as_str());
    if former_name.is_some_and(|name| name != host.name) {
        // `--host` may name another machine by mistake.
        peers.extend(greeting::fetch_remote(host, &host.name).await);
    }
    let step =
        decide(&Greeting::new(&plan.record, host.config.layout, host.config.pooled_disks()), former_name, &peers)?;
    Ok(Survey { plan, step, peers, errors })
}

/// Returns the disks whose originals may run elsewhere. A host that binds its previous address has the originals, and
/// one without `peers` must not wait for masters that only it can start.
fn possible_copies(host: &Host, plan: &DiskPlan, peers: &[Greeting]) -> Vec<u16> {
    let is_in_place = !host.ip.is_unspecified() && plan.stored.as_ref().is_some_and(|stored| stored.name == host.name);
    if is_in_place || peers.is_empty() {
        plan.moved.clone()
    } else {
        plan.record.disks.iter().map(|known| known.number).collect()
    }
}

/// Labels the `new` and `moved` disks. The labels do not list these disks yet, so that after an interruption the
/// remaining ones are still new instead of missing.
async fn initialize(
    disks: &BTreeMap<u16, Disk>,
    new: &[u16],
    moved: &[u16],
    record: &HostRecord,
    stored: Option<&HostRecord>,
) -> Result<(), ServerFailure> {
    let only = |number: &u16| {
        let disk = &disks[number];
        move |cause: ServerFailure| cause.confined_to(&[&disk.path])
    };
    try_join_all(new.iter().map(|number| disks[number].check_encryptable().map_err(only(number)))).await?;
    try_join_all(new.iter().map(|number| disks[number].create().map_err(only(number)))).await?;
    let before = stored.cloned().unwrap_or_else(|| HostRecord { last_number: 0, disks: Vec::new(), ..record.clone() });
    for number in new {
        let disk = &disks[number];
        // The wait for other hosts may have been long, and two paths may lead to one directory.
        if !matches!(disk.contents().await, Contents::Empty | Contents::Replacement) {
            let why = format!("{disk} is no longer empty; check that it is listed only once");
            return Err(ServerFailure::Disk(why).confined_to(&[&disk.path]));
        }
        disk.initialize(before.label(*number)).await.map_err(only(number))?;
        tracing::info!("initialized {disk} as disk {number}");
    }
    for number in moved {
        arrival::adopt(&disks[number], before.label(*number)).await.map_err(only(number))?;
    }
    Ok(())
}
