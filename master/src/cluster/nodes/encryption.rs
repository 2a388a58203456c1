//! Keeps data off unencrypted nodes while the setting `encryption` requires it.

use cairn_proto::Refusal;
use cairn_proto::wire::{Encryption, NodeInfo};
use tokio::sync::MutexGuard;

use super::health::Stats;
use super::manager::Nodes;
use crate::state::State;
use crate::state::failure::Failure;

impl Nodes {
    /// Delays joins until the guard is dropped.
    pub(crate) async fn pause_joins(&self) -> MutexGuard<'_, ()> {
        self.record_lock.lock().await
    }

    pub(crate) fn has_unencrypted_node(&self) -> bool {
        self.pick_registered::<_, Vec<_>>(|member| member.health.encryption()).contains(&Encryption::None)
    }

    /// Fails if the setting excludes a node that is joining.
    pub(super) fn check_encryption(&self, joining: &NodeInfo) -> Result<(), Failure> {
        if self.permits(joining.encryption())? {
            return Ok(());
        }
        let why = "the cluster requires encryption, but this node does not report an encrypted disk; run the current \
                   version on an empty disk with --encryption-key, or on LUKS";
        Err(Refusal::NodeRefused { why: why.to_owned() }.into())
    }

    /// Marks a node as unwritable if the setting excludes it. A device can return without its node joining again.
    pub(super) fn restrict_unencrypted(&self, stats: &mut Stats) {
        stats.refusing_writes = match self.permits(stats.encryption) {
            Ok(true) => return,
            Ok(false) => "the cluster requires encryption".to_owned(),
            Err(error) => format!("cannot read the setting encryption: {error}"),
        };
        stats.version = 0;
    }

    fn permits(&self, encryption: Encryption) -> Result<bool, Failure> {
        Ok(encryption.is_encrypted() || !State(self.ledger.view()?.as_ref()).requires_encryption()?)
    }
}
