//! Decides from the current state what becomes of a queued blob. It reads no contents.

use cairn_proto::ids::BlobId;

use super::old_blob::OldBlob;
use super::target::{Order, Origin};
use crate::cluster::context::Context;
use crate::metadata::blobs::Holders;
use crate::state::State;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::moves::{MoveEdit, Occasion};
use crate::state::queues::NEVER;
use crate::store::StoreSession;

pub(super) enum Verdict {
    /// The blob is misplaced, and belongs to this key.
    Move(String),
    /// The blob has left its queue, or has a new place in one.
    Requeued,
    /// The blob is set aside for this reason.
    Locked(String),
    /// The blob's records cannot be read for this reason.
    Unreadable(String),
}

/// Brings the queued records of `blobs` up to date.
///
/// Only the key rules and those records are conditions. A command that changes a blob's destination writes one of them.
pub(super) fn plan_review(
    session: &mut StoreSession,
    context: &Context,
    blobs: &[BlobId],
) -> Result<Vec<Verdict>, Failure> {
    KeyRules::read(&State(session))?;
    let (mut edit, mut verdicts) = (MoveEdit::new(context.clock.read(&State(session.view()))?), Vec::new());
    for id in blobs {
        verdicts.push(match review(session, context, &mut edit, *id) {
            Err(error @ Failure::State(StateError::Damaged(_))) => {
                Verdict::Unreadable(format!("{error}; run cairn fsck"))
            }
            Err(Failure::Refused(refusal)) => Verdict::Unreadable(refusal.to_string()),
            verdict => verdict?,
        });
    }
    edit.finish(session);
    Ok(verdicts)
}

fn review(session: &mut StoreSession, context: &Context, edit: &mut MoveEdit, id: BlobId) -> Result<Verdict, Failure> {
    let Some((record, _)) = State(session).queued_move(id)? else { return Ok(Verdict::Requeued) };
    let view = State(session.view());
    let holders = Holders::find(view, id)?;
    let destination = holders.as_ref().map(|it| it.destination(view, edit.time())).transpose()?.flatten();
    let is_unchanged = edit.update(session, id, destination, Occasion::Reviewed)?;
    let Some((holders, destination)) = holders.zip(destination).filter(|_| is_unchanged) else {
        return Ok(Verdict::Requeued);
    };
    let view = State(session.view());
    let key = view.reported_key_of_blob(&holders.record)?.to_string();
    let is_locked = holders.is_protected(view, edit.time(), false)? && is_weakened(view, context, edit.time(), id)?;
    edit.set_locked(session, id, is_locked)?;
    Ok(if is_locked {
        Verdict::Locked(format!(
            "{key:?} or a version of it is locked, and would survive fewer failures in the pool {}; add disks on more \
             hosts to that pool, or wait until the lock ends",
            destination.pool
        ))
    } else if record.due_ms == NEVER {
        Verdict::Requeued
    } else {
        Verdict::Move(key)
    })
}

/// Returns whether the locked blob `id` would survive fewer failures at its destination.
fn is_weakened(state: State<'_>, context: &Context, time: &ClusterTime, id: BlobId) -> Result<bool, Failure> {
    let layout = state.cluster_settings()?.layout;
    let order = Order { pool: None, layout, prefers_pool_layout: true, origin: Origin::Rule, bytes_per_second: 0 };
    let old = match OldBlob::read(state, context, id, &order) {
        Ok(Some(old)) => old,
        // The pool has no layout yet, so nothing moves there.
        Ok(None) | Err(Failure::Refused(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    let nodes = context.nodes.staying_in(old.target.pool, &[]);
    let floor = old.check(state, &old.holders, &order, &context.nodes, time)?;
    Ok(!floor.is_met_on(&nodes, &old.target.layout, old.holders.record.blob.size_bytes))
}
