//! A history of the requests and responses of concurrent key-value clients.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// A request on one key. A key that was never written has the empty value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Reads the value.
    Get,
    /// Replaces the value.
    Put(Bytes),
    /// Appends to the value.
    Append(Bytes),
}

/// One operation as observed by its client. Timestamps come from a logical clock that all clients share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The ID of the client that sent the request.
    pub client: u64,
    /// The key that the request reads or writes.
    pub key: String,
    /// The requested action.
    pub action: Action,
    /// The logical time at which the request was sent.
    pub invoked_at: u64,
    /// The response. An operation without a response may take effect at any later time, or never.
    pub response: Option<Response>,
}

/// The response to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The logical time at which the response arrived.
    pub returned_at: u64,
    /// The value that a get returned. Empty for writes.
    pub value: Bytes,
}

/// A thread-safe recorder of client operations. Clones share the history.
#[derive(Debug, Clone, Default)]
pub struct History {
    operations: Arc<Mutex<HistoryState>>,
}

#[derive(Debug, Default)]
struct HistoryState {
    clock: u64,
    operations: Vec<Option<Operation>>,
}

/// A handle to an operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "an operation without a recorded response has an unknown outcome"]
pub struct OperationId(usize);

impl History {
    /// Records that a client is sending a request.
    pub fn invoke(&self, client: u64, key: &str, action: Action) -> OperationId {
        let mut recorded = self.operations.lock();
        let invoked_at = recorded.next_timestamp();
        recorded.operations.push(Some(Operation { client, key: key.to_owned(), action, invoked_at, response: None }));
        OperationId(recorded.operations.len() - 1)
    }

    /// Records the response to an operation.
    pub fn complete(&self, operation_id: OperationId, value: Bytes) {
        let mut recorded = self.operations.lock();
        let returned_at = recorded.next_timestamp();
        if let Some(operation) = &mut recorded.operations[operation_id.0] {
            operation.response = Some(Response { returned_at, value });
        }
    }

    /// Removes an operation that is known to have had no effect and that can never take effect.
    pub fn discard(&self, operation_id: OperationId) {
        self.operations.lock().operations[operation_id.0] = None;
    }

    /// Returns all operations recorded so far.
    pub fn operations(&self) -> Vec<Operation> {
        self.operations.lock().operations.iter().flatten().cloned().collect()
    }

    /// Returns the number of operations without a response.
    pub fn pending_count(&self) -> usize {
        self.operations.lock().operations.iter().flatten().filter(|operation| operation.response.is_none()).count()
    }

    /// Returns the number of operations with a response.
    pub fn completed_count(&self) -> usize {
        self.operations.lock().operations.iter().flatten().filter(|operation| operation.response.is_some()).count()
    }
}

impl HistoryState {
    fn next_timestamp(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, action, invoked_at, response } = self;
        write!(f, "client {client}, {key:?}: {action:?} sent at {invoked_at}, ")?;
        match response {
            None => write!(f, "no response"),
            Some(Response { returned_at, value }) if *action == Action::Get => {
                write!(f, "returned at {returned_at}: {:?}", String::from_utf8_lossy(value))
            }
            Some(Response { returned_at, .. }) => write!(f, "completed at {returned_at}"),
        }
    }
}
