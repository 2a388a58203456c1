//! Locates each write in the get responses, to prune the search.
//!
//! A unique token appears at only one offset, which determines the value after its write. No other order needs to be
//! tried.

use std::collections::HashMap;

use crate::history::{Action, Operation};

/// The position of a write in the get responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WritePosition {
    /// The write may appear anywhere.
    Unknown,
    /// No response contains the write, so no response contains a later append either, until the next put.
    Nowhere,
    /// The first `end` bytes of the response to operation `get` are the value right after this write.
    Within { get: usize, end: usize },
}

/// Returns the position of each operation's write.
///
/// All positions are unknown unless responses can be split into tokens. That requires all writes to be distinct and to
/// end with the same delimiter byte, which occurs nowhere else.
pub(super) fn positions(operations: &[&Operation]) -> Vec<WritePosition> {
    let unknown = vec![WritePosition::Unknown; operations.len()];
    let mut written: HashMap<&[u8], usize> = HashMap::new();
    let mut ending = None;
    for (number, operation) in operations.iter().enumerate() {
        let (Action::Put(text) | Action::Append(text)) = &operation.action else { continue };
        let Some((last, rest)) = text.split_last() else { return unknown };
        let ends_alike = *ending.get_or_insert(*last) == *last && !rest.contains(last);
        if !ends_alike || written.insert(text, number).is_some() {
            return unknown;
        }
    }
    let Some(ending) = ending else { return unknown };
    let mut positions = unknown;
    for number in written.values() {
        positions[*number] = WritePosition::Nowhere;
    }
    for (get, operation) in operations.iter().enumerate() {
        let Some(response) = operation.response.as_ref().filter(|_| operation.action == Action::Get) else { continue };
        let mut end = 0;
        for text in response.value.split_inclusive(|byte| *byte == ending) {
            end += text.len();
            if let Some(number) = written.get(text) {
                positions[*number] = WritePosition::Within { get, end };
            }
        }
    }
    positions
}
