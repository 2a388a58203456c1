use cairn_client::{Client, ClientError};
use cairn_proto::wire::GetStatusResponse;
use cairn_report::{ExitStatus, Failure, plural};
use clap::Args;
use serde::Serialize;

use super::planning::with_progress;
use super::selector::NodeSelector;
use crate::connection::QueryArguments;
use crate::output::console;

/// Arguments of `cairn node remove`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn node remove node-3\n  cairn node remove node-3 --yes")]
pub(crate) struct RemoveArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    /// Permanently remove the node; without this option only the impact is shown
    #[arg(long)]
    yes: bool,

    /// Discard the chunks of a dead node, even if that permanently loses files, including noncurrent versions and files
    /// missing from restored metadata. Refused if that could destroy locked data
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn node remove`.
#[derive(Debug, Serialize)]
struct RemovalReport {
    name: String,
    id: String,
    /// Number of chunks that the metadata places on the node.
    chunks: u64,
    /// Number of blobs that lose redundancy.
    blobs: u64,
    /// Number of blobs that become permanently unreadable, including those of noncurrent versions.
    lost_blobs: u64,
    /// True if the blobs of a large node were not counted because of the hindrance; omitted otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    uncounted: bool,
    /// Reason why the node cannot be removed, if any.
    hindrance: Option<String>,
    removed: bool,
    /// Warnings about data loss that the counts do not cover during a metadata recovery.
    warnings: Vec<String>,
}

impl RemoveArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let removal = self.query.cluster.with_client("node remove", async |client| self.remove(client).await).await?;
        for warning in removal.warnings.iter().filter(|_| !self.query.json) {
            console::message(format_args!("cairn: {}: {warning}", self.node.subject("remove")));
        }
        match removal.hindrance.clone() {
            Some(why) if !self.query.json => Err(ClientError::NodeRefused { why }.into()),
            hindrance => {
                self.query.print(&removal, || removal.text(self.force))?;
                Ok(if hindrance.is_some() { ExitStatus::NotReady } else { ExitStatus::Done })
            }
        }
    }

    async fn remove(&self, client: &Client) -> Result<RemovalReport, Failure> {
        let node = self.node.find(client).await?;
        let plan = with_progress(client, node.id, client.plan_removal(node.id)).await?;
        let is_accepted = self.force && plan.can_be_forced;
        let mut removal = RemovalReport {
            warnings: recovery_warnings(&client.status().await?, &node.name),
            name: node.name,
            id: node.id.to_string(),
            chunks: plan.chunks,
            blobs: plan.blobs,
            lost_blobs: plan.lost_blobs,
            uncounted: plan.uncounted,
            hindrance: Some(plan.hindrance).filter(|why| !why.is_empty() && !is_accepted),
            removed: false,
        };
        if self.yes && removal.hindrance.is_none() {
            with_progress(client, node.id, client.remove_node(node.id, self.force)).await?;
            removal.removed = true;
        }
        Ok(removal)
    }
}

/// Returns warnings about removing the node `name` while restored metadata is incomplete.
fn recovery_warnings(status: &GetStatusResponse, name: &str) -> Vec<String> {
    let is_unreviewed = status.unreviewed_nodes.iter().any(|node| node == name);
    let uncounted = (is_unreviewed || status.older_state.is_some()).then(|| {
        format!(
            "the metadata was restored, so the counts may be wrong: removal also discards newer files' chunks \
             on {name}, and files counted as lost may have moved to nodes that are not started yet"
        )
    });
    let last = (is_unreviewed && status.unreviewed_nodes.len() == 1).then(|| {
        format!("{name} is the last unreviewed node; its removal deletes the orphans that cairn orphans list shows")
    });
    uncounted.into_iter().chain(last).collect()
}

impl RemovalReport {
    fn text(&self, force: bool) -> String {
        let (name, chunks, blobs, lost) = (&self.name, self.chunks, self.blobs, self.lost_blobs);
        let cost = if chunks == 0 {
            String::new()
        } else {
            let (chunks, blobs) = (plural(chunks, "chunk"), plural(blobs, "blob"));
            format!(" with {chunks} (reduced redundancy: {blobs}, of which permanently lost: {lost})")
        };
        if self.removed {
            return format!("{name} was permanently removed{cost}");
        }
        let force = if force { " --force" } else { "" };
        format!(
            "{name} can be removed{cost}; nothing was changed; to remove it, run cairn node remove {name} \
         --yes{force}"
        )
    }
}
