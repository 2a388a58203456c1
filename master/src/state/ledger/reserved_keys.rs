//! Orders reservations and the commands that create keys.
//!
//! A command consults the table while it holds its keys in the queue. A reservation enters the table, then passes
//! through the queue, and then checks that its key is absent. So one of the two always sees the other.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use cairn_proto::records::DELIMITER;
use parking_lot::MutexGuard;

use super::Ledger;
use crate::state::failure::Failure;
use crate::state::key_reservations::ReservationTable;
use crate::state::{State, keys};
use crate::store::{Claims, Command, Expected, Operation};

impl Ledger {
    /// Locks the table of reserved keys.
    pub(crate) fn reserved_keys(&self) -> MutexGuard<'_, ReservationTable> {
        self.reserved_keys.lock()
    }

    /// Waits for the commands that are writing one of these store keys.
    pub(crate) async fn wait_for_writers(&self, records: impl IntoIterator<Item = Bytes>) {
        let mut reads = Command::new();
        for at in records {
            reads.require(at, Expected::Absent);
        }
        self.queue.enter(Claims::of(&reads)).acquire().await;
    }

    /// Counts the commands whose outcome is unknown. Each may still apply until a later command has.
    pub(crate) fn unsettled_commands(&self) -> u64 {
        self.unsettled_commands.load(Ordering::SeqCst)
    }

    /// Ends the reservations that a command of `client` has used.
    pub(super) fn release_created_keys(&self, client: SessionId, created: &[String]) {
        for key in created {
            self.reserved_keys().release(client, key);
        }
    }

    /// Fails if another session may reserve `key`, or the file with the name of that marker.
    pub(crate) fn check_not_reserved(&self, client: SessionId, key: &str) -> Result<(), Refusal> {
        if is_reserved(&self.reserved_keys(), client, key) { Err(Refusal::key_reserved(key)) } else { Ok(()) }
    }

    /// Fails if `command` creates a key that another session may reserve, or the marker of a directory with that name.
    /// Returns the keys that it writes and that `client` reserves.
    pub(super) fn check_reserved_keys(&self, client: SessionId, command: &Command) -> Result<Vec<String>, Failure> {
        let (table, mut own) = (self.reserved_keys(), Vec::new());
        if table.is_empty() {
            return Ok(own);
        }
        for operation in command.operations() {
            let (Operation::Put { key: at, .. } | Operation::PutIf { key: at, .. }) = operation else { continue };
            let Some(key) = at.strip_prefix(keys::KEYS).and_then(|key| str::from_utf8(key).ok()) else { continue };
            if table.holds(client, key) {
                own.push(key.to_owned());
            } else if is_reserved(&table, client, key) && !State(self.view()?.as_ref()).exists(at)? {
                return Err(Refusal::key_reserved(key).into());
            }
        }
        Ok(own)
    }
}

fn is_reserved(table: &ReservationTable, client: SessionId, key: &str) -> bool {
    std::iter::once(key).chain(key.strip_suffix(DELIMITER)).any(|name| table.obstacle(client, name).is_some())
}
