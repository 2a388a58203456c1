use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::records::ChangeTime;
use cairn_proto::security::Requester;
use cairn_proto::wire::{self, DirectoryChangeResponse, DirectoryOutcome};
use parking_lot::Mutex;

use super::list::{find_name, list_directory};
use super::marker::Marker;
use super::remove::plan_remove;
use super::rename::DirectoryRename;
use super::rename_job::{RenameJob, plan_pending};
use super::touch::Touch;
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::metadata::access::log_removals;
use crate::metadata::blobs::KeyChanges;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::ledger::RequestId;
use crate::store::StoreSession;

/// Maximum size of the records that one rename writes, without the file index. The rest of the command is left for the
/// index, its conditions, the counters of quotas and the stored response.
const WRITES_LIMIT_BYTES: usize = 20 << 20;

/// Handles requests that read or change directories.
pub(crate) struct Directories {
    context: Context,
}

impl Directories {
    /// Creates the directory manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Creates the job that completes renames in batches.
    pub(crate) fn rename_job(&self) -> RenameJob {
        RenameJob::new(self.context.clone())
    }

    /// Looks up a directory and, if `includes_file` is set, the file of the same name.
    pub(crate) async fn find_name(
        &self,
        request: wire::FindNameRequest,
        includes_file: bool,
    ) -> Result<wire::FindNameResponse, Failure> {
        let (marker, at_index) = (Marker::try_from(request.marker.as_str())?, request.at_index);
        self.context
            .ledger
            .scan_keys(request.min_applied_index, move |state| find_name(state, &marker, at_index, includes_file))
            .await
    }

    /// Lists one page of a directory.
    pub(crate) async fn list(
        &self,
        request: wire::ListDirectoryRequest,
    ) -> Result<wire::ListDirectoryResponse, Failure> {
        self.context.ledger.scan_keys(request.min_applied_index, move |state| list_directory(state, &request)).await
    }

    /// Deletes the marker of an empty directory. The audit trail attributes the deletion to `by`.
    pub(crate) async fn remove(
        &self,
        by: &Requester,
        request: wire::RemoveDirectoryRequest,
    ) -> Result<DirectoryChangeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let marker = Marker::try_from(request.marker.as_str())?;
        self.change(id, by, None, move |session, key_changes| plan_remove(session, &marker, key_changes)).await
    }

    /// Renames a directory in one command, or leaves it to the [`RenameJob`] and fails with `NotReady` until that has
    /// stored the response. The audit trail attributes the deletion of a replaced marker to `by`.
    pub(crate) async fn rename(
        &self,
        by: &Requester,
        request: wire::RenameDirectoryRequest,
    ) -> Result<DirectoryChangeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let rename = DirectoryRename::try_from(&request)?;
        let Context { ledger, clock, .. } = self.context.clone();
        let plan = move |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            if rename.is_longer() || key_changes.has_versions(session, rename.to.key())? {
                // The retry of a pending rename must reach the fence first, because that rename may still succeed.
                rename.from.scan(session, 1)?;
                ledger.check_free_space()?;
            }
            rename.plan(session, ChangeTime::at(clock.unix_ms()), key_changes)
        };
        self.change(id, by, Some(request), plan).await
    }

    /// Advances the times of markers in one command.
    pub(crate) async fn touch(
        &self,
        request: wire::TouchDirectoriesRequest,
    ) -> Result<DirectoryChangeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let touches = Touch::parse_all(&request.touches)?;
        let plan = |session: &mut StoreSession| {
            KeyChanges::collect(session, &self.context.clock, |session, key_changes| {
                // No client is named, so that the list of changes omits these commands.
                touches.iter().try_for_each(|touch| touch.plan(session, key_changes))
            })?;
            Ok(response(DirectoryOutcome::Done))
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Runs a plan with conditions on prefixes exactly once. Any outcome but `Done` changes nothing.
    async fn change(
        &self,
        id: RequestId,
        by: &Requester,
        rename: Option<wire::RenameDirectoryRequest>,
        plan: impl Fn(&mut StoreSession, &mut KeyChanges) -> Result<DirectoryOutcome, Failure> + Send + Sync + 'static,
    ) -> Result<DirectoryChangeResponse, Failure> {
        let removals = Arc::new(Mutex::new(Vec::new()));
        let names = rename.iter().flat_map(|it| [&it.from, &it.to]);
        let reserved =
            names.flat_map(|name| [keys::KEYS, keys::UNFINISHED].map(|table| keys::named(table, name))).collect();
        let (Context { ledger, clock, .. }, planned_removals) = (self.context.clone(), Arc::clone(&removals));
        let origin = by.origin().cloned();
        let plan_command = move |session: &mut StoreSession| {
            planned_removals.lock().clear();
            let mut removed = Vec::new();
            let planned = KeyChanges::collect(session, &clock, |session, key_changes| {
                key_changes.set_client(id.client, origin.clone());
                key_changes.limit_size(WRITES_LIMIT_BYTES);
                let outcome = plan(session, key_changes);
                removed.extend_from_slice(key_changes.removals());
                outcome
            });
            let outcome = if matches!(planned, Err(Failure::TooLarge)) { DirectoryOutcome::TooLarge } else { planned? };
            if outcome != DirectoryOutcome::Done {
                session.discard();
                if let (DirectoryOutcome::TooLarge, Some(request)) = (outcome, &rename)
                    && plan_pending(&ledger, session, request, origin.as_ref())?
                {
                    *planned_removals.lock() = removed;
                    // This refusal has no specific cause, so the client keeps its request id.
                    return Err(Refusal::NotReady { why: "the rename has begun".to_owned() }.into());
                }
                return Ok(response(outcome));
            }
            *planned_removals.lock() = removed;
            Ok(response(outcome))
        };
        let reply = self.context.ledger.transact_once_scanning(id, reserved, plan_command).await;
        log_removals(&self.context.ledger, by, &removals.lock(), reply.is_ok());
        reply
    }
}

fn response(outcome: DirectoryOutcome) -> DirectoryChangeResponse {
    DirectoryChangeResponse { outcome: outcome.into(), applied_index: 0, is_moving: false }
}
