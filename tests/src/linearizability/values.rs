use std::collections::HashMap;

use bytes::Bytes;

/// The ID of an interned value, which is identified by the sequence of writes that produced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ValueId(u32);

/// The value of a key before its first write.
pub(super) const EMPTY: ValueId = ValueId(0);
/// A placeholder for any value that is not a prefix of a response.
pub(super) const UNOBSERVED: ValueId = ValueId(1);

/// The interned values of a search. Each value is stored once, as a parent value plus a suffix.
#[derive(Debug)]
pub(super) struct Values {
    nodes: Vec<ValueNode>,
    known: HashMap<(ValueId, Bytes), ValueId>,
    compared: HashMap<(ValueId, usize), bool>,
    prefixes: HashMap<(ValueId, usize), bool>,
}

#[derive(Debug)]
struct ValueNode {
    from: ValueId,
    added: Bytes,
    size_bytes: usize,
}

impl Values {
    pub(super) fn new() -> Self {
        let empty = ValueNode { from: EMPTY, added: Bytes::new(), size_bytes: 0 };
        let unread = ValueNode { from: EMPTY, added: Bytes::new(), size_bytes: usize::MAX };
        Self { nodes: vec![empty, unread], known: HashMap::new(), compared: HashMap::new(), prefixes: HashMap::new() }
    }

    /// Returns the ID of `value` with `added` appended.
    pub(super) fn append(&mut self, value: ValueId, added: &Bytes) -> ValueId {
        if added.is_empty() {
            return value;
        }
        if let Some(known) = self.known.get(&(value, added.clone())) {
            return *known;
        }
        let id = ValueId(u32::try_from(self.nodes.len()).expect("too many distinct values in one search"));
        let size_bytes = self.nodes[value.0 as usize].size_bytes.saturating_add(added.len());
        self.nodes.push(ValueNode { from: value, added: added.clone(), size_bytes });
        self.known.insert((value, added.clone()), id);
        id
    }

    /// Returns true if `value` equals `response`, the response to operation `number`. Caches the result.
    pub(super) fn equals_response(&mut self, value: ValueId, number: usize, response: &[u8]) -> bool {
        if let Some(known) = self.compared.get(&(value, number)) {
            return *known;
        }
        let equal = self.equals(value, response);
        self.compared.insert((value, number), equal);
        equal
    }

    /// Returns true if `value` is a prefix of `response`, the response to operation `number`. Caches the result.
    pub(super) fn is_prefix_of_response(&mut self, value: ValueId, number: usize, response: &[u8]) -> bool {
        if let Some(known) = self.prefixes.get(&(value, number)) {
            return *known;
        }
        let size_bytes = self.nodes[value.0 as usize].size_bytes;
        let leads = response.get(..size_bytes).is_some_and(|start| self.equals(value, start));
        self.prefixes.insert((value, number), leads);
        leads
    }

    /// Returns true if `value` equals the first `end` bytes of `response`, the response to operation `number`.
    pub(super) fn ends_at(&mut self, value: ValueId, end: usize, number: usize, response: &[u8]) -> bool {
        self.nodes[value.0 as usize].size_bytes == end && self.is_prefix_of_response(value, number, response)
    }

    fn equals(&self, mut value: ValueId, mut response: &[u8]) -> bool {
        while value != EMPTY {
            let nodes = &self.nodes[value.0 as usize];
            if nodes.size_bytes != response.len() {
                return false;
            }
            let Some(rest) = response.strip_suffix(&*nodes.added) else { return false };
            (value, response) = (nodes.from, rest);
        }
        response.is_empty()
    }
}
