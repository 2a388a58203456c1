//! The holders of locks on a file, as `cairn stat` shows them.

use cairn_proto::wire;
use cairn_report::plural;
use serde::Serialize;

use crate::output::console;

/// The locks of one mount.
#[derive(Debug, Serialize)]
pub(super) struct LockStatus {
    host: String,
    session: u64,
    /// Whether any of the ranges is locked exclusively.
    exclusive: bool,
    ranges: u64,
}

impl From<wire::LockHolder> for LockStatus {
    fn from(holder: wire::LockHolder) -> Self {
        let (exclusive, ranges) = (holder.locks.iter().any(|lock| lock.exclusive), holder.locks.len() as u64);
        Self { host: holder.host, session: holder.session, exclusive, ranges }
    }
}

impl LockStatus {
    pub(super) fn line(&self) -> String {
        let (mode, ranges) = (if self.exclusive { "exclusive" } else { "shared" }, plural(self.ranges, "range"));
        format!("Locked   by {} (session {}): {mode}, {ranges}", console::name(&self.host), self.session)
    }
}
