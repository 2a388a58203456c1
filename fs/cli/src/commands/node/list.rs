use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use cairn_health::{DiskLine, NodeSummary};
use cairn_proto::wire::{Device, NodeState, NodeStatus};
use cairn_report::{ExitStatus, Failure, locality, size, sort_by_name};
use comfy_table::Cell;
use serde::Serialize;

use super::planning::{describe, time_left};
use crate::connection::QueryArguments;
use crate::output::{number, plain_table};

/// Minimum length of an abbreviated node id in the text output.
const SHORT_ID_LENGTH: usize = 8;

/// A node in the output of `cairn node list --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct NodeLine {
    #[serde(flatten)]
    summary: NodeSummary,
    reserved_bytes: u64,
    /// Per-device breakdown of `used_bytes`, `limit_bytes` and `reserved_bytes`.
    devices: Vec<Device>,
    /// Number of chunks that the metadata places on the node.
    chunks: u64,
    chunk_bytes: u64,
    /// True while `chunks` and `chunk_bytes` are unknown; omitted otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    counting: bool,
    /// The progress of a plan for the node's drain or removal; omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<String>,
    /// Number of chunks that the node reports storing.
    stored_chunks: u64,
    open_writes: u64,
    locality: String,
    /// Drain progress; null unless the node is draining.
    drained_percent: Option<u64>,
    eta_s: Option<u64>,
    /// End of the maintenance window, in milliseconds since the Unix epoch; null unless the node is in maintenance.
    maintenance_until_ms: Option<u64>,
    /// Software version; empty until the node has responded.
    version: String,
    /// Reason why no new chunks are placed on the node; null if the node is writable.
    unwritable: Option<String>,
    /// The cause of each offline device's failure, by device name; omitted if there is none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    offline_devices: BTreeMap<String, String>,
}

pub(super) async fn run(query: QueryArguments) -> Result<ExitStatus, Failure> {
    let nodes = query.cluster.with_client("node list", async |client| client.nodes().await).await?;
    let mut infos = nodes.iter().filter_map(|status| status.node.as_ref());
    let has_pools = infos.any(|node| !node.pool.is_empty() || node.next_pool.is_some());
    let lines = nodes.into_iter().filter_map(|status| NodeLine::of(status, has_pools));
    let lines = sort_by_name(lines, |line| &line.summary.name);
    query.print(&lines, || text(&lines))
}

impl NodeLine {
    fn of(status: NodeStatus, has_pools: bool) -> Option<Self> {
        let node = status.node?;
        let is_draining = node.intended_state() == NodeState::Draining;
        let mut summary = NodeSummary::new(&node, has_pools);
        if status.drained {
            summary.state = "drained";
        }
        Some(Self {
            summary,
            reserved_bytes: node.devices.iter().map(|device| device.reserved_bytes).sum(),
            devices: node.devices,
            chunks: status.chunks,
            chunk_bytes: status.chunk_bytes,
            counting: status.counting,
            plan: status.plan.as_ref().map(describe),
            stored_chunks: status.stored_chunks,
            open_writes: status.open_writes,
            locality: locality(&node.locality),
            drained_percent: (is_draining && !status.counting)
                .then(|| if status.drained { 100 } else { percent(status.chunk_bytes, node.drained_from_bytes) }),
            eta_s: status.eta_s,
            maintenance_until_ms: node.maintenance.map(|maintenance| maintenance.until_ms),
            version: node.program,
            offline_devices: node.offline_devices.into_iter().map(|device| (device.name, device.cause)).collect(),
            unwritable: (!status.unwritable.is_empty()).then_some(status.unwritable),
        })
    }

    /// Returns the text of the PROGRESS column: the drain progress or the end of maintenance.
    fn progress_text(&self) -> String {
        if let Some(percent) = self.drained_percent {
            if self.summary.state == "drained" && self.summary.next_pool.is_none() {
                return "ready to be removed".to_owned();
            }
            let left = time_left(self.eta_s);
            let writes = if self.chunks == 0 { ", waiting for open writes" } else { "" };
            return format!("{percent} % drained{left}{writes}");
        }
        self.maintenance_until_ms.map_or_else(String::new, |until_ms| {
            let until = UNIX_EPOCH + Duration::from_millis(until_ms);
            format!("maintenance until {}", humantime::format_rfc3339_seconds(until))
        })
    }
}

/// Returns the drain progress in percent, capped at 99 until the masters confirm completion.
fn percent(left_bytes: u64, from_bytes: u64) -> u64 {
    let moved = u128::from(from_bytes.saturating_sub(left_bytes));
    u64::try_from((100 * moved).checked_div(u128::from(from_bytes)).unwrap_or(0)).unwrap_or(0).min(99)
}

