use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::records::{checked_layout, wire_layout};
use cairn_proto::{Refusal, wire};

use crate::state::overwrite::Overwrite;

/// The validated cluster settings, with every value present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The default layout of new blobs.
    pub layout: Layout,
    /// The policy for writing a file under an existing key.
    pub overwrite: Overwrite,
    /// Minimum time that a deleted blob is kept.
    pub collection_grace: Duration,
    /// Time to wait for a dead node before rebuilding its chunks. Segments without a spare chunk do not wait.
    pub repair_grace: Duration,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            layout: Layout::DEFAULT,
            overwrite: Overwrite::default(),
            collection_grace: Duration::from_secs(30),
            repair_grace: Duration::from_mins(10),
        }
    }
}

impl TryFrom<wire::ClusterSettings> for ClusterSettings {
    type Error = Refusal;

    fn try_from(settings: wire::ClusterSettings) -> Result<Self, Refusal> {
        let missing = || Refusal::invalid("a cluster setting is missing or has an unknown value");
        let layout = wire::Layout {
            data: settings.data.ok_or_else(missing)?,
            code: settings.code.ok_or_else(missing)?,
            cell_size_bytes: settings.cell_size_bytes.ok_or_else(missing)?,
            stripe_size_bytes: settings.stripe_size_bytes.ok_or_else(missing)?,
        };
        let overwrite = match settings.overwrite() {
            wire::OverwritePolicy::Replace => Overwrite::Replace,
            wire::OverwritePolicy::Worm => Overwrite::Worm,
            wire::OverwritePolicy::Unspecified => return Err(missing()),
        };
        Ok(Self {
            layout: checked_layout(&layout)?,
            overwrite,
            collection_grace: Duration::from_millis(settings.collection_grace_ms.ok_or_else(missing)?),
            repair_grace: Duration::from_millis(settings.repair_grace_ms.ok_or_else(missing)?),
        })
    }
}

impl From<ClusterSettings> for wire::ClusterSettings {
    fn from(settings: ClusterSettings) -> Self {
        let layout = wire_layout(&settings.layout);
        Self {
            data: Some(layout.data),
            code: Some(layout.code),
            cell_size_bytes: Some(layout.cell_size_bytes),
            stripe_size_bytes: Some(layout.stripe_size_bytes),
            overwrite: Some(wire::OverwritePolicy::from(settings.overwrite).into()),
            collection_grace_ms: Some(whole_ms(settings.collection_grace)),
            repair_grace_ms: Some(whole_ms(settings.repair_grace)),
            log_deletions: None,
            public_access: None,
            requires_encryption: None,
            automatic_layout: None,
            history_ms: None,
        }
    }
}

impl From<Overwrite> for wire::OverwritePolicy {
    fn from(overwrite: Overwrite) -> Self {
        match overwrite {
            Overwrite::Replace => Self::Replace,
            Overwrite::Worm => Self::Worm,
        }
    }
}

/// Converts a duration to whole milliseconds, saturating at `u64::MAX`.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
