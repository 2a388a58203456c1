//! Admits a new host, and disks that have run elsewhere, to an existing cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::Client;
use cairn_daemon::process::notify_ready;
use cairn_disk::replace_file;
use cairn_master::plan::host_of;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::{GetStatusResponse, NodeInfo, NodeState, StatusScope};
use cairn_report::{ExitStatus, Failure};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use crate::disk::{Contents, Disk, NODE_DIR, read_identity};
use crate::disk_plan::DiskPlan;
use crate::failure::ServerFailure;
use crate::host::Host;
use crate::label::DiskLabel;
use crate::retry::ProblemLog;
use crate::state::cluster_id;

/// Time to wait for masters whose election may need this host.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause before a new host queries the masters again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The labelled disks by the ids of their nodes, which stay the same on every host.
pub(crate) struct HeldNodes<'a>(BTreeMap<String, (u16, &'a Disk)>);

#[derive(Deserialize)]
struct NodeIdentity {
    node: String,
}

impl<'a> HeldNodes<'a> {
    /// Reads the ids. Fails if two disks have the same.
    pub(crate) async fn read(disks: &'a [Disk], contents: &[Contents], plan: &DiskPlan) -> Result<Self, ServerFailure> {
        let mut nodes = BTreeMap::new();
        for ((disk, contents), known) in disks.iter().zip(contents).zip(&plan.record.disks) {
            // A node whose identity is unreadable does not start, and reports that itself.
            if matches!(contents, Contents::Labelled(_))
                && let Ok(Some(NodeIdentity { node })) = disk.access("read", |path| read_identity(path, NODE_DIR)).await
                && let Some((_, other)) = nodes.insert(node, (known.number, disk))
            {
                let why = format!("{other} and {disk} are copies of one disk; list only the one that was used last");
                return Err(ServerFailure::Settings(why).confined_to(&[&other.path, &disk.path]));
            }
        }
        Ok(Self(nodes))
    }

    fn disk_of(&self, node: &NodeInfo) -> Option<(u16, &Disk)> {
        self.0.get(&NodeId::from_wire(&node.id).ok()?.to_string()).copied()
    }

    /// Fails if the node of one of the `stopped` disks is running elsewhere. Without an elected master, the daemons are
    /// left to detect a copy.
    pub(crate) async fn refuse_copies(
        &self,
        client: &Client,
        plan: &DiskPlan,
        stopped: &[u16],
    ) -> Result<(), ServerFailure> {
        if !self.0.values().any(|(number, _)| stopped.contains(number)) {
            return Ok(());
        }
        let nodes = confirmed_status(client).await.map_or_default(|status| status.nodes);
        for node in nodes.iter().filter(|node| !matches!(node.state(), NodeState::Suspect | NodeState::Dead)) {
            if let Some((number, disk)) = self.disk_of(node).filter(|(number, _)| stopped.contains(number)) {
                let cause = ServerFailure::Settings(format!(
                    "{disk} is a copy of the disk of node {}, which is running at {}; erase the copy, or do not list it",
                    node.name, node.address
                ));
                // A moved node is renamed, so one with this host's name shows that the whole host is a copy.
                let is_own = !plan.moved.contains(&number) && node.name == plan.record.node_name(number);
                return Err(if is_own { cause } else { cause.confined_to(&[&disk.path]) });
            }
        }
        Ok(())
    }
}

async fn confirmed_status(client: &Client) -> Option<GetStatusResponse> {
    let status = timeout(STATUS_TIMEOUT, client.status_for(StatusScope::ConfirmedHealth)).await.ok()?;
    status.inspect_err(|error| tracing::debug!(%error, "cannot list the running nodes")).ok()
}

/// Waits until a master is elected. Fails if the masters refuse this host.
async fn wait_for_status(client: &Client) -> Result<GetStatusResponse, Failure> {
    let mut problems = ProblemLog::default();
    loop {
        match client.status().await.map_err(Failure::from) {
            Err(failure) if matches!(failure.exit_status(), ExitStatus::Unreachable | ExitStatus::NotReady) => problems
                .warn(format_args!(
                    "waiting to join the cluster; start the other hosts, or run cairn server recover on one of them if \
                 most masters are lost ({failure})"
                )),
            result => return result,
        }
        notify_ready();
        sleep(RETRY_INTERVAL).await;
    }
}

