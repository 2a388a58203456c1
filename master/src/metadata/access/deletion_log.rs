//! Writes deleted and overwritten files to the audit trail, if the setting `log_deletions` is on.

use cairn_proto::ids::BlobId;
use cairn_proto::records::Key;
use cairn_proto::security::{AUDIT_TARGET, Requester};

use crate::cluster::cluster_settings;
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::ledger::Ledger;

/// The operation that removed a blob from its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalCause {
    /// The key was deleted.
    Delete,
    /// A commit replaced the contents.
    Overwrite,
    /// A commit that the client declared to be an append. The masters do not verify this claim, so appends are logged
    /// too.
    Append,
    /// Another key was renamed over the key.
    Rename,
    /// A version of an object was destroyed.
    DestroyVersion,
}

/// A blob that a command removes from its key.
#[derive(Debug, Clone)]
pub(crate) struct RemovedBlob {
    /// The key that pointed at the blob.
    pub key: Key,
    /// The removed blob.
    pub blob: BlobId,
    /// The operation that removed the blob.
    pub cause: RemovalCause,
}

/// Logs the blobs that one command removed. If `is_confirmed` is false, the outcome is logged as unknown: the next
/// elected master may still commit the command, and would not log it.
pub(crate) fn log_removals(ledger: &Ledger, by: &Requester, removals: &[RemovedBlob], is_confirmed: bool) {
    if removals.is_empty() {
        return;
    }
    match is_enabled(ledger) {
        Ok(true) => {}
        Ok(false) => return,
        Err(error) => tracing::error!(%error, "cannot read the log_deletions setting; logging this deletion anyway"),
    }
    let gateway = by.caller().map(|_| format!("{} at {}", by.identity(), by.address()));
    let caller = by.caller().unwrap_or_else(|| by.clone());
    let (identity, address, by) = (caller.identity(), caller.address(), by.agent());
    let outcome = if is_confirmed { "done" } else { "unknown" };
    for RemovedBlob { key, blob, cause } in removals {
        let action = match cause {
            RemovalCause::Delete => "delete",
            RemovalCause::Overwrite => "overwrite",
            RemovalCause::Append => "append",
            RemovalCause::Rename => "rename-over",
            RemovalCause::DestroyVersion => "destroy-version",
        };
        tracing::info!(
            target: AUDIT_TARGET,
            identity, address, by, action, key = key.as_str(), %blob, outcome, gateway,
            "a file was deleted or replaced"
        );
    }
}

fn is_enabled(ledger: &Ledger) -> Result<bool, StateError> {
    Ok(cluster_settings::current(&State(ledger.view()?.as_ref()))?.log_deletions())
}
