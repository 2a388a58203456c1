//! Finds the work of background jobs without polling. A scan of a queue would cost as much as the tombstones of its
//! finished records, and as the records that are only waiting.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::{Ledger, stopping};
use crate::state::{State, Stored, keys};
use crate::store::{View, WriteWatch};

/// Maximum number of written keys, and of keys to retry, that a backlog remembers. Another pass finds the rest.
const KEYS_LIMIT: usize = if cfg!(test) { 256 } else { 16_384 };
/// Maximum number of retried records in a batch.
pub(crate) const RETRIES_PER_BATCH: usize = 128;

impl Ledger {
    /// Subscribes to the changes of the records under `prefix`.
    pub(crate) fn watch(&self, prefix: &'static [u8]) -> WriteWatch {
        self.changes().watches.subscribe(prefix, 0)
    }
}

/// The records under a prefix that a job has not seen yet. It returns each record once, and again only after a write,
/// a [retry](Self::retry) or a [restart](Self::restart).
pub(crate) struct Backlog {
    ledger: Ledger,
    prefix: &'static [u8],
    written: WriteWatch,
    /// The position and the end of the pass over all records.
    from: Bytes,
    end: Bytes,
    is_passing: bool,
    wants_pass: bool,
    /// The keys to retry in this turn and in the next.
    retries: [BTreeSet<Bytes>; 2],
}

/// Records of a [`Backlog`], and the view that they come from.
pub(crate) struct Batch {
    pub view: Box<dyn View>,
    pub records: BTreeMap<Bytes, Stored<Bytes>>,
}

impl Backlog {
    /// Creates a backlog of all present and future records under `prefix`.
    pub(crate) fn new(ledger: &Ledger, prefix: &'static [u8]) -> Self {
        Self { end: keys::end_of(prefix), ..Self::in_order(ledger, prefix) }
    }

    /// Creates a backlog of records that become due in the order of their keys, through [`Self::extend_to`].
    pub(crate) fn in_order(ledger: &Ledger, prefix: &'static [u8]) -> Self {
        let written = ledger.changes().watches.subscribe(prefix, KEYS_LIMIT);
        let (ledger, from, retries) = (ledger.clone(), Bytes::from_static(prefix), Default::default());
        Self { ledger, prefix, written, end: from.clone(), from, is_passing: true, wants_pass: false, retries }
    }

    /// Adds the records before `end`.
    pub(crate) fn extend_to(&mut self, end: Bytes) {
        self.end = end;
    }

    /// Has all records returned again, after the current pass.
    pub(crate) fn restart(&mut self) {
        self.wants_pass = true;
    }

    /// Has a record returned again, in turn with the other retried ones.
    pub(crate) fn retry(&mut self, key: &[u8]) {
        if self.retries.iter().map(BTreeSet::len).sum::<usize>() < KEYS_LIMIT {
            self.retries[1].insert(Bytes::copy_from_slice(key));
        } else {
            self.restart();
        }
    }

    /// Retries those of the `attempted` records that still have the given version. Returns their number.
    pub(crate) fn retry_unchanged(&mut self, attempted: &[(Bytes, u64)]) -> usize {
        let view = self.ledger.view();
        let has_changed = |key: &Bytes, version| {
            view.as_ref().is_ok_and(|view| State(view.as_ref()).version(key).is_ok_and(|now| now != Some(version)))
        };
        let unchanged: Vec<_> = attempted.iter().filter(|(key, version)| !has_changed(key, *version)).collect();
        for (key, _) in &unchanged {
            self.retry(key);
        }
        unchanged.len()
    }

    /// Returns whether the last batch ended in the middle of a pass, or of a turn of the retried records.
    pub(crate) fn is_passing(&self) -> bool {
        self.is_passing || !self.retries[0].is_empty()
    }

    /// Returns up to `limit` written records, up to `limit` records of the pass, and some retried ones.
    pub(crate) async fn next_batch(&mut self, limit: usize) -> Result<Batch, Failure> {
        self.read(limit).await.inspect_err(|_| self.restart())
    }

