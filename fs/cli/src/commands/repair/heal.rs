//! `cairn heal`: shows and starts the repair of missing chunks.

use bytesize::ByteSize;
use cairn_client::{Client, ClientError};
use cairn_health::{HealStatus, is_stalled, missing_nodes};
use cairn_proto::wire::{CollectionProgress, GetHealStatusResponse, StartHealingResponse, StatusScope};
use cairn_report::{duration, plural};
use clap::{Args, Subcommand};
use comfy_table::Cell;

use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::output::{number, plain_table};

/// Arguments of `cairn heal`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn heal status\n  cairn heal start")]
pub(crate) struct HealArguments {
    #[command(subcommand)]
    command: HealCommand,
}

#[derive(Debug, Subcommand)]
enum HealCommand {
    /// Show pending repairs, the repair rate and the estimated time remaining
    #[command(after_help = "Example:\n  cairn heal status --json")]
    Status(QueryArguments),
    /// Scan for missing chunks and repair them now, including postponed repairs
    #[command(after_help = "Example:\n  cairn heal start")]
    Start(QueryArguments),
}

impl HealArguments {
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            HealCommand::Status(query) => query.invocation("heal status", fetch_status, status_text),
            HealCommand::Start(query) => query.invocation("heal start", Client::start_healing, start_text),
        }
    }
}

/// Fetches the repair status and, if repairs are stalled for lack of nodes, a message that says so.
async fn fetch_status(client: &Client) -> Result<(GetHealStatusResponse, Option<String>), ClientError> {
    let heal = client.heal_status().await?;
    let blocked = if is_stalled(&heal) { missing_nodes(&client.status_for(StatusScope::Health).await?) } else { None };
    Ok((heal, blocked))
}

fn status_text(status: &HealStatus) -> String {
    let figures = &status.figures;
    let eta = figures.eta_s.map_or_else(|| "unknown".to_owned(), duration);
    let mut lines = vec![if figures.pending == 0 {
        if figures.counting { "No missing chunks found yet" } else { "No chunks are missing" }.to_owned()
    } else if figures.awaited == figures.pending {
        format!("Missing   {}   no repair is due yet", plural(figures.pending, "segment"))
    } else {
        let (missing, rate) = (ByteSize::b(figures.pending_bytes), ByteSize::b(figures.rate_bytes_per_s));
        let progress = match &status.blocked {
            Some(why) => format!("repair blocked: {why}"),
            None if figures.unreadable == figures.pending => "cannot be repaired".to_owned(),
            None if figures.rate_bytes_per_s == 0 && status.items.is_empty() => "no repair is running now".to_owned(),
            None if figures.rate_bytes_per_s == 0 => format!("repairing   time left {eta}"),
            None if figures.rate_chunks_per_s > 1 => {
                format!("repairing at {rate}/s, {} chunks/s   time left {eta}", figures.rate_chunks_per_s)
            }
            None => format!("repairing at {rate}/s   time left {eta}"),
        };
        format!("Missing   {}, {missing}   {progress}", plural(figures.pending, "segment"))
    }];
    if figures.counting {
        lines.push("Counting  the affected segments; the figures may still rise".to_owned());
    }
    if figures.awaited > 0 {
        let when = figures.awaited_s.map(|seconds| format!("in {}", duration(seconds)));
        let when = when.as_deref().unwrap_or("later");
        lines.push(format!(
            "Waiting   {} for a node that may return; repair starts {when}, or immediately with \
             cairn node drain NODE --yes",
            plural(figures.awaited, "segment")
        ));
    }
    if figures.poorly_spread > 0 {
        lines.push(format!(
            "Spread    {} with too many chunks in one failure domain; moving them needs writable nodes with free \
             space in the others",
            plural(figures.poorly_spread, "segment")
        ));
    }
    if figures.unreadable > 0 {
        lines.push(format!(
            "Lost      {} with too few chunks left; cairn fsck lists the affected files and nodes",
            plural(figures.unreadable, "segment")
        ));
    }
    let (bytes, read) = (ByteSize::b(figures.rebuilt_bytes), ByteSize::b(figures.read_bytes));
    lines.push(format!("Rebuilt   {}, {bytes} written, {read} read", plural(figures.rebuilt_chunks, "chunk")));
    if figures.moving > 0 || figures.moved_chunks > 0 {
        let left = ByteSize::b(figures.moving_bytes);
        let (segments, chunks) = (plural(figures.moving, "segment"), plural(figures.moved_chunks, "chunk"));
        let time = if figures.moving > 0 { format!("   time left {eta}") } else { String::new() };
        lines.push(format!("Moving    {segments}, {left}   moved {chunks}{time}"));
    }
    if let Some(CollectionProgress { deletions, segments, eta_s }) = figures.collection {
        let (deletions, segments) = (plural(deletions, "deletion"), plural(segments, "segment"));
        let eta = eta_s.map_or_else(|| "unknown".to_owned(), duration);
        lines.push(format!("Garbage   {deletions} to process, {segments} to delete on nodes   time left {eta}"));
    }
    if !status.items.is_empty() {
        lines.push(String::new());
        lines.push(rebuild_table(status));
    }
    lines.join("\n")
}

fn rebuild_table(status: &HealStatus) -> String {
    let mut rows = plain_table(&["SEGMENT", "CHUNK", "NODE", "CELLS", "TOTAL", "SPARE", "REASON"]);
    for item in &status.items {
        let mut row = vec![Cell::new(&item.segment), number(item.chunk), Cell::new(&item.node)];
        row.extend([number(item.cells), number(item.total_cells), number(item.spare_chunks)]);
        row.push(Cell::new(item.reason));
        rows.add_row(row);
    }
    rows.to_string()
}

