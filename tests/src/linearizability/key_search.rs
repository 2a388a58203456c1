use std::collections::HashSet;

use bytes::Bytes;

use super::NotLinearizable;
use super::values::{EMPTY, UNOBSERVED, ValueId, Values};
use super::write_position::{WritePosition, positions};
use crate::history::{Action, Operation};

/// A request or response event in the doubly linked list of operations that are not yet ordered.
#[derive(Debug, Clone, Copy)]
struct Event {
    operation: usize,
    is_response: bool,
    previous: usize,
    next: usize,
}

/// The index of the sentinel that precedes the first event and follows the last.
const SENTINEL: usize = 0;

/// A backtracking search for a valid order of the operations on one key.
pub(super) struct KeySearch<'h> {
    key: &'h str,
    operations: Vec<&'h Operation>,
    events: Vec<Event>,
    /// The index of each operation's request event. `response_events` holds the index of its response event.
    request_events: Vec<usize>,
    response_events: Vec<Option<usize>>,
    values: Values,
    /// The position of each operation's write in the get responses.
    positions: Vec<WritePosition>,
    /// The current partial order: each operation with the value that preceded it.
    order: Vec<(usize, ValueId)>,
    /// The XOR of the hashes of the ordered operations, which identifies that set.
    placed: u128,
    responses_left: usize,
    /// The number of puts that are not yet ordered.
    puts_left: usize,
}

