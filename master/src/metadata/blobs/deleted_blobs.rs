use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key};
use cairn_proto::wire;

use crate::metadata::access::{RemovalCause, RemovedBlob};
use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::records::DeletedRecord;
use crate::state::{State, damaged, encode};
use crate::store::StoreSession;

/// The blobs that one command marks deleted.
#[derive(Debug)]
pub(crate) struct DeletedBlobs {
    now_ms: u64,
    removals: Vec<RemovedBlob>,
}

impl DeletedBlobs {
    /// Runs `plan`, and queues the blobs that it deletes for garbage collection under the command's log index. `now_ms`
    /// is the informational deletion time in milliseconds since 1970.
    pub(crate) fn collect<R>(
        session: &mut StoreSession,
        now_ms: u64,
        plan: impl FnOnce(&mut StoreSession, &mut Self) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let mut deleted_blobs = Self { now_ms, removals: Vec::new() };
        let result = plan(session, &mut deleted_blobs)?;
        if !deleted_blobs.removals.is_empty() {
            let blobs: Vec<BlobId> = deleted_blobs.removals.iter().map(|removal| removal.blob).collect();
            session.put_at_index(keys::DELETED, encode(&DeletedRecord::of(&blobs)));
        }
        Ok(result)
    }

    /// Returns the blobs marked deleted so far.
    pub(super) fn removals(&self) -> &[RemovedBlob] {
        &self.removals
    }

    /// Marks blob `id` deleted because `key` no longer points at it.
    ///
    /// The command's log index is not known yet, so the record stores 0. Readers use the record's version instead,
    /// which is correct because the record is not written again before it is dropped.
    pub(crate) fn add(
        &mut self,
        session: &mut StoreSession,
        id: BlobId,
        key: &Key,
        cause: RemovalCause,
    ) -> Result<(), Failure> {
        let found = State(session).blob(id)?;
        let Some(mut deleted) = found.map(|found| found.record).filter(|found| found.blob.state == BlobState::Live)
        else {
            let why = format!("the key points at blob {id}, which is missing or deleted");
            return Err(Failure::State(damaged(&keys::key(key), &why).into()));
        };
        deleted.blob.state = BlobState::Deleted { index: 0, at_ms: self.now_ms };
        session.put(keys::blob(id), encode(&wire::Blob::from(&deleted)));
        self.removals.push(RemovedBlob { key: key.clone(), blob: id, cause });
        Ok(())
    }
}
