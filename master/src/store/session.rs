//! Optimistic transactions: the reads and buffered writes of one commit.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::concat::concat;
use super::{COMMAND_LIMIT_BYTES, Command, Expected, ReadError, Versioned, View};

/// Placeholder version of a value that the session has written but not committed.
pub(crate) const UNCOMMITTED: u64 = u64::MAX;

/// An optimistic transaction: buffered writes over a [`View`], visible only to this session until they are committed.
///
/// Each key that is read becomes a commit condition. The command therefore applies only if none of those keys has
/// changed.
pub struct StoreSession {
    view: Box<dyn View>,
    /// The version of each key that was read, or `None` if the key was absent.
    read: Mutex<BTreeMap<Bytes, Option<u64>>>,
    conditions: Vec<(Bytes, Expected)>,
    /// The prefixes whose records must be unchanged. The keys under them need no conditions of their own.
    prefixes: Vec<Bytes>,
    writes: BTreeMap<Bytes, Write>,
    writes_at_index: Vec<(Bytes, Bytes)>,
    /// The size of `writes` and `writes_at_index`.
    written_bytes: usize,
    additions: Command,
}

/// A buffered write to one key.
#[derive(Clone)]
enum Write {
    Put(Bytes),
    Delete,
    Append(Bytes),
}

impl Write {
    fn value_bytes(&self) -> usize {
        match self {
            Self::Put(value) | Self::Append(value) => value.len(),
            Self::Delete => 0,
        }
    }
}

impl StoreSession {
    /// Starts an empty session over `view`.
    pub fn new(view: Box<dyn View>) -> Self {
        Self {
            view,
            read: Mutex::default(),
            conditions: Vec::new(),
            prefixes: Vec::new(),
            writes: BTreeMap::new(),
            writes_at_index: Vec::new(),
            written_bytes: 0,
            additions: Command::new(),
        }
    }

    /// Returns the underlying view. Reads from it ignore the session's writes and add no commit condition.
    pub fn view(&self) -> &dyn View {
        &*self.view
    }

