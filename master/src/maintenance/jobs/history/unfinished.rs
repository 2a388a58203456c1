//! Abandons the unfinished versions of ended sessions, and makes versions follow their deleted or restored directories.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_proto::ids::SessionId;

use crate::cluster::context::Context;
use crate::metadata::blobs::{KeyChanges, skip_if_damaged};
use crate::state::backlog::{Backlog, FirstRecord};
use crate::state::failure::Failure;
use crate::state::format::{OPEN_FILES_FORMAT, is_usable};
use crate::state::history::Version;
use crate::state::key_rules::KeyRules;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of versions that one command changes.
const VERSIONS_PER_COMMAND: usize = 256;
/// Maximum number of batches of each kind in a round.
const BATCHES_PER_ROUND: usize = 256;

/// The progress of the upkeep since the election.
pub(super) struct UnfinishedUpkeep {
    context: Context,
    versions: Backlog,
    /// The live sessions that have saved a version.
    writers: HashSet<SessionId>,
    sweeps: FirstRecord,
}

impl UnfinishedUpkeep {
    pub(super) fn new(context: Context) -> Self {
        let versions = Backlog::new(&context.ledger, keys::UNFINISHED);
        let sweeps = FirstRecord::new(&context.ledger, keys::DIRECTORY_SWEEPS);
        Self { context, versions, writers: HashSet::new(), sweeps }
    }

    pub(super) async fn round(&mut self) -> Result<(), Failure> {
        let Context { ledger, clock, .. } = self.context.clone();
        if !is_usable(State(ledger.view()?.as_ref()), OPEN_FILES_FORMAT, &ledger.member_formats())? {
            return Ok(());
        }
        for _ in 0..BATCHES_PER_ROUND {
            let plan = |session: &mut StoreSession, limit| {
                KeyChanges::collect(session, &clock, |session, changes| changes.continue_sweep(session, limit))
            };
            if !self.sweeps.exists()? || !ledger.transact_bounded(VERSIONS_PER_COMMAND, plan).await?.result {
                break;
            }
        }
        for writer in self.writers.clone() {
            if !State(ledger.view()?.as_ref()).exists(&keys::session(writer))? {
                self.writers.remove(&writer);
                self.versions.restart();
            }
        }
        for _ in 0..BATCHES_PER_ROUND {
            if !self.examine_batch().await.inspect_err(|_| self.versions.restart())? {
                break;
            }
        }
        Ok(())
    }

    /// Abandons those of the next versions whose writers have left. Returns false if no version was left to examine.
    async fn examine_batch(&mut self) -> Result<bool, Failure> {
        let batch = self.versions.next_batch(VERSIONS_PER_COMMAND).await?;
        if batch.records.is_empty() {
            return Ok(false);
        }
        let (state, mut left) = (State(batch.view.as_ref()), Vec::new());
        for (at, stored) in &batch.records {
            // `fsck` reports a damaged record.
            let Some(save) = Version::decode(at, stored).ok().and_then(|version| version.save) else { continue };
            if !save.has_writer_left(state)? {
                self.writers.insert(SessionId(save.session));
            } else if save != save.abandoned() {
                left.push(at.clone());
            }
        }
        let is_tracked = KeyRules::read(&state)?.tracks_unfinished;
        drop(batch);
        let Context { ledger, clock, .. } = &self.context;
        let plan = |session: &mut StoreSession, batch: &[Bytes]| {
            KeyChanges::collect(session, clock, |session, changes| {
                let is_tracked = changes.track_unfinished(session, &ledger.member_formats())?;
                for at in batch {
                    if let Some(version) = State(session).stored_version(at)? {
                        skip_if_damaged(changes.abandon_unfinished(session, &version))?;
                    }
                }
                Ok(is_tracked)
            })
        };
        // The versions that an earlier release has saved follow their keys too.
        if !is_tracked && !ledger.transact(|session| plan(session, &[])).await?.result {
            self.versions.restart();
            return Ok(false);
        }
        ledger.transact_batches(&left, VERSIONS_PER_COMMAND, plan).await.map(|_| true)
    }
}
