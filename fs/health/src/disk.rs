//! The disk of a node, as an operator finds it.

use cairn_proto::wire::NodeInfo;
use cairn_report::escape;
use serde::Serialize;

/// The field `disk` of a node in JSON output. Each value is null if it is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DiskLine {
    path: Option<String>,
    device: Option<String>,
    serial: Option<String>,
}

impl DiskLine {
    /// Returns `None` unless a server has reported the node's disk.
    pub(crate) fn of(node: &NodeInfo) -> Option<Self> {
        let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let disk = node.disk.as_ref()?;
        Some(Self { path: known(&disk.path), device: known(&disk.device), serial: known(&disk.serial) })
    }

    /// Returns a text such as `/mnt/disk2 on /dev/sdb, serial ZA1234`.
    pub fn text(&self) -> String {
        let path = self.path.as_deref().unwrap_or("no longer listed");
        let device = self.device.as_ref().map_or_default(|device| format!(" on {device}"));
        let serial = self.serial.as_ref().map_or_default(|serial| format!(", serial {serial}"));
        escape(&format!("{path}{device}{serial}"), &[]).into_owned()
    }
}

/// Appends the disk of `node` to its `name`. A node's name keeps its number when its disk is mounted elsewhere.
pub(crate) fn with_disk(name: &str, node: &NodeInfo) -> String {
    DiskLine::of(node).map_or_else(|| name.to_owned(), |disk| format!("{name} ({})", disk.text()))
}