impl<'h> KeySearch<'h> {
    pub(super) fn new(key: &'h str, operations: Vec<&'h Operation>) -> Self {
        let mut timestamps: Vec<(u64, usize, bool)> = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            timestamps.push((operation.invoked_at, number, false));
            timestamps.extend(operation.response.as_ref().map(|response| (response.returned_at, number, true)));
        }
        timestamps.sort_unstable();
        let last = timestamps.len();
        let mut events = vec![Event { operation: usize::MAX, is_response: false, previous: last, next: 1.min(last) }];
        let (mut request_events, mut response_events) =
            (vec![SENTINEL; operations.len()], vec![None; operations.len()]);
        for (position, (_, operation, is_response)) in timestamps.into_iter().enumerate() {
            let here = position + 1;
            let next = if here == last { SENTINEL } else { here + 1 };
            events.push(Event { operation, is_response, previous: position, next });
            if is_response {
                response_events[operation] = Some(here);
            } else {
                request_events[operation] = here;
            }
        }
        let responses_left = response_events.iter().flatten().count();
        let puts_left = operations.iter().filter(|operation| is_put(operation)).count();
        let (values, positions, order) = (Values::new(), positions(&operations), Vec::new());
        Self {
            key,
            operations,
            events,
            request_events,
            response_events,
            values,
            positions,
            order,
            placed: 0,
            responses_left,
            puts_left,
        }
    }

    /// Searches for a valid order, taking at most `steps_limit` steps.
    pub(super) fn run(mut self, steps_limit: u64) -> Result<(), NotLinearizable> {
        let mut seen: HashSet<(u128, ValueId)> = HashSet::new();
        let mut value = EMPTY;
        let mut event = self.events[SENTINEL].next;
        let mut deepest = (0, None);
        let mut steps = 0;
        while self.responses_left > 0 {
            steps += 1;
            if steps > steps_limit {
                return Err(self.out_of_steps(steps_limit));
            }
            let Event { operation, is_response, next, .. } = self.events[event];
            if is_response {
                // An operation must be ordered before its response, and this one could not be, so backtrack.
                if deepest.1.is_none() || self.order.len() > deepest.0 {
                    deepest = (self.order.len(), Some(operation));
                }
                let Some((wrong, before)) = self.order.pop() else { return Err(self.violation(deepest)) };
                self.unplace(wrong);
                value = before;
                event = self.events[self.request_events[wrong]].next;
                continue;
            }
            match self.apply(operation, value) {
                Some(after) if seen.insert((self.placed ^ operation_hash(operation), after)) => {
                    self.order.push((operation, value));
                    self.place(operation);
                    value = after;
                    event = if self.is_dead_end(value) { self.first_response() } else { self.events[SENTINEL].next };
                }
                _ => event = next,
            }
        }
        Ok(())
    }

    /// Returns the value after applying the operation, or `None` if that contradicts a response.
    fn apply(&mut self, number: usize, value: ValueId) -> Option<ValueId> {
        let operation = self.operations[number];
        match (&operation.action, &operation.response) {
            (Action::Put(written), _) => self.write(number, EMPTY, written),
            (Action::Append(added), _) => self.write(number, value, added),
            (Action::Get, None) => Some(value),
            (Action::Get, Some(response)) => {
                self.values.equals_response(value, number, &response.value).then_some(value)
            }
        }
    }

    /// Returns `value` with `added` appended, or `None` if a get shows that the write was applied to a different value.
    fn write(&mut self, number: usize, value: ValueId, added: &Bytes) -> Option<ValueId> {
        let (get, end) = match self.positions[number] {
            WritePosition::Unknown => return Some(self.values.append(value, added)),
            WritePosition::Nowhere => return Some(UNOBSERVED),
            WritePosition::Within { get, end } => (get, end),
        };
        let after = self.values.append(value, added);
        let response = self.operations[get].response.as_ref()?;
        self.values.ends_at(after, end, get, &response.value).then_some(after)
    }

    /// Returns true if no puts remain and no appends can turn `value` into the response of the next get.
    fn is_dead_end(&mut self, value: ValueId) -> bool {
        if self.puts_left > 0 {
            return false;
        }
        let mut event = self.events[SENTINEL].next;
        while event != SENTINEL {
            let Event { operation: number, next, .. } = self.events[event];
            let operation = self.operations[number];
            if let (Action::Get, Some(response)) = (&operation.action, &operation.response) {
                return !self.values.is_prefix_of_response(value, number, &response.value);
            }
            event = next;
        }
        false
    }

    /// Returns the first response event in the list. Visiting that event makes the search backtrack.
    fn first_response(&self) -> usize {
        let mut event = self.events[SENTINEL].next;
        while !self.events[event].is_response {
            event = self.events[event].next;
        }
        event
    }

    fn place(&mut self, operation: usize) {
        self.placed ^= operation_hash(operation);
        self.unlink(self.request_events[operation]);
        self.puts_left -= usize::from(is_put(self.operations[operation]));
        if let Some(response) = self.response_events[operation] {
            self.unlink(response);
            self.responses_left -= 1;
        }
    }

    /// Undoes [`Self::place`] for the most recently placed operation.
    fn unplace(&mut self, operation: usize) {
        self.placed ^= operation_hash(operation);
        if let Some(response) = self.response_events[operation] {
            self.relink(response);
            self.responses_left += 1;
        }
        self.relink(self.request_events[operation]);
        self.puts_left += usize::from(is_put(self.operations[operation]));
    }

    fn unlink(&mut self, event: usize) {
        let Event { previous, next, .. } = self.events[event];
        self.events[previous].next = next;
        self.events[next].previous = previous;
    }

    fn relink(&mut self, event: usize) {
        let Event { previous, next, .. } = self.events[event];
        self.events[previous].next = event;
        self.events[next].previous = event;
    }

    fn violation(&self, (explained, stuck): (usize, Option<usize>)) -> NotLinearizable {
        let stuck = stuck.map_or_else(String::new, |number| self.operations[number].to_string());
        NotLinearizable::Violation { key: self.key.to_owned(), explained, total: self.operations.len(), stuck }
    }

    fn out_of_steps(&self, steps: u64) -> NotLinearizable {
        NotLinearizable::OutOfSteps { key: self.key.to_owned(), total: self.operations.len(), steps }
    }
}

fn is_put(operation: &Operation) -> bool {
    matches!(operation.action, Action::Put(_))
}

/// Returns a pseudorandom hash of an operation index. The XORs of two different sets collide with probability 2^-128.
fn operation_hash(operation: usize) -> u128 {
    let half = |salt: u64| {
        // The finalizer of splitmix64.
        let mut bits = (operation as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(salt);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        u128::from(bits ^ (bits >> 31))
    };
    half(0) << 64 | half(0xD1B5_4A32_D192_ED03)
}
