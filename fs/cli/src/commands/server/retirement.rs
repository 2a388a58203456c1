//! `cairn server retire`: drains disks, waits until the servers have moved their masters, and removes their nodes. The
//! drains recode what does not fit the remaining disks.
//!
//! The elected master plans the whole change, and starts it in one command. A repeated command resumes.

use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_master::DRAIN_RECODING_JOB;
use cairn_master::plan::{ChunkCounts, ServerDisk};
use cairn_proto::wire::{GetStatusResponse, MasterStatus, NodeInfo, NodeState, RetireRequest};
use cairn_report::{ExitStatus, Failure, plural, size};
use clap::Args;
use serde::Serialize;
use tokio::time::sleep;

use crate::commands::node::selector::{id_of, select_hosts_or_nodes};
use crate::connection::QueryArguments;
use crate::output::{Progress, console};

/// Interval between checks of the progress.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `cairn server retire`.
#[derive(Debug, Args)]
pub(super) struct RetireArguments {
    /// A host's name or address in the cluster, or the name or id of a disk's node as shown by `cairn node list`
    #[arg(value_name = "HOST_OR_NODE", required = true)]
    names: Vec<String>,

    /// Move the data and permanently remove the disks; without this option they are only listed
    #[arg(long)]
    yes: bool,

