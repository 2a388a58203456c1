//! Cursors over the current entries and the former versions of keys, in key order.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::state::failure::StateError;
use crate::state::history::Version;
use crate::state::{State, Stored, damaged, decode_key, keys};

/// Number of records read from the store at a time.
const SCAN_BATCH: usize = 1024;

/// A cursor over the records under a prefix.
struct RecordCursor<'a> {
    state: State<'a>,
    prefix: Vec<u8>,
    /// The start of the next batch, or `None` after the last.
    next: Option<Bytes>,
    buffered: VecDeque<(Bytes, Stored<Bytes>)>,
}

impl<'a> RecordCursor<'a> {
    fn new(state: State<'a>, prefix: Vec<u8>, start: Bytes) -> Self {
        Self { state, prefix, next: Some(start), buffered: VecDeque::new() }
    }

    fn peek(&mut self) -> Result<Option<&(Bytes, Stored<Bytes>)>, StateError> {
        if let Some(start) = self.next.take_if(|_| self.buffered.is_empty()) {
            self.buffered = self.state.page(&self.prefix, &start, SCAN_BATCH)?.into();
            let last = self.buffered.back().filter(|_| self.buffered.len() == SCAN_BATCH);
            self.next = last.map(|(at, _)| keys::successor(at));
        }
        Ok(self.buffered.front())
    }

    /// Skips all records before `start`, without reading those that are not buffered yet.
    fn seek(&mut self, start: Bytes) {
        while self.buffered.pop_front_if(|(at, _)| *at < start).is_some() {}
        self.next = self.next.take().map(|next| next.max(start));
    }
}

/// A cursor over the entries of the keys with a prefix.
pub(super) struct EntryCursor<'a>(RecordCursor<'a>);

impl<'a> EntryCursor<'a> {
    /// Starts after the key `after`, which may be empty.
    pub(super) fn new(state: State<'a>, prefix: &str, after: &str) -> Self {
        let start = keys::successor(&[keys::KEYS, after.as_bytes()].concat());
        Self(RecordCursor::new(state, [keys::KEYS, prefix.as_bytes()].concat(), start))
    }

    /// Returns the next key without advancing.
    pub(super) fn peek(&mut self) -> Result<Option<&str>, StateError> {
        Ok(self.0.peek()?.map(|(at, _)| decode_key(at)).transpose()?)
    }

    /// Returns the record of `key` if it is the next one, and advances past it.
    pub(super) fn take(&mut self, key: &str) -> Option<(Bytes, Stored<Bytes>)> {
        self.0.buffered.pop_front_if(|(at, _)| &at[keys::KEYS.len()..] == key.as_bytes())
    }
}

/// A cursor over the keys with a prefix that have former versions.
pub(super) struct VersionCursor<'a>(RecordCursor<'a>);

impl<'a> VersionCursor<'a> {
    /// Starts after the key `after`, which may be empty.
    pub(super) fn new(state: State<'a>, prefix: &str, after: &str) -> Self {
        Self(RecordCursor::new(
            state,
            [keys::HISTORY, prefix.as_bytes()].concat(),
            keys::end_of(&keys::versions(after)),
        ))
    }

    /// Returns the next key without advancing.
    pub(super) fn peek(&mut self) -> Result<Option<&str>, StateError> {
        let Some((at, _)) = self.0.peek()? else { return Ok(None) };
        Ok(Some(keys::parse_version(at).ok_or_else(|| damaged(at, &"the record's key names no version"))?.0))
    }

    /// Returns the newest version of `key` that began at or before log index `through`. `key` must not sort after the
    /// next key.
    pub(super) fn newest(&mut self, key: &str, through: u64) -> Result<Option<Version>, StateError> {
        self.0.seek(keys::version(key, through));
        let found = self.0.peek()?.filter(|(at, _)| keys::parse_version(at).is_some_and(|(found, _)| found == key));
        Ok(found.map(|(at, stored)| Version::decode(at, stored)).transpose()?)
    }

    /// Advances past all versions of `key`.
    pub(super) fn skip(&mut self, key: &str) {
        self.0.seek(keys::end_of(&keys::versions(key)));
    }
}
