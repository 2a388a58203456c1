//! The lost writes in the output of `cairn status`.

use cairn_proto::wire::MountLosses;
use serde::Serialize;

use crate::output::{escape, plural, precise_time};

/// A mount that has lost a write within the last day. All texts but the time are empty for a non-administrator.
#[derive(Debug, Default, Serialize)]
pub(super) struct LostWritesLine {
    host: String,
    mount: String,
    /// The number of losses since the mount started.
    count: u64,
    last_at: String,
    last_key: String,
    last_cause: String,
}

impl From<MountLosses> for LostWritesLine {
    fn from(losses: MountLosses) -> Self {
        let MountLosses { host, purpose, count, key, cause, at_ms } = losses;
        let mount = purpose.strip_prefix("mount ").unwrap_or(&purpose).to_owned();
        Self { host, mount, count, last_at: precise_time(at_ms), last_key: key, last_cause: cause }
    }
}

impl LostWritesLine {
    pub(super) fn hide_names(&mut self) {
        *self = Self { count: self.count, last_at: std::mem::take(&mut self.last_at), ..Self::default() };
    }

    pub(super) fn text(&self) -> String {
        let Self { host, mount, count, last_at, last_key, last_cause } = self;
        let lost = format!("has lost {}, the last at {last_at}", plural(*count, "write"));
        if last_key.is_empty() {
            return format!("Attention: a mount {lost}");
        }
        escape(&format!("Attention: the mount {host}:{mount} {lost} to {last_key:?}: {last_cause}"), &[]).into_owned()
    }
}
