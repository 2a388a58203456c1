//! Leases on directory trees. While a lease runs, other sessions' commands on those keys wait, so its holder can answer
//! lookups itself. No mutation relies on a lease.

mod activity;
mod table;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, KEY_LIMIT_BYTES, Key};
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::table::{Applicant, LeaseTable};
use super::Ledger;
use crate::state::failure::Failure;
use crate::state::pending_rename::PendingRename;
use crate::state::{State, keys};
use crate::store::{Command, Epoch, Operation, Store};

/// The time for which the holder may use a lease. The rest of its period allows for clocks that run at different rates.
const USABLE_MS: u32 = 450;

/// The lookups whose results a command can change.
#[derive(Debug, Default)]
pub(super) struct ChangeScope {
    /// The store keys of the directories above the changed keys, including the root.
    trees: HashSet<Bytes>,
    /// Whether it changes rights or the extents of blobs, which concern any tree.
    is_global: bool,
}

impl ChangeScope {
    pub(super) fn of(command: &Command) -> Self {
        let mut scope = Self::default();
        for operation in command.operations() {
            if let Operation::Put { key, .. } | Operation::PutIf { key, .. } | Operation::Delete { key } = operation {
                scope.is_global |= key.starts_with(keys::ACCESS_KEYS);
                if key.starts_with(keys::KEYS) {
                    let is_directory = |length: &usize| *length == keys::KEYS.len() || key[length - 1] == b'/';
                    let lengths = (keys::KEYS.len()..key.len()).filter(is_directory);
                    scope.trees.extend(lengths.map(|length| key.slice(..length)));
                }
            }
        }
        scope
    }

    fn is_empty(&self) -> bool {
        self.trees.is_empty() && !self.is_global
    }
}

/// The leases of one election.
pub(super) struct TreeLeases {
    table: Mutex<LeaseTable>,
    released: Notify,
}

/// A command in flight, during which other sessions get no lease on its keys. If it is dropped without
/// [`Self::settle`], the command may still apply.
pub(super) struct PendingChange<'a> {
    leases: &'a TreeLeases,
    client: Option<SessionId>,
    scope: ChangeScope,
    /// Orders the commands by their start. `None` if the command concerns no lease, or has ended.
    sequence: Option<u64>,
}

impl TreeLeases {
    pub(super) fn new(epoch: Epoch, store: &dyn Store) -> Self {
        // No watch reaches the highest index, so a master that cannot read its state leases no watched tree.
        let applied_index = store.view().map_or(u64::MAX, |view| view.applied_index());
        Self { table: Mutex::new(LeaseTable::new(epoch, applied_index, Instant::now())), released: Notify::new() }
    }

    /// Recalls the leases that a command of `client` would break, and waits until they are released or have expired.
    pub(super) async fn recall(&self, client: Option<SessionId>, scope: ChangeScope) -> PendingChange<'_> {
        let sequence = (!scope.is_empty()).then(|| self.table.lock().activity.begin(client, &scope));
        let change = PendingChange { leases: self, client, scope, sequence };
        if change.sequence.is_none() {
            return change;
        }
        loop {
            let released = self.released.notified();
            let Some(end) = self.table.lock().recall(client, &change.scope, Instant::now()) else { return change };
            if timeout_at(end, released).await.is_err() {
                tracing::debug!("a change has waited for the end of a tree lease");
            }
        }
    }
}

impl PendingChange<'_> {
    /// Records that the command has applied at `index`, or will never apply.
    pub(super) fn settle(mut self, index: Option<u64>) {
        if let Some(sequence) = self.sequence.take() {
            self.leases.table.lock().activity.settle(sequence, self.client, &self.scope, index, Instant::now());
        }
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if self.sequence.is_some() {
            self.leases.table.lock().activity.abandon(self.client, &self.scope, Instant::now());
        }
    }
}

impl Ledger {
    /// Registers an empty tree, grants a lease, or releases leases. The caller must then check that this master is
    /// still elected.
    pub(crate) fn lease_tree(&self, request: &wire::LeaseTreeRequest) -> Result<wire::LeaseTreeResponse, Failure> {
        if request.releases {
            self.tree_leases.table.lock().release(request.holder, request.number);
            self.tree_leases.released.notify_waiters();
            return Ok(wire::LeaseTreeResponse::default());
        }
        let applicant =
            Applicant { session: SessionId(request.session), holder: request.holder, number: request.number };
        match &request.watched {
            Some(watched) => self.lease_watched_tree(applicant, &request.marker, watched),
            None => self.lease_own_tree(applicant, &request.marker, request.ticket),
        }
    }