fn text(lines: &[NodeLine]) -> String {
    let titles = ["NAME", "ID", "STATE", "ADDRESS", "USED", "LIMIT", "CHUNKS", "LOCALITY", "PROGRESS"];
    let length = short_id_length(lines);
    let disk = lines.iter().any(|line| line.summary.disk.is_some()).then_some("DISK");
    let pool = lines.iter().any(|line| line.summary.pool.is_some()).then_some("POOL");
    let mut table = plain_table(&[&titles[..], pool.as_slice(), disk.as_slice()].concat());
    for line in lines {
        let cells: [Cell; 9] = [
            line.summary.name.as_str().into(),
            line.summary.id.get(..length).unwrap_or(&line.summary.id).into(),
            line.summary.state_text().into(),
            line.summary.address.as_str().into(),
            number(size(line.summary.used_bytes)),
            number(size(line.summary.limit_bytes)),
            if line.counting { number("counting") } else { number(line.chunks) },
            line.locality.as_str().into(),
            line.plan.clone().unwrap_or_else(|| line.progress_text()).into(),
        ];
        let cells = cells.into_iter().chain(line.summary.pool_text().map(Cell::new));
        table.add_row(cells.chain(line.summary.disk.as_ref().map(DiskLine::text).map(Cell::new)));
        // List devices only if there are several; the node's row already describes a single device.
        for device in line.devices.iter().filter(|_| line.devices.len() + line.offline_devices.len() > 1) {
            let mut row = vec![Cell::new(format!("  {}", device.name)), Cell::new(""), Cell::new(""), Cell::new("")];
            row.extend([number(size(device.used_bytes)), number(size(device.limit_bytes))]);
            table.add_row(row);
        }
        for name in line.offline_devices.keys() {
            table.add_row([format!("  {name}").as_str(), "", "offline"]);
        }
    }
    // Explain only active nodes: for the others, the STATE column gives the reason.
    let refuses = |line: &&NodeLine| line.summary.state == "active";
    let refusals =
        lines.iter().filter(refuses).filter_map(|line| Some((&line.summary.name, line.unwritable.as_ref()?)));
    refusals.fold(table.trim_fmt(), |text, (name, why)| format!("{text}\n{name} is not writable: {why}"))
}

/// Returns the shortest prefix length, at least `SHORT_ID_LENGTH`, that keeps all node ids distinct.
fn short_id_length(lines: &[NodeLine]) -> usize {
    let longest = lines.iter().map(|line| line.summary.id.len()).max().unwrap_or(0);
    let are_distinct = |length: &usize| {
        let short: std::collections::HashSet<_> = lines.iter().map(|line| line.summary.id.get(..*length)).collect();
        short.len() == lines.len()
    };
    (SHORT_ID_LENGTH..longest).find(are_distinct).unwrap_or(longest)
}

#[cfg(test)]
mod tests {
    use super::{NodeLine, percent, text};
    use cairn_proto::ids::NodeId;
    use cairn_proto::wire::{Device, Maintenance, NodeInfo, NodeState, NodeStatus};

    fn status(name: &str, state: NodeState) -> NodeStatus {
        let device =
            Device { name: "data".to_owned(), limit_bytes: 100, used_bytes: 7, reserved_bytes: 1, ..Device::default() };
        let node = NodeInfo {
            id: NodeId::from_bytes([2; 16]).to_wire(),
            name: name.to_owned(),
            address: "a:1".to_owned(),
            devices: vec![device],
            state: state.into(),
            intended_state: state.into(),
            drained_from_bytes: 80,
            ..NodeInfo::default()
        };
        let (chunks, chunk_bytes) = (3, 20);
        NodeStatus { node: Some(node), chunks, chunk_bytes, stored_chunks: 4, open_writes: 5, ..NodeStatus::default() }
    }

    #[test]
    fn json_fields_are_stable() {
        let line = NodeLine::of(status("node-1", NodeState::Draining), false).unwrap();
        assert_eq!(
            serde_json::to_string(&line).unwrap(),
            concat!(
                r#"{"name":"node-1","id":"02020202-0202-0202-0202-020202020202","address":"a:1","state":"draining","#,
                r#""intended":"draining","used_bytes":7,"limit_bytes":100,"reserved_bytes":1,"#,
                r#""devices":[{"name":"data","limit_bytes":100,"used_bytes":7,"reserved_bytes":1}],"chunks":3,"chunk_bytes":20,"#,
                r#""stored_chunks":4,"open_writes":5,"locality":"","drained_percent":75,"eta_s":null,"#,
                r#""maintenance_until_ms":null,"version":"","unwritable":null}"#
            )
        );
    }

    #[test]
    fn text_shows_drain_and_maintenance_progress() {
        let mut draining = status("node-1", NodeState::Draining);
        draining.eta_s = Some(90);
        let mut away = status("node-2", NodeState::Maintenance);
        away.node.as_mut().unwrap().maintenance = Some(Maintenance { until_ms: 0, ..Maintenance::default() });
        let drained = NodeStatus { drained: true, ..status("node-3", NodeState::Draining) };
        let lines = [draining, away, drained].map(|status| NodeLine::of(status, false).unwrap());
        let shown = text(&lines);
        for part in ["75 % drained, 1m 30s left", "maintenance until 1970-01-01T00:00:00Z", "to be removed"] {
            assert!(shown.contains(part), "{part} is not in {shown}");
        }
        assert_eq!((lines[2].summary.state, lines[2].drained_percent), ("drained", Some(100)));
    }

    #[test]
    fn text_lists_devices_of_multi_device_nodes() {
        let one = status("node-1", NodeState::Active);
        let mut several = status("node-2", NodeState::Active);
        let devices = &mut several.node.as_mut().unwrap().devices;
        devices.push(Device { name: "more".to_owned(), limit_bytes: 50, used_bytes: 3, ..Device::default() });
        let shown = text(&[one, several].map(|status| NodeLine::of(status, false).unwrap()));
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines.len(), 5, "{shown}");
        assert!(lines[2].contains("node-2") && lines[2].contains("150 B"), "{shown}");
        assert!(lines[3].contains("  data") && lines[4].contains("  more") && lines[4].contains("50 B"), "{shown}");
    }

    #[test]
    fn drain_stays_below_100_percent_until_confirmed() {
        assert_eq!([percent(0, 50), percent(50, 50), percent(60, 50), percent(0, 0)], [99, 0, 0, 0]);
    }
}
