//! `cairn scrub`: shows and starts the verification of stored chunks against their checksums.

use bytesize::ByteSize;
use cairn_client::Client;
use cairn_proto::ids::NodeId;
use cairn_proto::values;
use cairn_proto::wire::{self, GetScrubStatusResponse, NodeScrub, StartScrubsResponse};
use cairn_report::{ExitStatus, Failure, duration, id_text, sort_by_name};
use clap::{Args, Subcommand};
use comfy_table::Cell;
use serde::Serialize;

use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::output::{number, plain_table};

/// Arguments of `cairn scrub`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn scrub status\n  cairn scrub start")]
pub(crate) struct ScrubArguments {
    #[command(subcommand)]
    command: ScrubCommand,
}

#[derive(Debug, Subcommand)]
enum ScrubCommand {
    /// Show each node's scrub progress and the damage found
    #[command(after_help = "Example:\n  cairn scrub status --json")]
    Status(QueryArguments),
    /// Start a scrub of all stored chunks now
    Start(StartArguments),
}

impl ScrubArguments {
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            ScrubCommand::Status(query) => query.invocation("scrub status", Client::scrub_status, ScrubStatus::text),
            ScrubCommand::Start(start) => Invocation::new("scrub start", start.run()),
        }
    }
}

/// JSON output of `cairn scrub status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ScrubStatus {
    nodes: Vec<ScrubLine>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ScrubLine {
    name: String,
    id: String,
    /// Scrub state: `ordered` (manual pass), `scheduled` (periodic pass), `waiting` (between passes), or `unknown` (the
    /// node has not reported yet).
    state: &'static str,
    #[serde(flatten)]
    scrub: wire::ScrubStatus,
}

impl From<GetScrubStatusResponse> for ScrubStatus {
    fn from(response: GetScrubStatusResponse) -> Self {
        Self { nodes: sort_by_name(response.nodes.into_iter().map(ScrubLine::from), |node| &node.name) }
    }
}

impl From<NodeScrub> for ScrubLine {
    fn from(node: NodeScrub) -> Self {
        let state = match &node.status {
            None => "unknown",
            Some(status) if status.ordered => "ordered",
            Some(status) if status.running => "scheduled",
            Some(_) => "waiting",
        };
        Self {
            name: node.name,
            id: id_text(NodeId::from_wire(&node.node)),
            state,
            scrub: node.status.unwrap_or_default(),
        }
    }
}

impl ScrubStatus {
    fn text(&self) -> String {
        let titles =
            ["NODE", "PASS", "VERIFIED", "BYTES", "RATE", "LAST FULL PASS", "DAMAGED", "REPAIRED", "UNREPAIRED"];
        let mut rows = plain_table(&titles);
        for node in &self.nodes {
            let mut row = vec![Cell::new(&node.name), Cell::new(node.state), number(node.scrub.verified_chunks)];
            row.extend([number(ByteSize::b(node.scrub.verified_bytes)), number(node.rate())]);
            row.push(Cell::new(node.last_full_pass()));
            row.extend([node.scrub.found_chunks, node.scrub.repaired_chunks, node.scrub.unrepaired_chunks].map(number));
            rows.add_row(row);
        }
        let mut lines = vec![rows.to_string()];
        for node in &self.nodes {
            // Lost records also fail the pass, and their advice is more exact.
            let problem =
                [&node.scrub.damaged_records, &node.scrub.failure].into_iter().find(|problem| !problem.is_empty());
            lines.extend(problem.map(|problem| format!("{}: {problem}", node.name)));
        }
        lines.join("\n")
    }
}

impl ScrubLine {
    fn rate(&self) -> String {
        match self.scrub.rate_bytes_per_s {
            0 => "-".to_owned(),
            rate => format!("{}/s", ByteSize::b(rate)),
        }
    }

