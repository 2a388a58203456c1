use std::sync::Arc;

use cairn_proto::records::Key;
use cairn_proto::{Refusal, wire};

use super::changes::list_changes;
use super::key_changes::list_key_changes;
use super::lost_settings::list_lost_settings;
use super::owner_filters::OwnerFilters;
use super::points::{list_versions, resolve, resolve_in_versions};
use super::snapshots::{plan_create, plan_delete, requested_snapshot};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::metadata::blobs::list_gaps;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::history::{Snapshot, Snapshots};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::RequestId;
use crate::store::StoreSession;

/// Handles the requests on the history that change no key.
pub(crate) struct HistoryManager {
    context: Context,
    owner_filters: Arc<OwnerFilters>,
}

impl HistoryManager {
    /// Creates the history manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context, owner_filters: Arc::default() }
    }

    /// Returns the log index of a time or a snapshot.
    pub(crate) async fn resolve(
        &self,
        request: wire::ResolvePointRequest,
    ) -> Result<wire::ResolvePointResponse, Failure> {
        let missing = || Refusal::invalid("the request names no time, snapshot or index");
        let point = request.point.ok_or_else(missing)?;
        let view = self.context.ledger.view_at(request.min_applied_index).await?;
        let state = State(view.as_ref());
        let time = self.context.clock.read(&state)?;
        if request.versions_under.is_empty() {
            resolve(&state, &point, &time, request.client_ms)
        } else {
            resolve_in_versions(&state, &point, &time, &request.versions_under)
        }
    }

    /// Lists one page of a key's versions.
    pub(crate) async fn list_versions(
        &self,
        request: wire::ListVersionsRequest,
    ) -> Result<wire::ListVersionsResponse, Failure> {
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        if request.refused {
            let view = self.context.ledger.view_at(request.min_applied_index).await?;
            let (state, key) = (State(view.as_ref()), key.as_str());
            let versions =
                if request.with_unfinished { state.uncommitted_versions(key) } else { state.refused_versions(key) };
            let (rules, versions) = (KeyRules::read(&state)?, versions?);
            let has_unfinished = versions.iter().any(|version| version.save.is_some());
            let snapshots = if has_unfinished { Snapshots::read(&state)? } else { Snapshots::default() };
            let versions = versions.into_iter().map(|version| snapshots.describe(&rules, version)).collect();
            return Ok(wire::ListVersionsResponse { versions, continue_before: 0 });
        }
        let before = Some(request.before_index).filter(|index| *index != 0);
        self.context
            .ledger
            .scan_keys(request.min_applied_index, move |state| {
                Ok(list_versions(state, &key, before, request.with_origins)?)
            })
            .await
    }

    /// Lists one page of the keys whose state at a log index is no longer known.
    pub(crate) async fn list_gaps(&self, request: wire::ListGapsRequest) -> Result<wire::ListGapsResponse, Failure> {
        let list = request.list.unwrap_or_default();
        self.context.ledger.scan_keys(list.min_applied_index, move |state| list_gaps(state, &list, &request.key)).await
    }

    /// Lists one page of the changes of single keys, for a sender with `rights`.
    pub(crate) async fn list_key_changes(
        &self,
        rights: Option<wire::Rights>,
        request: wire::ListKeyChangesRequest,
    ) -> Result<wire::ListKeyChangesResponse, Failure> {
        let filters = Arc::clone(&self.owner_filters);
        self.context
            .ledger
            .scan_keys(request.through_index, move |state| list_key_changes(state, &request, rights.as_ref(), &filters))
            .await
    }

    /// Lists the public ACLs and bucket settings that keys have lost.
    pub(crate) async fn list_lost_settings(
        &self,
        request: wire::ListLostSettingsRequest,
    ) -> Result<wire::ListLostSettingsResponse, Failure> {
        self.context
            .ledger
            .scan_keys(request.min_applied_index, move |state| list_lost_settings(state, &request.keys))
            .await
    }

    /// Lists one page of the commands that changed keys under a prefix.
    pub(crate) async fn list_changes(
        &self,
        request: wire::ListChangesRequest,
    ) -> Result<wire::ListChangesResponse, Failure> {
        self.context.ledger.scan_keys(request.min_applied_index, move |state| list_changes(state, &request)).await
    }

    /// Creates a snapshot.
    pub(crate) async fn create_snapshot(
        &self,
        request: wire::CreateSnapshotRequest,
    ) -> Result<wire::CreateSnapshotResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let snapshot = requested_snapshot(request, id.client)?;
        let plan = |session: &mut StoreSession| {
            let snapshot = Snapshot { created_at_ms: self.context.clock.unix_ms(), ..snapshot.clone() };
            let created = plan_create(session, &snapshot)?;
            Ok(wire::CreateSnapshotResponse { created, applied_index: 0 })
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Lists all snapshots.
    pub(crate) async fn list_snapshots(
        &self,
        request: wire::ListSnapshotsRequest,
    ) -> Result<wire::ListSnapshotsResponse, Failure> {
        let view = self.context.ledger.view_at(request.min_applied_index).await?;
        let now = self.context.clock.read(&State(view.as_ref()))?;
        let listed = |snapshot: &Snapshot| {
            let Snapshot { name, index, session, created_at_ms, prefix, schedule, .. } = snapshot.clone();
            let (locked_until_ms, prefix_hidden) = (snapshot.lock_end(&now), false);
            wire::Snapshot { name, index, created_at_ms, session, prefix, prefix_hidden, locked_until_ms, schedule }
        };
        Ok(wire::ListSnapshotsResponse {
            snapshots: Snapshots::read(&State(view.as_ref()))?.iter().map(listed).collect(),
        })
    }

    /// Deletes a snapshot. The versions that only it held expire afterwards.
    pub(crate) async fn delete_snapshot(
        &self,
        request: wire::DeleteSnapshotRequest,
    ) -> Result<wire::DeleteSnapshotResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let plan = |session: &mut StoreSession| {
            let now = self.context.clock.read(&State(session.view()))?;
            Ok(wire::DeleteSnapshotResponse {
                existed: plan_delete(session, &request.name, id.client, &now)?,
                applied_index: 0,
            })
        };
        self.context.ledger.transact_once(id, plan).await
    }
}
