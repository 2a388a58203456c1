//! The use of the stored bytes in the output of `cairn status`.

use cairn_proto::wire::SpaceAccounts;
use serde::{Serialize, Serializer};

use crate::output::size;

/// The field `space` of `cairn status --json`: the name and the bytes of each account.
#[derive(Debug)]
pub(crate) struct SpaceLine(pub(crate) [(&'static str, u64); 5]);

impl From<SpaceAccounts> for SpaceLine {
    fn from(space: SpaceAccounts) -> Self {
        Self([
            ("files", space.files_bytes),
            ("history", space.history_bytes),
            ("snapshots", space.snapshots_bytes),
            ("uploads", space.uploads_bytes),
            ("reclaimable", space.reclaimable_bytes),
        ])
    }
}

impl SpaceLine {
    fn used_bytes(&self) -> u64 {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn text(&self) -> String {
        let accounts = self.0.map(|(name, bytes)| format!("{name} {}", size(bytes)));
        format!("{} used: {}", size(self.used_bytes()), accounts.join(", "))
    }
}

impl Serialize for SpaceLine {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = [("used", self.used_bytes())].into_iter().chain(self.0);
        serializer.collect_map(fields.map(|(name, bytes)| (format!("{name}_bytes"), bytes)))
    }
}