    fn last_full_pass(&self) -> String {
        let ago = |seconds| format!("{} ago", duration(seconds));
        self.scrub.since_full_pass_s.map_or_else(|| "none yet".to_owned(), ago)
    }
}

/// Arguments of `cairn scrub start`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn scrub start\n  \
    cairn scrub start node-1 node-2 --rate 50MiB")]
pub(crate) struct StartArguments {
    /// Names or ids of the nodes to scrub [default: all running nodes]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,

    /// Maximum bytes per second that each node reads [default: only the node's `background_bandwidth`]
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth)]
    rate: Option<ByteSize>,

    #[command(flatten)]
    query: QueryArguments,
}

impl StartArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let (nodes, rate) = (self.nodes, self.rate.map_or(0, |rate| rate.as_u64()));
        let start = async |client: &Client| client.start_scrubs(nodes.clone(), rate).await;
        let started = self.query.cluster.with_client("scrub start", start).await?;
        self.query.print(&started, || start_text(&started))?;
        Ok(if started.failed.is_empty() { ExitStatus::Done } else { ExitStatus::Failed })
    }
}

fn start_text(response: &StartScrubsResponse) -> String {
    let begun = if response.started.is_empty() { "none".to_owned() } else { response.started.join(", ") };
    let mut lines = vec![format!("Verifying   {begun}")];
    lines.extend(response.failed.iter().map(|failed| format!("Failed      {failed}")));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::NodeId;
    use cairn_proto::wire::{self, GetScrubStatusResponse, NodeScrub};

    use super::{ScrubStatus, start_text};

    fn status() -> ScrubStatus {
        let node = |number: u8, status| NodeScrub {
            node: NodeId::from_bytes([number; 16]).to_wire(),
            name: format!("node-{number}"),
            status,
            ..NodeScrub::default()
        };
        let found = wire::ScrubStatus {
            running: true,
            verified_chunks: 7,
            verified_bytes: 70 << 20,
            rate_bytes_per_s: 10 << 20,
            full_passes: 2,
            since_full_pass_s: Some(120),
            found_chunks: 3,
            repaired_chunks: 2,
            unrepaired_chunks: 1,
            damaged_records: "its records are damaged".to_owned(),
            ..wire::ScrubStatus::default()
        };
        ScrubStatus::from(GetScrubStatusResponse { nodes: vec![node(1, Some(found)), node(2, None)] })
    }

    #[test]
    fn json_fields_are_stable() {
        let text = serde_json::to_string(&status()).unwrap();
        let first = concat!(
            r#"{"nodes":[{"name":"node-1","id":"01010101-0101-0101-0101-010101010101","state":"scheduled","#,
            r#""verified_chunks":7,"verified_bytes":73400320,"rate_bytes_per_s":10485760,"full_passes":2,"#,
            r#""since_full_pass_s":120,"found_chunks":3,"repaired_chunks":2,"unrepaired_chunks":1,"#,
            r#""damaged_records":"its records are damaged","failure":""}"#
        );
        assert!(text.starts_with(first), "{text}");
        assert!(text.contains(r#""state":"unknown""#) && text.contains(r#""since_full_pass_s":null"#), "{text}");
    }

    #[test]
    fn text_shows_findings_of_each_node() {
        let shown = status().text();
        for part in ["node-1", "scheduled", "70.0 MiB", "10.0 MiB/s", "2m ago", "none yet", "node-1: its records"] {
            assert!(shown.contains(part), "{part} is not in {shown}");
        }
    }

    #[test]
    fn failed_scrubs_are_listed() {
        let started = wire::StartScrubsResponse {
            started: vec!["node-1".to_owned(), "node-2".to_owned()],
            failed: vec!["x: why".to_owned()],
        };
        assert_eq!(start_text(&started), "Verifying   node-1, node-2\nFailed      x: why");
        assert_eq!(serde_json::to_string(&started).unwrap(), r#"{"started":["node-1","node-2"],"failed":["x: why"]}"#);
    }
}
