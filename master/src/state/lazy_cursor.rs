//! A cursor for listings that merge tables and skip subdirectories.

use bytes::Bytes;

use crate::state::failure::StateError;
use crate::state::{State, keys};
use crate::store::{Cursor, Versioned};

/// A cursor that moves only forward, and only when its next record is needed.
pub(crate) struct LazyCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    /// The record at the cursor, or `None` at the end. Meaningless before the first seek.
    current: Option<(Bytes, Versioned)>,
    is_started: bool,
}

impl<'a> LazyCursor<'a> {
    pub(crate) fn new(state: State<'a>, records: &[u8], prefix: &str) -> Self {
        let end = keys::end_of(&[records, prefix.as_bytes()].concat());
        Self { cursor: state.0.cursor(end), current: None, is_started: false }
    }

    /// Returns the first record at or after `start`.
    pub(crate) fn at(&mut self, start: &[u8]) -> Result<Option<&(Bytes, Versioned)>, StateError> {
        match &self.current {
            None if self.is_started => {}
            Some((at, _)) if at.as_ref() >= start => {}
            Some((at, _)) if start.strip_suffix(&[0]) == Some(at) => self.current = self.cursor.advance()?,
            _ => (self.current, self.is_started) = (self.cursor.seek(start)?, true),
        }
        Ok(self.current.as_ref())
    }
}
