//! Deletes what remains of multipart uploads: the parts of ended uploads, and the versions that older masters recorded.
//!
//! Both share their data with the completed object, so they would outlast its purge.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::records::{Key, Precondition, UploadKey};

use crate::metadata::blobs::{KeyChanges, plan_delete};
use crate::state::backlog::FirstRecord;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::{Failure, StateError};
use crate::state::history::Version;
use crate::state::ledger::Ledger;
use crate::state::{State, damaged, decode_key, keys};
use crate::store::StoreSession;

/// Maximum number of parts or versions that one command deletes.
const DELETIONS_PER_COMMAND: usize = 128;
/// Maximum number of commands of each kind in a round.
const COMMANDS_PER_ROUND: usize = 256;

/// The progress of the cleanup since the election.
pub(super) struct UploadCleanup {
    /// The store key at which the search for versions continues. This master records none, so one pass is enough.
    next_version: Option<Bytes>,
    ended: FirstRecord,
}

impl UploadCleanup {
    pub(super) fn new(ledger: &Ledger) -> Self {
        Self { next_version: Some(Bytes::new()), ended: FirstRecord::new(ledger, keys::ENDED_UPLOADS) }
    }

    pub(super) async fn round(&mut self, ledger: &Ledger, clock: &Arc<ClusterClock>) -> Result<(), Failure> {
        for _ in 0..COMMANDS_PER_ROUND {
            let plan = |session: &mut StoreSession, limit| plan_part_deletions(session, clock, limit);
            if !self.ended.exists()? || !ledger.transact_bounded(DELETIONS_PER_COMMAND, plan).await?.result {
                break;
            }
        }
        for _ in 0..COMMANDS_PER_ROUND {
            let Some(start) = self.next_version.clone() else { break };
            let plan = |session: &mut StoreSession, limit| Ok(plan_version_drops(session, &start, limit)?);
            self.next_version = ledger.transact_bounded(DELETIONS_PER_COMMAND, plan).await?.result;
        }
        Ok(())
    }
}

/// Deletes some parts of an ended upload, or its account if it has none left. Returns false if there is no such upload.
fn plan_part_deletions(session: &mut StoreSession, clock: &Arc<ClusterClock>, limit: usize) -> Result<bool, Failure> {
    let Some((marker, _)) = State(session).page(keys::ENDED_UPLOADS, &[], 1)?.pop() else { return Ok(false) };
    let id = std::str::from_utf8(&marker[keys::ENDED_UPLOADS.len()..]);
    let id = id.map_err(|error| StateError::from(damaged(&marker, &error)))?;
    let (prefix, mut start, mut parts) = (keys::upload_parts(id), Bytes::new(), Vec::new());
    while parts.is_empty() {
        let page = State(session).page(&prefix, &start, limit)?;
        let Some((last, _)) = page.last() else {
            // Every change of a part writes the account, so reading it excludes a concurrent new part.
            State(session).upload_account(id)?;
            session.delete(keys::upload_account(id));
            session.delete(keys::ended_upload(id));
            return Ok(true);
        };
        start = keys::successor(last);
        for (at, _) in &page {
            let key = decode_key(at).map_err(StateError::from)?;
            if UploadKey::parse(key).is_some() {
                parts.push(Key::try_from(key).map_err(Refusal::from)?);
            }
        }
    }
    KeyChanges::collect(session, clock, |session, changes| {
        parts.iter().try_for_each(|key| plan_delete(session, key, Precondition::None, changes).map(drop))
    })?;
    Ok(true)
}

/// Drops the next versions of uploads' keys, even if a snapshot holds them. Returns the store key at which to continue.
fn plan_version_drops(session: &mut StoreSession, start: &[u8], limit: usize) -> Result<Option<Bytes>, StateError> {
    let prefix = [keys::HISTORY, UploadKey::ROOT.as_bytes()].concat();
    let page = State(session).page(&prefix, start, limit)?;
    for (at, stored) in &page {
        let version = Version::decode(at, stored)?;
        if UploadKey::parse(version.key.as_str()).is_some() {
            version.plan_drop(session)?;
        }
    }
    Ok(page.last().map(|(at, _)| keys::successor(at)))
}
