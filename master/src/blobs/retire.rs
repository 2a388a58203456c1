use cairn_proto::ids::BlobId;
use cairn_proto::records::{Blob, BlobState, Key};
use cairn_proto::wire;

use crate::access::{Cause, Removal};
use crate::failure::Failure;
use crate::keys;
use crate::records::DeletedRecord;
use crate::state::{State, damaged, encode};
use crate::store::StoreSession;

/// The blobs that one command marks deleted.
#[derive(Debug)]
pub struct Retired {
    now_ms: u64,
    removals: Vec<Removal>,
}

impl Retired {
    /// Runs `plan`, and queues what it marks for collection under the index of the command. `now_ms`: milliseconds since 1970,
    /// for people.
    pub fn by<R>(
        session: &mut StoreSession,
        now_ms: u64,
        plan: impl FnOnce(&mut StoreSession, &mut Self) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let mut retired = Self { now_ms, removals: Vec::new() };
        let result = plan(session, &mut retired)?;
        if !retired.removals.is_empty() {
            let blobs: Vec<BlobId> = retired.removals.iter().map(|removal| removal.blob).collect();
            session.put_at_index(keys::DELETED, encode(&DeletedRecord::of(&blobs)));
        }
        Ok(result)
    }

    /// Returns the blobs marked so far.
    pub(super) fn removals(&self) -> &[Removal] {
        &self.removals
    }

    /// Marks a blob deleted that a key stops pointing at.
    ///
    /// The index of the command is not known yet, so the record keeps 0; whoever reads it takes the version of the record,
    /// which nothing writes again until it is dropped.
    pub(crate) fn add(
        &mut self,
        session: &mut StoreSession,
        id: BlobId,
        key: &Key,
        cause: Cause,
    ) -> Result<(), Failure> {
        let found = State(session).blob(id)?;
        let Some(stored) = found.filter(|found| found.record.state == BlobState::Live) else {
            let why = format!("it points at {id}, which is no live blob");
            return Err(Failure::State(damaged(&keys::key(key), &why).into()));
        };
        let deleted = Blob { state: BlobState::Deleted { index: 0, at_ms: self.now_ms }, ..stored.record };
        session.put(keys::blob(id), encode(&wire::Blob::from(&deleted)));
        self.removals.push(Removal { key: key.clone(), blob: id, cause });
        Ok(())
    }
}
