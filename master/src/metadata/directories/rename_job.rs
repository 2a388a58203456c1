//! Renames a directory that does not fit in one command. The request only records a [`PendingRename`]. The job checks
//! its keys, responds with the first batch, and moves the rest. Each step starts from the record, so any master can
//! continue.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_proto::Origin;
use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{ChangeTime, DELIMITER, UploadKey};
use cairn_proto::wire::{self, DirectoryChangeResponse, DirectoryOutcome};
use fail::fail_point;
use tonic::async_trait;

use super::rename::DirectoryRename;
use super::rename_check::RenameCheck;
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::metadata::blobs::KeyChanges;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::pending_rename::PendingRename;
use crate::state::{State, decode_key, keys};
use crate::store::{StoreSession, WriteWatch};

/// Maximum number of keys that one command moves.
const KEYS_PER_BATCH: usize = 256;
/// Delay before the first attempt of an election, and after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Plans the record of a pending rename. Returns false, and writes nothing, if the request cannot run in batches.
pub(super) fn plan_pending(
    ledger: &Ledger,
    session: &mut StoreSession,
    request: &wire::RenameDirectoryRequest,
    origin: Option<&Origin>,
) -> Result<bool, Failure> {
    let origin = origin.map(|origin| origin.fields().clone());
    let pending = PendingRename { request: request.clone(), origin, ..PendingRename::default() };
    // The keys of uploads count against quotas through their accounts, which the check does not follow.
    if pending.overlaps(UploadKey::ROOT) {
        return Ok(false);
    }
    ledger.check_no_rename(&State(session))?;
    ledger.check_free_space()?;
    check_not_reserved(ledger, &State(session.view()), request)?;
    // Changes of keys that were planned without the fence are planned again.
    KeyRules::read(&State(session))?.write(session);
    pending.write(session);
    Ok(true)
}

/// Fails if the rename would create a key that another session may reserve, or a directory with that name.
fn check_not_reserved(
    ledger: &Ledger,
    state: &State<'_>,
    request: &wire::RenameDirectoryRequest,
) -> Result<(), Failure> {
    let client = RequestId::try_from(request.request)?.client;
    let reserved = ledger.reserved_keys().rivals_in(client, &request.to)?;
    for key in reserved.into_iter().flat_map(|key| [format!("{key}{DELIMITER}"), key]) {
        if let Some(rest) = key.strip_prefix(&request.to)
            && state.exists(&keys::named(keys::KEYS, &[&request.from, rest].concat()))?
        {
            return Err(Refusal::key_reserved(&key).into());
        }
    }
    Ok(())
}

/// Completes pending renames. It also runs on an older state, so that a restored backup never keeps a part of one.
pub(crate) struct RenameJob {
    context: Context,
    pending: WriteWatch,
    /// The size with which the next batch is planned. It follows the last batch, so that few are planned twice.
    batch_keys: AtomicUsize,
}

impl RenameJob {
    pub(super) fn new(context: Context) -> Self {
        Self { pending: context.ledger.watch(keys::PENDING_RENAME), context, batch_keys: KEYS_PER_BATCH.into() }
    }

    /// Commits steps until no rename is pending.
    pub(super) async fn finish(&self) -> Result<(), Failure> {
        while self.step().await? {}
        Ok(())
    }

    /// Commits the next command of the pending rename. Returns false if there is none.
    pub(super) async fn step(&self) -> Result<bool, Failure> {
        let Some(pending) = PendingRename::read(&State(self.context.ledger.view()?.as_ref()))? else {
            return Ok(false);
        };
        let check = if pending.has_taken_effect() {
            fail_point!("rename-half-done");
            None
        } else {
            let (ledger, pending) = (self.context.ledger.clone(), pending.clone());
            Some(self.context.ledger.scan(0, move |state| Ok(RenameCheck::run(&ledger, state, &pending)?)).await?)
        };
        let plan = |session: &mut StoreSession, limit: usize| {
            self.batch_keys.store(KEYS_PER_BATCH.min(limit + limit.div_ceil(4)), Ordering::Relaxed);
            // An earlier command with an unknown outcome may have applied since.
            if PendingRename::read(&State(session))?.as_ref() != Some(&pending) {
                return Ok(());
            }
            match &check {
                Some(check) => self.plan_decision(session, &pending, check, limit),
                None => self.plan_batch(session, &pending, limit).map(drop),
            }
        };
        self.context.ledger.transact_bounded(self.batch_keys.load(Ordering::Relaxed), plan).await?;
        self.context.ledger.count_rename_step();
        Ok(true)
    }

    /// Plans the response to the request, with either the first batch or the end of the rename.
    fn plan_decision(
        &self,
        session: &mut StoreSession,
        pending: &PendingRename,
        check: &RenameCheck,
        limit: usize,
    ) -> Result<(), Failure> {
        let mut is_moving = false;
        self.context.ledger.plan_late_response(RequestId::try_from(pending.request.request)?, session, |session| {
            check.plan(session, pending)?;
            let outcome = self.plan_batch(session, pending, limit)?;
            is_moving = outcome == DirectoryOutcome::Done;
            if !is_moving {
                session.discard();
            }
            Ok(DirectoryChangeResponse { outcome: outcome.into(), applied_index: 0, is_moving })
        })?;
        if !is_moving {
            session.delete(keys::PENDING_RENAME);
        }
        Ok(())
    }

    /// Plans the move of the next `limit` keys, then of the unfinished versions, and then the end of the rename. Only
    /// the first batch can be refused or have another outcome than `Done`.
    fn plan_batch(
        &self,
        session: &mut StoreSession,
        pending: &PendingRename,
        limit: usize,
    ) -> Result<DirectoryOutcome, Failure> {
        let (rename, now_ms) = (DirectoryRename::try_from(&pending.request)?, self.context.clock.unix_ms());
        let start = keys::successor(&keys::named(keys::KEYS, &pending.moved_through));
        let records = State(session.view()).page(&keys::key(rename.from.key()), &start, limit)?;
        let Some((last, _)) = records.last() else {
            if !pending.has_taken_effect() {
                return Err(rename.from.not_found().into());
            }
            let moved = KeyChanges::collect(session, &self.context.clock, |session, key_changes| {
                key_changes.continue_rename();
                rename.move_unfinished(session, limit, key_changes)
            })?;
            if moved < limit {
                session.delete(keys::PENDING_RENAME);
            }
            return Ok(DirectoryOutcome::Done);
        };
        let moved_through = decode_key(last).map_err(StateError::from)?.to_owned();
        PendingRename { moved_through, ..pending.clone() }.write(session);
        KeyChanges::collect(session, &self.context.clock, |session, key_changes| {
            let client = SessionId(pending.request.request.unwrap_or_default().client);
            key_changes.set_client(client, pending.origin.clone().map(Origin::new));
            key_changes.continue_rename();
            if !pending.has_taken_effect() && !rename.clear_target(session, key_changes)? {
                return Ok(DirectoryOutcome::NotEmpty);
            }
            rename.move_keys(session, &records, ChangeTime::at(now_ms), key_changes)?;
            Ok(DirectoryOutcome::Done)
        })
    }
}

#[async_trait]
impl Job for RenameJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("directory rename", RETRY_DELAY).delayed(RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.pending.take_change();
        self.finish().await.map(|()| Duration::MAX)
    }

    async fn wake(&mut self) {
        self.pending.changed().await;
    }
}