    async fn read(&mut self, limit: usize) -> Result<Batch, Failure> {
        let (mut named, has_overflowed) = self.written.take_keys(&self.end, limit);
        self.wants_pass |= has_overflowed;
        if !self.is_passing && std::mem::take(&mut self.wants_pass) {
            self.from = Bytes::from_static(self.prefix);
        }
        if self.retries[0].is_empty() {
            self.retries.reverse();
        }
        named.extend(std::iter::from_fn(|| self.retries[0].pop_first()).take(RETRIES_PER_BATCH));
        let (view, from, end) = (self.ledger.view()?, self.from.clone(), self.end.clone());
        let is_empty = named.is_empty() && from >= end;
        let read = move || {
            let mut found = view.scan(&from, &end, limit)?;
            let next = found.get(limit - 1).map(|(last, _)| keys::successor(last));
            for key in named {
                found.extend(view.get(&key)?.map(|value| (key, value)));
            }
            let records = found.into_iter().map(|(key, at)| (key, Stored { version: at.version, record: at.value }));
            Ok::<_, StateError>((Batch { view, records: records.collect() }, next))
        };
        let found = if is_empty { read() } else { cairn_proto::spawn_blocking(read).await.map_err(|_| stopping())? };
        let (batch, next) = found?;
        self.is_passing = next.is_some();
        self.from = next.unwrap_or_else(|| self.end.clone());
        Ok(batch)
    }
}

impl Batch {
    /// Returns the key and version of each record.
    pub(crate) fn versions(&self) -> Vec<(Bytes, u64)> {
        self.records.iter().map(|(key, found)| (key.clone(), found.version)).collect()
    }
}

/// The first record under a prefix from a given key on. It is read again only after a change.
pub(crate) struct FirstRecord {
    ledger: Ledger,
    prefix: &'static [u8],
    changed: WriteWatch,
    /// The start of the last search, and its result.
    known: Option<(Bytes, Option<(Bytes, Bytes)>)>,
}

impl FirstRecord {
    pub(crate) fn new(ledger: &Ledger, prefix: &'static [u8]) -> Self {
        Self { ledger: ledger.clone(), prefix, changed: ledger.watch(prefix), known: None }
    }

    /// Returns the key and value of the first record at or after `start`.
    pub(crate) fn find(&mut self, start: Bytes) -> Result<Option<(Bytes, Bytes)>, StateError> {
        let has_changed = self.changed.take_change();
        let found = match self.known.take() {
            Some((searched, found)) if !has_changed && searched == start => found,
            _ => {
                let mut page = State(self.ledger.view()?.as_ref()).page(self.prefix, &start, 1)?;
                page.pop().map(|(key, found)| (key, found.record))
            }
        };
        self.known = Some((start, found.clone()));
        Ok(found)
    }

    /// Returns whether any record exists.
    pub(crate) fn exists(&mut self) -> Result<bool, StateError> {
        Ok(self.find(Bytes::new())?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::{BTreeSet, Backlog, KEYS_LIMIT, Ledger};
    use crate::store::Command;

    fn key(number: usize) -> String {
        format!("kv/{number:04}")
    }

    async fn write(ledger: &Ledger, numbers: Range<usize>) {
        let mut command = Command::new();
        for number in numbers {
            command.put(key(number), "");
        }
        ledger.commit(command).await.unwrap();
    }

    /// Returns the number of distinct records until the backlog is empty.
    async fn drain(backlog: &mut Backlog) -> usize {
        let mut keys = BTreeSet::new();
        loop {
            let records = backlog.next_batch(7).await.unwrap().records;
            if records.is_empty() {
                return keys.len();
            }
            keys.extend(records.into_keys());
        }
    }

    #[tokio::test]
    async fn record_is_due_before_the_end_even_if_it_is_written_later() {
        let ledger = crate::fakes::ledger();
        let mut backlog = Backlog::in_order(&ledger, b"kv/");
        write(&ledger, 5..20).await;
        backlog.extend_to(key(10).into());
        assert_eq!(drain(&mut backlog).await, 5);
        write(&ledger, 0..2).await;
        backlog.extend_to(key(11).into());
        assert_eq!(drain(&mut backlog).await, 3);
    }

    #[tokio::test]
    async fn record_returns_only_after_a_write_a_retry_or_a_restart() {
        let ledger = crate::fakes::ledger();
        write(&ledger, 0..20).await;
        let mut backlog = Backlog::new(&ledger, b"kv/");
        assert_eq!((drain(&mut backlog).await, drain(&mut backlog).await), (20, 0));
        write(&ledger, 19..22).await;
        backlog.retry(key(3).as_bytes());
        assert_eq!(drain(&mut backlog).await, 4);
        backlog.restart();
        assert_eq!(drain(&mut backlog).await, 22);
    }

    #[tokio::test]
    async fn no_record_is_missed_beyond_the_limit_of_remembered_keys() {
        let (ledger, count) = (crate::fakes::ledger(), 2 * KEYS_LIMIT);
        let mut backlog = Backlog::new(&ledger, b"kv/");
        assert_eq!(drain(&mut backlog).await, 0);
        write(&ledger, 0..count).await;
        assert_eq!(drain(&mut backlog).await, count);
        (0..count).for_each(|number| backlog.retry(key(number).as_bytes()));
        assert_eq!(drain(&mut backlog).await, count);
    }
}
