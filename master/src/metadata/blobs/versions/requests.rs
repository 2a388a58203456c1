//! Runs the requests of the service `ObjectVersions`.

use std::sync::Arc;

use cairn_proto::records::{OBJECT_DELETIONS_LIMIT, bucket_of};
use cairn_proto::{Refusal, wire};

use super::commit::plan_import_marker;
use super::delete::DeletionBatch;
use super::list::list_versions;
use super::lock::plan_set_lock;
use crate::clock::WallClock;
use crate::metadata::access::check_s3_signer;
use crate::metadata::blobs::{Blobs, KeyChanges};
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::ledger::RequestId;
use crate::store::StoreSession;

impl Blobs {
    /// Lists one page of versions and delete markers.
    pub(crate) async fn list_object_versions(
        &self,
        request: wire::ListObjectVersionsRequest,
    ) -> Result<wire::ListObjectVersionsResponse, Failure> {
        let (clock, min_applied_index) = (Arc::clone(&self.context.clock), request.min_applied_index);
        let list = move |state: &State<'_>| {
            let marker = bucket_of(&request.prefix).unwrap_or_default();
            list_versions(state, &request, &state.time_for_lifecycle(clock.read(state)?, marker, request.client_ms)?)
        };
        self.context.ledger.scan_keys(min_applied_index, list).await
    }

    /// Deletes keys and destroys versions in one command.
    pub(crate) async fn delete_objects(
        &self,
        request: &wire::DeleteObjectsRequest,
    ) -> Result<wire::DeleteObjectsResponse, Failure> {
        let (id, count) = (RequestId::try_from(request.request)?, request.deletions.len());
        if count > OBJECT_DELETIONS_LIMIT {
            let why = format!("too many deletions in one request: {count}; the limit is {OBJECT_DELETIONS_LIMIT}");
            return Err(Refusal::InvalidRequest { why }.into());
        }
        let first_serial = self.context.serials.range(2 * count as u64).await?.start;
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            self.check_signer(session, request.on_behalf_of.as_ref())?;
            let free_space = self.context.ledger.check_free_space();
            DeletionBatch { request, rights: self.rights.as_ref(), first_serial, free_space }.plan(session, key_changes)
        };
        self.change_keys(id, plan).await
    }

    /// Changes the retention or the legal hold of a version.
    pub(crate) async fn set_object_lock(
        &self,
        request: &wire::SetObjectLockRequest,
    ) -> Result<wire::BucketChangeResponse, Failure> {
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            self.check_signer(session, request.on_behalf_of.as_ref())?;
            plan_set_lock(session, request, self.rights.as_ref(), key_changes)
        };
        self.change_keys(RequestId::try_from(request.request)?, plan).await
    }

    /// Adds a delete marker from a backup.
    pub(crate) async fn import_delete_marker(
        &self,
        request: &wire::ImportDeleteMarkerRequest,
    ) -> Result<wire::BucketChangeResponse, Failure> {
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            self.context.ledger.check_free_space()?;
            plan_import_marker(session, request, self.rights.as_ref(), key_changes)
        };
        self.change_keys(RequestId::try_from(request.request)?, plan).await
    }

    fn check_signer(&self, session: &StoreSession, signer: Option<&wire::S3Signer>) -> Result<(), Failure> {
        signer.map_or(Ok(()), |signer| check_s3_signer(&State(session), signer, self.context.clock.unix_ms()))
    }
}
