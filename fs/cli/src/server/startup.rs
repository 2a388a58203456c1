//! The steps before the first daemon starts. No disk is labelled until all checks have passed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::GetStatusResponse;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::time::sleep;

use super::agreement::{Start, decide};
use super::config::ServerConfig;
use super::daemon_config;
use super::disk::{Contents, Disk};
use super::disk_plan::{DiskPlan, plan};
use super::failure::ServerFailure;
use super::greeting::{self, Greeting};
use super::host::Host;
use super::label::HostRecord;
use super::retry::ProblemLog;
use super::state::{ServerState, cluster_id};
use crate::layout::host_of;
use crate::output::Failure;
use crate::process::notify_ready;

/// Interval at which a new host queries the others.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Checks the configuration, the disks and the other hosts, and labels new disks. Only a new host waits for others.
pub(super) async fn start(config: ServerConfig) -> Result<ServerState, Failure> {
    let host = Host::resolve(config).await?;
    daemon_config::check(&host)?;
    let disks: Vec<Disk> = host.config.disks.iter().cloned().map(Disk::at).collect();
    let contents = join_all(disks.iter().map(Disk::contents)).await;
    let DiskPlan { stored, mut record, new } = plan(&host, &contents)?;
    let own = Greeting::new(&record, host.config.layout);
    let stored_hosts = stored.as_ref().map(|stored| &stored.hosts);

    // Compare before greeting, so that a host with a wrong list does not stop the hosts that are waiting for it.
    let (mut peers, mut errors) = greeting::fetch_all(&host).await;
    let mut step = decide(&own, stored_hosts, &peers)?;
    let shared = watch::Sender::new(record.clone());
    let started = Arc::default();
    let greeter = greeting::serve(&host, shared.subscribe(), Arc::clone(&started)).await?;
    let mut problems = ProblemLog::default();
    while step == Start::Wait {
        problems.warn(format_args!("the first start needs all hosts; waiting for {}", errors.join(", ")));
        notify_ready();
        sleep(POLL_INTERVAL).await;
        (peers, errors) = greeting::fetch_all(&host).await;
        step = decide(&own, stored_hosts, &peers)?;
    }
    for Greeting { host, hosts, .. } in peers.iter().filter(|peer| peer.hosts != own.hosts) {
        tracing::warn!("host {host} lists the hosts {hosts} instead of {}; update the outdated list", own.hosts);
    }

    let client = host.client().await?;
    match step {
        Start::Create(layout) => record.chosen_layout = host.config.layout.is_none().then_some(layout),
        Start::Join => {
            let status = client.status().await?;
            check_host_is_new(&host, &contents, &status)?;
            record.cluster = Some(cluster_id(&status)?);
        }
        Start::Resume | Start::Wait => {}
    }
    let disks: BTreeMap<u16, Disk> = record.disks.iter().map(|known| known.number).zip(disks).collect();
    initialize(&disks, &new, &record, stored.as_ref()).await?;
    let responsive = record.disks.iter().zip(&contents);
    let responsive =
        responsive.filter(|(known, contents)| new.contains(&known.number) || matches!(contents, Contents::Labelled(_)));
    warn_about_shared_devices(responsive.map(|(known, _)| &disks[&known.number]).collect()).await;
    record.version += u64::from(stored.as_ref() != Some(&record));
    shared.send_replace(record);
    Ok(ServerState { host, disks, new_disks: new, record: shared, client, started, _greeter: greeter })
}

/// Fails if the cluster has nodes on this host, although none of its disks has a label or is a marked replacement.
fn check_host_is_new(host: &Host, contents: &[Contents], status: &GetStatusResponse) -> Result<(), ServerFailure> {
    let unmarked = host.config.disks.iter().zip(contents).filter(|(_, contents)| **contents != Contents::Replacement);
    let unmarked = unmarked.map(|(path, _)| path.display().to_string()).collect::<Vec<_>>().join(" ");
    if unmarked.is_empty() || status.nodes.iter().all(|node| host_of(node) != host.name) {
        return Ok(());
    }
    Err(ServerFailure::Disk(format!(
        "the cluster has nodes on {}, but all directories are empty, so their disks are missing; mount the disks, or \
         mount new ones and run: cairn server replace-disk {unmarked}",
        host.name
    )))
}

/// Labels the `new` disks in order. The labels do not list the new disks yet, so that after an interruption the
/// remaining ones are still new instead of missing.
async fn initialize(
    disks: &BTreeMap<u16, Disk>,
    new: &[u16],
    record: &HostRecord,
    stored: Option<&HostRecord>,
) -> Result<(), ServerFailure> {
    try_join_all(new.iter().map(|number| disks[number].create())).await?;
    let before = stored.cloned().unwrap_or_else(|| HostRecord { last_number: 0, disks: Vec::new(), ..record.clone() });
    for number in new {
        let disk = &disks[number];
        // The wait for other hosts may have been long, and two paths may lead to one directory.
        if !matches!(disk.contents().await, Contents::Empty | Contents::Replacement) {
            return Err(ServerFailure::Disk(format!("{disk} is no longer empty; check that it is listed only once")));
        }
        disk.initialize(before.label(*number)).await?;
        tracing::info!("initialized {disk} as disk {number}");
    }
    Ok(())
}

async fn warn_about_shared_devices(disks: Vec<&Disk>) {
    let mut sharing: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (disk, device) in disks.iter().zip(join_all(disks.iter().map(|disk| disk.device())).await) {
        match device {
            Ok(device) => sharing.entry(device).or_default().push(disk.to_string()),
            Err(failure) => tracing::warn!("{failure}"),
        }
    }
    for paths in sharing.values().filter(|paths| paths.len() > 1) {
        tracing::warn!(
            "{} are on the same disk, so they fail together and the usable space may be overstated; list one \
             directory per disk",
            paths.join(" and ")
        );
    }
}