/// Completes the record of a host that joins a cluster.
pub(crate) async fn join(
    host: &Host,
    client: &Client,
    contents: &[Contents],
    held: &HeldNodes<'_>,
    plan: &mut DiskPlan,
) -> Result<(), Failure> {
    // The moved disks may hold the masters.
    let status =
        if plan.new.is_empty() { confirmed_status(client).await } else { Some(wait_for_status(client).await?) };
    let Some(mut status) = status else { return Ok(()) };
    status.nodes.retain(|node| held.disk_of(node).is_none());
    check_host_is_new(host, contents, &status)?;
    plan.record.cluster.get_or_insert(cluster_id(&status)?);
    plan.record.node_prefix = node_prefix(&host.name, &status.nodes, plan.moved.is_empty());
    Ok(())
}

/// Fails if the cluster has nodes on this host, although none of its disks has its label or is a marked replacement.
fn check_host_is_new(host: &Host, contents: &[Contents], status: &GetStatusResponse) -> Result<(), ServerFailure> {
    let unmarked = host.config.disks.iter().zip(contents);
    let unmarked = unmarked.filter(|(_, contents)| matches!(contents, Contents::Empty | Contents::Absent));
    let unmarked = unmarked.map(|(path, _)| path.display().to_string()).collect::<Vec<_>>().join(" ");
    if unmarked.is_empty() || status.nodes.iter().all(|node| host_of(node) != host.name) {
        return Ok(());
    }
    Err(ServerFailure::Disk(format!(
        "the cluster has nodes on {}, but the directories are empty, so their disks are missing; mount the disks, or \
         mount new ones and run: cairn server replace-disk {unmarked}",
        host.name
    )))
}

/// Returns the prefix of the nodes that the new host `name` replaces, if it `may_replace` any, or else an unused one.
/// A renamed host keeps its prefix, so its former name may be taken.
fn node_prefix(name: &str, nodes: &[NodeInfo], may_replace: bool) -> String {
    let prefix_of = |node: &NodeInfo| node.name.trim_end_matches(|letter: char| letter.is_ascii_digit()).to_owned();
    let is_free =
        |prefix: &String| nodes.iter().all(|node| prefix_of(node) != *prefix || (may_replace && host_of(node) == name));
    let replaced = nodes.iter().filter(|node| host_of(node) == name).map(prefix_of);
    let numbered = (2..nodes.len() + 2).map(|count| format!("{name}-{count}-disk"));
    replaced.chain([format!("{name}-disk")]).chain(numbered).find(is_free).expect("there are more prefixes than nodes")
}

/// Gives a disk of another host this host's `label`, and renames its node to match. The label is written last, so an
/// interrupted move is repeated.
pub(crate) async fn adopt(disk: &Disk, label: DiskLabel) -> Result<(), ServerFailure> {
    let (name, number) = (label.host.node_name(label.number), label.number);
    disk.access("rename the node of", move |path| {
        let Some(mut identity) = read_identity::<toml::Table>(path, NODE_DIR)? else { return Ok(()) };
        identity.insert("name".to_owned(), name.into());
        replace_file(&path.join(NODE_DIR).join("identity.toml"), identity.to_string().as_bytes())
    })
    .await?;
    disk.update_label(label).await?;
    tracing::info!("{disk} was moved here from another host, and is now disk {number}");
    Ok(())
}

#[test]
fn new_host_takes_only_the_names_of_the_nodes_that_it_replaces() {
    let renamed = [NodeInfo { name: "a-disk12".to_owned(), address: "x:7022".to_owned(), ..NodeInfo::default() }];
    assert_eq!(["b", "a", "x"].map(|name| node_prefix(name, &renamed, true)), ["b-disk", "a-2-disk", "a-disk"]);
    assert_eq!(node_prefix("x", &renamed, false), "x-disk");
}
