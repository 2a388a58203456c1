//! Issues file numbers to sessions, and lets each be used once, by the session that it was issued to.
//!
//! A mount shows a file's number before the first commit, so the commit must name it. A session's record lists the
//! ranges from which it gets its numbers, and `used-numbers/` records mark the used ones. Both survive elections.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use parking_lot::Mutex;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::records::{NumberRange, SessionRecord};
use crate::state::serials::Serials;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The number of file numbers that one list marks. It is also the length of a session's first range.
const NUMBERS_PER_LIST: u64 = 32;
/// The factor by which each range of a session is longer than the one before.
const RANGE_GROWTH: u64 = 4;
/// Maximum length of a range.
const RANGE_LENGTH_LIMIT: u64 = 8192;
/// Maximum number of ranges in a session's record. Unused numbers in older ranges lapse.
const RANGES_LIMIT: usize = 16;

/// The part of a session's latest range that is not issued yet.
struct Supply {
    unissued: Range<u64>,
    range_length: u64,
}

impl Supply {
    fn shared(unissued: Range<u64>) -> Arc<tokio::sync::Mutex<Self>> {
        Arc::new(Self { unissued, range_length: NUMBERS_PER_LIST }.into())
    }
}

/// Issues file numbers during one election.
pub(crate) struct FileNumbers {
    ledger: Ledger,
    serials: Arc<Serials>,
    supplies: Mutex<HashMap<SessionId, Arc<tokio::sync::Mutex<Supply>>>>,
}

impl FileNumbers {
    /// Creates the issuer. Each session of an earlier election gets a new range when it needs a number.
    pub(crate) fn new(ledger: Ledger, serials: Arc<Serials>) -> Self {
        Self { ledger, serials, supplies: Mutex::default() }
    }

    /// Returns a range for the record of a new session.
    pub(crate) async fn first_range(&self) -> Result<NumberRange, Failure> {
        let Range { start, end } = self.serials.range(NUMBERS_PER_LIST).await?;
        Ok(NumberRange { start, end })
    }

    /// Starts issuing numbers from `range`, which is in the record of the new session `client`.
    pub(crate) fn add_session(&self, client: SessionId, range: NumberRange) {
        self.supplies.lock().insert(client, Supply::shared(range.start..range.end));
    }

    /// Drops the supply of an ended session.
    pub(crate) fn forget(&self, client: SessionId) {
        self.supplies.lock().remove(&client);
    }

    /// Returns a number that only `client` can use. Writes to the log only if the session needs another range.
    pub(crate) async fn issue(&self, client: SessionId) -> Result<u64, Failure> {
        let supply = Arc::clone(self.supplies.lock().entry(client).or_insert_with(|| Supply::shared(0..0)));
        let mut supply = supply.lock().await;
        loop {
            if let Some(number) = supply.unissued.next() {
                return Ok(number);
            }
            let range_length = (supply.range_length * RANGE_GROWTH).min(RANGE_LENGTH_LIMIT);
            let unissued = self.add_range(client, range_length).await.inspect_err(|_| self.forget(client))?;
            *supply = Supply { unissued, range_length };
        }
    }

    async fn add_range(&self, client: SessionId, length: u64) -> Result<Range<u64>, Failure> {
        let Range { start, end } = self.serials.range(length).await?;
        self.ledger.transact(|session| plan_range(session, client, NumberRange { start, end })).await?;
        Ok(start..end)
    }
}

/// Adds `range` to the record of `client`, and drops the oldest range beyond the limit.
fn plan_range(session: &mut StoreSession, client: SessionId, range: NumberRange) -> Result<(), Failure> {
    let at = keys::session(client);
    let found = State(session).message::<SessionRecord>(&at)?;
    let mut record = found.ok_or_else(|| Refusal::SessionExpired { session: client.to_string() })?.record;
    record.file_numbers.push(range);
    if record.file_numbers.len() > RANGES_LIMIT {
        let NumberRange { start, end } = record.file_numbers.remove(0);
        for list in 0..(end - start).div_ceil(NUMBERS_PER_LIST) {
            session.delete(keys::used_numbers(client, start + list * NUMBERS_PER_LIST));
        }
    }
    session.put(at, encode(&record));
    Ok(())
}

/// Marks `number` as used and returns true, if it was issued to `client` and no file has had it. The command must then
/// create the file.
pub(crate) fn claim_file_number(
    session: &mut StoreSession,
    client: SessionId,
    number: u64,
) -> Result<bool, StateError> {
    // A condition on the list would serialize a session's commits. That on the file's record excludes a second claim.
    let view = session.view();
    let Some(found) = State(view).message::<SessionRecord>(&keys::session(client))? else { return Ok(false) };
    let ranges = found.record.file_numbers;
    let Some(range) = ranges.iter().find(|range| (range.start..range.end).contains(&number)) else { return Ok(false) };
    let position = (number - range.start) % NUMBERS_PER_LIST;
    let list = keys::used_numbers(client, number - position);
    let position = u8::try_from(position).expect("a list has fewer than 256 numbers");
    let is_used = view.get(&list)?.is_some_and(|used| used.value.contains(&position));
    if is_used || State(session).exists(&keys::file(number))? {
        return Ok(false);
    }
    // Masters of every state format can apply an append, unlike an addition.
    session.append(list, vec![position]);
    Ok(true)
}
