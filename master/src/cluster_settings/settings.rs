use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::records::{checked_layout, wire_layout};
use cairn_proto::{Refusal, wire};

use crate::blobs::Overwrite;

/// The settings of a cluster, all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Of blobs that name no layout.
    pub layout: Layout,
    /// What becomes of a key that exists when a file is written under it.
    pub overwrite: Overwrite,
    /// How long a deleted blob stays, at least.
    pub collection_grace: Duration,
    /// How long a dead node may be away before its chunks are rebuilt, while any is to spare.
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
        let missing = || Refusal::InvalidRequest { why: "a setting of the cluster is missing".to_owned() };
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

/// A time as the settings have it.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