    /// Proceed although files then have fewer code chunks, or no longer survive the loss of a host. Locked versions and
    /// locked snapshots still prevent that
    #[arg(long)]
    accept_lower_tolerance: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn server retire`.
#[derive(Debug, Serialize)]
struct RetirementReport {
    nodes: Vec<String>,
    masters: Vec<String>,
    /// Total size of the chunks on the nodes when the command started.
    bytes: u64,
    /// The new default layout, if the remaining disks need a narrower one.
    layout: Option<ChunkCounts>,
    /// Number of chunks whose data is recoded instead of moved.
    recoded_chunks: u64,
    /// The tolerance that the cluster gives up, if any.
    lower_tolerance: Option<String>,
    retired: bool,
}

impl RetireArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let retire = async |client: &Client| Box::pin(self.retire(client)).await;
        let report = self.query.cluster.with_client("server retire", retire).await?;
        self.query.print(&report, || report.text())
    }

    async fn retire(&self, client: &Client) -> Result<RetirementReport, Failure> {
        let status = client.status().await?;
        let nodes = select_hosts_or_nodes(&self.names, &status)?;
        check_no_loss(&status)?;
        let request = RetireRequest {
            nodes: nodes.iter().map(|node| node.id.clone()).collect(),
            start: self.yes,
            accept_lower_tolerance: self.accept_lower_tolerance,
        };
        let plan = client.retire(request).await?;
        if self.yes {
            finish(client, &nodes).await?;
        }
        let masters = nodes.iter().filter_map(|node| master_on(node, &status)).map(|master| master.name.clone());
        Ok(RetirementReport {
            nodes: nodes.iter().map(|node| node.name.clone()).collect(),
            masters: masters.collect(),
            bytes: plan.bytes,
            layout: plan.layout.map(ChunkCounts::from),
            recoded_chunks: plan.recoded_chunks,
            lower_tolerance: Some(plan.lower_tolerance).filter(|loss| !loss.is_empty()),
            retired: self.yes,
        })
    }
}

impl RetirementReport {
    fn text(&self) -> String {
        let (nodes, bytes) = (self.nodes.join(", "), size(self.bytes));
        if self.retired {
            return format!("retired {nodes}; now drop the disks from their servers' lists, and stop retired hosts");
        }
        let masters = plural(self.masters.len() as u64, "master");
        let layout = self.layout.map_or_default(|layout| format!(", and give new files the layout {layout}"));
        let recoded = (self.recoded_chunks > 0).then(|| {
            format!(
                "the files of {} do not fit the remaining disks, and are recoded",
                plural(self.recoded_chunks, "chunk")
            )
        });
        let summary = format!(
            "retiring {nodes} would move {bytes} and {masters}{layout}; nothing was changed; to start, add --yes"
        );
        [Some(summary), recoded, self.lower_tolerance.clone()].into_iter().flatten().collect::<Vec<_>>().join("\n")
    }
}

fn is_among(node: &NodeInfo, nodes: &[&NodeInfo]) -> bool {
    nodes.iter().any(|other| other.id == node.id)
}

fn check_no_loss(status: &GetStatusResponse) -> Result<(), Failure> {
    let lost_versions = status.history.map_or(0, |history| history.lost_versions);
    let (lost, remedy) = match (status.lost_blobs, lost_versions) {
        (0, 0) => return Ok(()),
        (0, versions) => (plural(versions, "former version"), "remove lost ones with cairn node remove --force"),
        (files, _) => (plural(files, "file"), "delete the files that cairn fsck lists"),
    };
    Err(refused(format!(
        "{lost} cannot be read, and may need these disks; start the missing nodes, or {remedy}, and run this command \
         again"
    )))
}

/// Fails if the masters' recoding has failed again since `known_failures` was set. An earlier failure may have been
/// resolved, because the masters report it until a whole round succeeds.
fn check_recoding(status: &GetStatusResponse, known_failures: &mut Option<u32>) -> Result<(), Failure> {
    let failing = status.failing_jobs.iter().find(|failing| failing.job == DRAIN_RECODING_JOB);
    match (failing, std::mem::replace(known_failures, failing.map(|failing| failing.failures))) {
        (Some(failing), Some(known)) if failing.failures > known => Err(refused(format!(
            "the drains cannot recode some data: {}; they keep trying, so run this command again once that is \
             resolved, or cancel them with cairn node undrain",
            failing.cause
        ))),
        _ => Ok(()),
    }
}

/// Removes each node once it has neither chunks nor a master, and returns when all are gone.
async fn finish(client: &Client, nodes: &[&NodeInfo]) -> Result<(), Failure> {
    let (mut progress, mut reported, mut known_failures) = (Progress::text(), String::new(), None);
    loop {
        let (status, mut waits, mut bytes) = (client.status().await?, Vec::new(), 0);
        for listed in client.nodes().await? {
            let Some(node) = listed.node.filter(|node| is_among(node, nodes)) else { continue };
            if node.intended_state() != NodeState::Draining {
                return Err(refused(format!("the drain of {} was cancelled; to resume, run this again", node.name)));
            }
            bytes += listed.chunk_bytes;
            if listed.chunks > 0 || listed.counting {
                if node.state() == NodeState::Dead {
                    check_no_loss(&status)?;
                }
                check_recoding(&status, &mut known_failures)?;
                let is_awaited = |other: &NodeInfo| other.state() == NodeState::Dead && !is_among(other, nodes);
                waits.push(if status.nodes.iter().any(is_awaited) {
                    "the chunks to move, which may need the dead nodes; start or retire those too"
                } else {
                    "the chunks to move or be recoded; see cairn heal status"
                });
            } else {
                waits.extend(remove_empty(client, &node, &status).await?);
            }
        }
        let Some(wait) = waits.into_iter().min() else {
            // The repair of a dead host's chunks can crowd them before they are recoded.
            if status.tolerance.is_some_and(|found| found.exposed_files + found.exposed_versions > 0) {
                console::warning("some data does not fit the remaining hosts; run cairn recode --exposed");
            }
            return Ok(());
        };
        progress.set_subject(format!("{} left; waiting for {wait}", size(bytes)));
        if wait != reported && !console::can_draw_progress() {
            console::message(format_args!("waiting for {wait}"));
            wait.clone_into(&mut reported);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Removes a node without chunks, or returns what its removal waits for.
async fn remove_empty(
    client: &Client,
    node: &NodeInfo,
    status: &GetStatusResponse,
) -> Result<Option<&'static str>, Failure> {
    if master_on(node, status).is_some() {
        let is_planned = status.plan.as_ref().is_some_and(|plan| plan.step.is_some());
        return Ok(Some(if is_planned || status.masters.iter().any(|master| !master.voter) {
            "the masters to move; see cairn master list"
        } else {
            "the other masters and disks, which must be running; see cairn status"
        }));
    }
    match client.remove_node(id_of(node)?, false).await {
        Ok(_) => Ok(None),
        // Only the operator can resolve the refusal for a dead node.
        Err(ClientError::NodeRefused { .. }) if node.state() != NodeState::Dead => {
            Ok(Some("the writers of open files; see cairn node list"))
        }
        Err(error) => Err(error.into()),
    }
}

fn master_on<'a>(node: &NodeInfo, status: &'a GetStatusResponse) -> Option<&'a MasterStatus> {
    // The master on a replaced disk belongs to the new node.
    let disk = ServerDisk::all(status).into_iter().find(|disk| disk.node.id == node.id)?;
    status.masters.iter().find(|master| disk.holds(master))
}

fn refused(why: String) -> Failure {
    ClientError::NodeRefused { why }.into()
}

#[test]
fn retirement_stops_only_at_a_new_failure_of_the_recoding() {
    use cairn_proto::wire::FailingJob;
    let mut known = None;
    let mut check = |job: &str, failures| {
        let failing = FailingJob { job: job.to_owned(), cause: "\"key\"".to_owned(), failures, ..Default::default() };
        check_recoding(&GetStatusResponse { failing_jobs: vec![failing], ..Default::default() }, &mut known)
    };
    for (job, failures) in [("other", 3), ("other", 4), (DRAIN_RECODING_JOB, 9), (DRAIN_RECODING_JOB, 9)] {
        check(job, failures).unwrap();
    }
    assert!(check(DRAIN_RECODING_JOB, 10).unwrap_err().to_string().contains("\"key\""));
}

#[test]
fn unreadable_former_version_prevents_a_retirement() {
    let history = Some(cairn_proto::wire::HistoryStatus { lost_versions: 1, ..Default::default() });
    let refusal = check_no_loss(&GetStatusResponse { history, ..Default::default() }).unwrap_err();
    assert!(refusal.to_string().contains("1 former version cannot be read"), "{refusal}");
}

#[test]
fn replaced_disk_is_selected_only_by_its_id_and_has_no_master() {
    let node = |byte, state: NodeState| NodeInfo {
        id: cairn_proto::ids::NodeId::from_bytes([byte; 16]).to_wire(),
        name: "c-disk2".to_owned(),
        address: "c:7012".to_owned(),
        state: state.into(),
        disk: Some(cairn_proto::wire::DiskInfo { number: 2, drive: 2, ..Default::default() }),
        ..NodeInfo::default()
    };
    let status = GetStatusResponse {
        nodes: vec![node(0x11, NodeState::Active), node(0x22, NodeState::Dead)],
        masters: vec![MasterStatus { name: "c-disk2".to_owned(), ..MasterStatus::default() }],
        ..GetStatusResponse::default()
    };
    let selected = |name: &str| select_hosts_or_nodes(&[name.to_owned()], &status);
    assert!(selected("c-disk2").unwrap_err().to_string().contains("specify one by its id"));
    assert_eq!((selected("2222").unwrap(), selected("c").unwrap().len()), (vec![&status.nodes[1]], 2));
    assert!(master_on(&status.nodes[0], &status).is_some() && master_on(&status.nodes[1], &status).is_none());
}
