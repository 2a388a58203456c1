//! Allocation of unique blob serials, from in-memory ranges that are reserved by a durable high-water mark.

use std::ops::Range;

use tokio::sync::Mutex;

use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::NumberRecord;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Number of serials that one command reserves. Unused serials are skipped after the next election.
const SERIALS_PER_COMMAND: u64 = 65_536;
/// The first serial. Mounts reserve lower inode numbers for their own use.
const FIRST_SERIAL: u64 = 1_024;

/// The allocator of serials.
pub(crate) struct Serials {
    ledger: Ledger,
    reserved: Mutex<Range<u64>>,
}

impl Serials {
    /// Creates an allocator with no reserved range.
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, reserved: Mutex::new(0..0) }
    }

    /// Returns a unique serial. If the reserved range is used up, first raises the high-water mark durably.
    pub(crate) async fn next(&self) -> Result<u64, Failure> {
        Ok(self.range(1).await?.start)
    }

    /// Returns `count` consecutive unique serials.
    pub(crate) async fn range(&self, count: u64) -> Result<Range<u64>, Failure> {
        assert!(count <= SERIALS_PER_COMMAND, "a range must fit in one reservation");
        let mut reserved = self.reserved.lock().await;
        if reserved.end - reserved.start < count {
            let start = self.ledger.transact(plan_reservation).await?.result;
            *reserved = start..start + SERIALS_PER_COMMAND;
        }
        reserved.start += count;
        Ok(reserved.start - count..reserved.start)
    }
}

/// Raises the high-water mark and returns its previous value.
fn plan_reservation(session: &mut StoreSession) -> Result<u64, Failure> {
    let mark = State(session).number(keys::SERIAL)?;
    let start = mark.map_or(FIRST_SERIAL, |mark| mark.record);
    session.put(keys::SERIAL, encode(&NumberRecord { value: start + SERIALS_PER_COMMAND }));
    Ok(start)
}

#[cfg(test)]
mod tests {
    use super::{FIRST_SERIAL, SERIALS_PER_COMMAND, Serials};
    use crate::fakes::ledger;

    #[tokio::test]
    async fn serials_never_repeat_across_elections() {
        let ledger = ledger();
        let first = Serials::new(ledger.clone());
        assert_eq!(first.next().await.unwrap(), FIRST_SERIAL);
        assert_eq!(first.next().await.unwrap(), FIRST_SERIAL + 1);
        let second = Serials::new(ledger);
        assert_eq!(second.next().await.unwrap(), FIRST_SERIAL + SERIALS_PER_COMMAND);
        assert_eq!(first.next().await.unwrap(), FIRST_SERIAL + 2);
    }

    #[tokio::test]
    async fn allocator_reserves_a_new_range_when_exhausted() {
        let serials = Serials::new(ledger());
        let first = serials.next().await.unwrap();
        for _ in 1..SERIALS_PER_COMMAND {
            serials.next().await.unwrap();
        }
        assert_eq!(serials.next().await.unwrap(), first + SERIALS_PER_COMMAND);
    }
}