    /// Writes a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.write(key.into(), Write::Put(value.into()));
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.write(key.into(), Write::Delete);
    }

    /// Appends to a key's value.
    pub fn append(&mut self, key: impl Into<Bytes>, suffix: impl Into<Bytes>) {
        let (key, suffix) = (key.into(), suffix.into());
        let write = match self.writes.get(&key) {
            None => Write::Append(suffix),
            Some(Write::Append(before)) => Write::Append(concat(before, &suffix)),
            Some(Write::Put(before)) => Write::Put(concat(before, &suffix)),
            Some(Write::Delete) => Write::Put(suffix),
        };
        self.write(key, write);
    }

    fn write(&mut self, key: Bytes, write: Write) {
        let key_bytes = key.len();
        self.written_bytes += key_bytes + write.value_bytes();
        self.written_bytes -= self.writes.insert(key, write).map_or(0, |replaced| key_bytes + replaced.value_bytes());
    }

    /// Writes the key made of `prefix` and the commit's big-endian log index. The session's reads do not see this
    /// write, because the index is not yet known.
    pub fn put_at_index(&mut self, prefix: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (prefix, value): (Bytes, Bytes) = (prefix.into(), value.into());
        debug_assert!(
            self.writes_at_index.iter().all(|(other, _)| *other != prefix),
            "a second write with this prefix would overwrite the first"
        );
        self.written_bytes += prefix.len() + value.len();
        self.writes_at_index.push((prefix, value));
    }

    /// Adds to a counter when the command applies, so that concurrent commands do not conflict. The command fails if
    /// the sum exceeds `limit`. The session's reads do not see the addition.
    pub fn add(&mut self, key: impl Into<Bytes>, amount: i64, limit: Option<i64>) {
        self.additions.add(key, amount, limit);
    }

    /// Returns the version that `key` had before the session's writes, and makes it a commit condition.
    pub fn committed_version(&self, key: &[u8]) -> Result<Option<u64>, ReadError> {
        let known = self.read.lock().get(key).copied().or_else(|| self.is_under_prefix(key).then_some(None));
        known.map_or_else(|| Ok(self.read(key)?.map(|found| found.version)), Ok)
    }

    /// Adds an explicit commit condition.
    pub fn require(&mut self, key: impl Into<Bytes>, expected: Expected) {
        self.conditions.push((key.into(), expected));
    }

    /// Requires that no record under `prefix` is created, changed or deleted before the commit. `records` must be all
    /// records that the view has under it. Needs state format 4.
    pub fn require_prefix(&mut self, prefix: Bytes, records: impl ExactSizeIterator<Item = (Bytes, u64)>) {
        let expected = Expected::PrefixUnchanged { records: records.len() as u64, since: self.view.applied_index() };
        self.read.get_mut().extend(records.map(|(key, version)| (key, Some(version))));
        self.require(prefix.clone(), expected);
        self.prefixes.push(prefix);
    }

    fn is_under_prefix(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Forgets the reads of keys under the required prefixes.
    fn drop_prefix_reads(&mut self) {
        for prefix in self.prefixes.drain(..) {
            self.read.get_mut().retain(|key, _| !key.starts_with(&prefix));
        }
    }

    /// Returns the keys that the session writes or deletes.
    pub(crate) fn written_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.writes.keys()
    }

    /// Returns the prefixes given to [`Self::put_at_index`].
    pub(crate) fn prefixes_written_at_index(&self) -> impl Iterator<Item = &Bytes> {
        self.writes_at_index.iter().map(|(prefix, _)| prefix)
    }

    /// Returns the combined size of the keys and values of the buffered writes, except for additions to counters.
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Returns the factor by which the command must shrink to fit in `budget_bytes` and in the store's limit, or 1 if
    /// it fits. The budget excludes the largest write, which a command with less work might need too.
    pub(crate) fn excess_factor(&self, budget_bytes: usize) -> usize {
        let read_bytes: usize = self.read.lock().keys().map(Bytes::len).sum();
        let (total, largest) = (read_bytes + self.written_bytes(), self.write_sizes().max().unwrap_or(0));
        (total - largest).div_ceil(budget_bytes).max(total.div_ceil(COMMAND_LIMIT_BYTES)).max(1)
    }

    fn write_sizes(&self) -> impl Iterator<Item = usize> {
        let written = self.writes.iter().map(|(key, write)| key.len() + write.value_bytes());
        written.chain(self.writes_at_index.iter().map(|(prefix, value)| prefix.len() + value.len()))
    }

    /// Discards all writes and explicit conditions. Keys that were read remain conditions, except for those under a
    /// required prefix.
    pub fn discard(&mut self) {
        self.drop_prefix_reads();
        self.conditions.clear();
        self.writes.clear();
        self.writes_at_index.clear();
        self.written_bytes = 0;
        self.additions = Command::new();
    }

    /// Runs `step`, and discards its writes if it fails. Its conditions stay.
    pub(crate) fn attempt<T, E>(&mut self, step: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let before = (self.writes.clone(), self.writes_at_index.clone(), self.additions.clone(), self.written_bytes);
        step(self).inspect_err(|_| (self.writes, self.writes_at_index, self.additions, self.written_bytes) = before)
    }

    /// Returns true if the session has buffered writes.
    pub fn has_writes(&self) -> bool {
        !self.writes.is_empty() || !self.writes_at_index.is_empty() || !self.additions.is_empty()
    }

    /// Builds the command: conditions first, then one write per key.
    pub fn into_command(mut self) -> Command {
        self.drop_prefix_reads();
        let mut read = self.read.into_inner();
        let mut command = Command::new();
        for (key, expected) in self.conditions {
            command.require(key, expected);
        }
        let mut writes = Command::new();
        for (key, write) in self.writes {
            let expected = read.remove(&key).map(unchanged);
            match (write, expected) {
                (Write::Put(value), Some(expected)) => {
                    writes.put_if(key, value, expected);
                }
                (Write::Put(value), None) => {
                    writes.put(key, value);
                }
                (Write::Delete, expected) => {
                    require_if_read(&mut command, &key, expected);
                    writes.delete(key);
                }
                (Write::Append(suffix), expected) => {
                    require_if_read(&mut command, &key, expected);
                    writes.append(key, suffix);
                }
            }
        }
        for (key, version) in read {
            command.require(key, unchanged(version));
        }
        for (prefix, value) in self.writes_at_index {
            writes.put_at_index(prefix, value);
        }
        command.extend(writes);
        command.extend(self.additions);
        command
    }

    fn read(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        let found = self.view.get(key)?;
        let version = found.as_ref().map(|found| found.version);
        self.read.lock().insert(Bytes::copy_from_slice(key), version);
        Ok(found)
    }
}

impl View for StoreSession {
    fn applied_index(&self) -> u64 {
        self.view.applied_index()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        match self.writes.get(key) {
            None => self.read(key),
            Some(Write::Append(suffix)) => Ok(Some(appended(self.read(key)?, suffix))),
            Some(Write::Put(value)) => Ok(Some(uncommitted(value.clone()))),
            Some(Write::Delete) => Ok(None),
        }
    }

    /// Scans a key range. Unlike [`Self::get`], it adds no commit conditions.
    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        if start >= end {
            return Ok(Vec::new());
        }
        let range = Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end);
        let own: Vec<_> = self.writes.range(range).collect();
        // Read extra keys, in case the session has deleted some.
        let below = self.view.scan(start, end, limit.saturating_add(own.len()))?;
        let mut found: BTreeMap<Bytes, Versioned> = below.into_iter().collect();
        for (key, write) in own {
            match write {
                Write::Put(value) => found.insert(key.clone(), uncommitted(value.clone())),
                Write::Append(suffix) => found.insert(key.clone(), appended(self.view.get(key)?, suffix)),
                Write::Delete => found.remove(key),
            };
        }
        Ok(found.into_iter().take(limit).collect())
    }
}

fn require_if_read(command: &mut Command, key: &Bytes, expected: Option<Expected>) {
    if let Some(expected) = expected {
        command.require(key.clone(), expected);
    }
}

fn unchanged(version: Option<u64>) -> Expected {
    version.map_or(Expected::Absent, Expected::Version)
}

fn uncommitted(value: Bytes) -> Versioned {
    Versioned { version: UNCOMMITTED, value }
}

fn appended(before: Option<Versioned>, suffix: &[u8]) -> Versioned {
    uncommitted(concat(&before.map_or_default(|before| before.value), suffix))
}