fn start_text(figures: &StartHealingResponse) -> String {
    let found = if figures.pending == 0 {
        "The metadata shows no missing chunks".to_owned()
    } else {
        format!("Missing   {}, {}", plural(figures.pending, "segment"), ByteSize::b(figures.pending_bytes))
    };
    format!("{found}; now comparing the nodes' chunks with the metadata\nFollow the progress with cairn heal status")
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::{GetHealStatusResponse, GetStatusResponse, HealItem, Layout, NodeInfo, NodeState};

    use super::{HealStatus, StartHealingResponse, missing_nodes, start_text, status_text};

    fn status() -> HealStatus {
        let response = GetHealStatusResponse {
            pending: 3,
            pending_bytes: 300 << 20,
            rate_bytes_per_s: 100 << 20,
            rebuilt_chunks: 7,
            rebuilt_bytes: 70,
            read_bytes: 280,
            collection: None,
            moving: 2,
            moving_bytes: 0,
            moved_chunks: 4,
            awaited: 1,
            awaited_s: Some(90),
            unreadable: 1,
            poorly_spread: 5,
            unmovable: 0,
            eta_s: Some(3),
            counting: false,
            rate_chunks_per_s: 9,
            items: vec![HealItem {
                segment: SegmentId::from_bytes([1; 16]).to_wire(),
                chunk_index: 2,
                node: "node-7".to_owned(),
                cells: 10,
                total_cells: 40,
                spare_chunks: 1,
                moved: false,
                corrupt: true,
            }],
        };
        HealStatus::from((response, None))
    }

    #[test]
    fn json_fields_are_stable() {
        let expected = concat!(
            r#"{"pending":3,"pending_bytes":314572800,"rate_bytes_per_s":104857600,"eta_s":3,"#,
            r#""rebuilt_chunks":7,"rebuilt_bytes":70,"read_bytes":280,"moving":2,"moving_bytes":0,"moved_chunks":4,"awaited":1,"awaited_s":90,"unreadable":1,"poorly_spread":5,"#,
            r#""counting":false,"rate_chunks_per_s":9,"items":["#,
            r#"{"segment":"01010101-0101-0101-0101-010101010101","chunk":2,"node":"node-7","cells":10,"total_cells":40,"#,
            r#""spare_chunks":1,"reason":"corrupt"}]}"#
        );
        assert_eq!(serde_json::to_string(&status()).unwrap(), expected);
    }

    #[test]
    fn text_shows_progress_and_time_left() {
        let shown = status_text(&status());
        for part in [
            "3 segments",
            "Spread    5 segments",
            "300.0 MiB",
            "100.0 MiB/s, 9 chunks/s",
            "time left 3s",
            "node-7",
            "moved 4 chunks",
            "repair starts in 1m 30s",
            "corrupt",
            "1 segment with too few chunks left",
        ] {
            assert!(shown.contains(part), "{part} is not in {shown}");
        }
        let waiting = GetHealStatusResponse {
            pending: 7,
            pending_bytes: 1 << 30,
            rate_bytes_per_s: 1,
            ..GetHealStatusResponse::default()
        };
        assert!(status_text(&HealStatus::from((waiting, None))).contains("time left unknown"));
        let mut starting = status();
        starting.figures.rate_bytes_per_s = 0;
        assert!(status_text(&starting).contains("repairing   time left"), "{}", status_text(&starting));
        let lost = GetHealStatusResponse { pending: 2, unreadable: 2, ..GetHealStatusResponse::default() };
        let lost = status_text(&HealStatus::from((lost, None)));
        assert!(lost.contains("cannot be repaired\nLost      2 segments"), "{lost}");
        let idle = status_text(&HealStatus::from((GetHealStatusResponse::default(), None)));
        assert!(idle.starts_with("No chunks are missing"), "{idle}");
    }

    #[test]
    fn text_reports_repair_blocked_by_too_few_nodes() {
        let node = |state: NodeState| NodeInfo { state: state.into(), ..NodeInfo::default() };
        let status = GetStatusResponse {
            default_layout: Some(Layout { data: 4, code: 2, cell_size_bytes: 65_536, stripe_size_bytes: 1 << 26 }),
            nodes: [&[NodeState::Active; 5][..], &[NodeState::Dead]].concat().into_iter().map(node).collect(),
            ..GetStatusResponse::default()
        };
        let blocked = missing_nodes(&status);
        let waiting = GetHealStatusResponse { pending: 7, ..GetHealStatusResponse::default() };
        let shown = status_text(&HealStatus::from((waiting, blocked)));
        let why = "repair blocked: the layout needs 6 active nodes but the cluster has 5; start or add 1";
        assert!(shown.contains(why) && !shown.contains("time left"), "{shown}");
        let whole = GetStatusResponse { nodes: vec![node(NodeState::Active); 6], ..status };
        assert_eq!(missing_nodes(&whole), None);
    }

    #[test]
    fn start_reports_pending_segments() {
        let started = StartHealingResponse { pending: 3, pending_bytes: 300 << 20 };
        assert!(start_text(&started).starts_with("Missing   3 segments, 300.0 MiB; "), "{}", start_text(&started));
        assert_eq!(serde_json::to_string(&started).unwrap(), r#"{"pending":3,"pending_bytes":314572800}"#);
        assert!(start_text(&StartHealingResponse::default()).starts_with("The metadata shows no missing chunks"));
    }
}