    fn lease_watched_tree(
        &self,
        applicant: Applicant,
        widest: &str,
        wire::WatchedTree { position, narrowest }: &wire::WatchedTree,
    ) -> Result<wire::LeaseTreeResponse, Failure> {
        if !narrowest.starts_with(widest) || narrowest.len() > KEY_LIMIT_BYTES {
            let why = format!("`narrowest` must begin with `marker`, and have at most {KEY_LIMIT_BYTES} bytes");
            return Err(Refusal::invalid(format!("cannot lease the tree: {why}")).into());
        }
        let applied_index = self.view()?.applied_index();
        let below = narrowest.match_indices(DELIMITER).map(|(at, _)| &narrowest[..=at]);
        let mut prefixes = std::iter::once(widest).chain(below.filter(|directory| directory.len() > widest.len()));
        let (mut table, now) = (self.tree_leases.table.lock(), Instant::now());
        let granted = prefixes.find(|prefix| {
            // A prefix that ends within a name counts as its whole directory.
            let directory = prefix.rfind(DELIMITER).map_or("", |at| &prefix[..=at]);
            table.lease_watched(applicant, keys::named(keys::KEYS, directory), *position, now)
        });
        Ok(granted.map_or_default(|prefix| wire::LeaseTreeResponse {
            ticket: None,
            lease_ms: USABLE_MS,
            prefix: prefix.to_owned(),
            blobs_since: table.activity.last_global_index(),
            applied_index,
        }))
    }

    fn lease_own_tree(
        &self,
        applicant: Applicant,
        name: &str,
        ticket: Option<wire::TreeTicket>,
    ) -> Result<wire::LeaseTreeResponse, Failure> {
        if !name.ends_with(DELIMITER) {
            return Err(Refusal::invalid("cannot lease the tree: its marker must end in /").into());
        }
        let marker = keys::key(&Key::try_from(name).map_err(Refusal::from)?);
        let (table, epoch) = (&self.tree_leases.table, self.epoch.0);
        if let Some(ticket) = ticket {
            let is_granted =
                ticket.epoch == epoch && table.lock().lease_own(applicant, marker, ticket.number, Instant::now());
            let granted = wire::LeaseTreeResponse { ticket: Some(ticket), lease_ms: USABLE_MS, ..Default::default() };
            return Ok(if is_granted { granted } else { wire::LeaseTreeResponse::default() });
        }
        // A command that this view lacks begins after the registration, and revokes its ticket.
        let number = table.lock().register(applicant, marker.clone(), Instant::now());
        let view = self.view()?;
        let state = State(view.as_ref());
        let is_empty = PendingRename::read(&state)?.is_none_or(|pending| !pending.overlaps(name))
            && state.page(&marker, &keys::successor(&marker), 1)?.is_empty();
        let ticket = number.filter(|_| is_empty).map(|number| wire::TreeTicket { epoch, number });
        Ok(wire::LeaseTreeResponse { ticket, ..Default::default() })
    }

    /// Returns the signal for the recalls of `holder`. It replaces the signal of an earlier watch.
    pub(crate) fn subscribe_to_recalls(&self, holder: u64) -> Arc<Notify> {
        self.tree_leases.table.lock().subscribe(holder)
    }

    /// Runs `commit`, which gives existing blobs other extents without a change of their keys. The holders of leases
    /// then look all blobs up again.
    pub(crate) async fn changing_extents<T>(
        &self,
        commit: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let change = self.tree_leases.recall(None, ChangeScope { is_global: true, ..ChangeScope::default() }).await;
        let unsettled = self.unsettled_commands.load(Ordering::SeqCst);
        let committed = commit.await;
        if committed.is_ok() || self.unsettled_commands.load(Ordering::SeqCst) == unsettled {
            change.settle(committed.is_ok().then(|| self.latest_index()));
        }
        committed
    }
}
