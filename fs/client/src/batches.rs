//! Joins concurrent calls on single keys into one request, for commands that work on many keys.
//!
//! A call that a batch omits continues alone, so its errors, waits and retries stay its own. That is also the path with
//! masters of 0.7.0. Each call handles its response itself, so batches need no rules for caches or open segments.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::transport::{AnyMessage, WireMessage};
use cairn_proto::wire::batched_change::Call as Change;
use cairn_proto::wire::batched_change_result::Response as ChangeResponse;
use cairn_proto::wire::batched_read::Call as Read;
use cairn_proto::wire::batched_read_result::Result as ReadResult;
use cairn_proto::wire::batches_client::BatchesClient;
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{BATCH_CALLS_LIMIT, wire};
use futures_util::future::{BoxFuture, join};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::CallKind;

/// Maximum size of a call in a batch. A full batch then fits in one message.
const CALL_LIMIT_BYTES: usize = 16 << 10;
/// Time for which calls go alone after the masters have refused a batch.
const REFUSAL_PAUSE: Duration = Duration::from_mins(1);

tokio::task_local! {
    static QUEUES: Queues;
}

/// The result of a call in a batch, or `None` if the call must be sent alone.
type Joined = Option<Result<Bytes, ClientError>>;

/// The calls of one [`Client::in_batches`]. Each has a caller that waits, so the work's concurrency limits them.
#[derive(Clone)]
struct Queues {
    connection: Arc<Connection>,
    reads: mpsc::UnboundedSender<Queued<Read>>,
    changes: mpsc::UnboundedSender<Queued<Change>>,
}

struct Queued<C> {
    call: C,
    kind: CallKind,
    what: &'static str,
    caller: oneshot::Sender<Joined>,
}

impl Client {
    /// Runs `work`, and joins the lookups and the changes of keys that it sends concurrently through this client.
    ///
    /// The changes of one batch share a log index. Batches have the request context of this call, so `work` must not
    /// give its steps other origins.
    #[doc(hidden)]
    pub fn in_batches<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        let (queues, sending) = self.open_queues();
        let work = Box::pin(QUEUES.scope(queues, work));
        async move {
            // The batches are sent here and not by a caller, which its stream may leave unpolled.
            tokio::select! {
                biased;
                output = work => output,
                never = sending => match never {},
            }
        }
    }

    /// Returns new queues, and the future that sends their calls. One batch of each kind is in flight at a time, so
    /// the calls that arrive meanwhile form the next.
    fn open_queues(&self) -> (Queues, BoxFuture<'_, Infallible>) {
        let ((reads, mut queued_reads), (changes, mut queued_changes)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let connection = &*self.connection;
        let send_reads = async move {
            loop {
                connection.send_reads(next_batch(&mut queued_reads).await).await;
            }
        };
        let send_changes = async move {
            loop {
                connection.send_changes(next_batch(&mut queued_changes).await).await;
            }
        };
        let sending = async move {
            let (never, _): (Infallible, Infallible) = join(send_reads, send_changes).await;
            never
        };
        (Queues { connection: Arc::clone(&self.connection), reads, changes }, Box::pin(sending))
    }
}

/// Waits for at least two calls that their callers have sent together. Tells a single one to continue alone.
async fn next_batch<C>(queue: &mut mpsc::UnboundedReceiver<Queued<C>>) -> Vec<Queued<C>> {
    loop {
        let Some(first) = queue.recv().await else { return pending().await };
        let (mut batch, mut seen) = (vec![first], 0);
        // The work may need several polls to start all its calls.
        while seen < batch.len() && batch.len() < BATCH_CALLS_LIMIT {
            seen = batch.len();
            yield_now().await;
            batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(BATCH_CALLS_LIMIT - seen));
        }
        batch.retain(|queued| !queued.caller.is_closed());
        if batch.len() > 1 {
            return batch;
        }
        reply(batch, std::iter::empty());
    }
}

/// Gives the callers their `results`. Those that get none continue alone.
fn reply<C>(batch: Vec<Queued<C>>, mut results: impl Iterator<Item = Joined>) {
    for queued in batch {
        // A caller that was cancelled needs no result.
        drop(queued.caller.send(results.next().flatten()));
    }
}

impl Connection {
    /// Sends a call in a batch, if it is a part of [`Client::in_batches`] and a batch can have it.
    pub(crate) async fn join_batch(
        &self,
        kind: CallKind,
        what: &'static str,
        path: &'static str,
        request: impl FnOnce() -> AnyMessage,
    ) -> Joined {
        let queues = QUEUES.try_with(Queues::clone).ok().filter(|it| std::ptr::eq(&raw const *it.connection, self))?;
        // A mount checks the permissions of each call that it relays.
        if self.masters.relay.get().is_some()
            || self.batches_from(kind).lock().is_some_and(|from| Instant::now() < from)
        {
            return None;
        }
        let message = Some(request().to_bytes()).filter(|message| message.len() <= CALL_LIMIT_BYTES)?;
        let (caller, result) = oneshot::channel();
        if kind == CallKind::Mutation {
            queues.changes.send(Queued { call: change_of(path, message)?, kind, what, caller }).ok()?;
            let why = || "its batch was cancelled".to_owned();
            result.await.unwrap_or_else(|_| Some(Err(ClientError::OutcomeUnknown { what, why: why() })))
        } else {
            queues.reads.send(Queued { call: read_of(path, message)?, kind, what, caller }).ok()?;
            result.await.ok()?
        }
    }

    fn batches_from(&self, kind: CallKind) -> &Mutex<Option<Instant>> {
        if kind == CallKind::Mutation { &self.change_batches_from } else { &self.read_batches_from }
    }

    async fn send_reads(&self, batch: Vec<Queued<Read>>) {
        let has = |kind: &CallKind| batch.iter().any(|queued| queued.kind == *kind);
        let kind = [CallKind::Scan, CallKind::Idempotent].into_iter().find(has).unwrap_or(CallKind::Overview);
        let reads = batch.iter().map(|queued| wire::BatchedRead { call: Some(queued.call.clone()) }).collect();
        let (call, request) = (self.call(kind, batch[0].what), wire::ReadKeysRequest { reads });
        let joined = |result: wire::BatchedReadResult| match result.result? {
            ReadResult::Response(response) => Some(Ok(response)),
            ReadResult::MissingKey(key) => Some(Err(ClientError::KeyNotFound { key })),
        };
        match self.masters.call(call, BatchesClient::READ_KEYS, request).await {
            Ok(response) => reply(batch, response.results.into_iter().map(joined)),
            Err(error) => self.fail_batch(batch, error.into_client_error(call.what)),
        }
    }

    async fn send_changes(&self, batch: Vec<Queued<Change>>) {
        let changes: Vec<_> = batch.iter().map(|it| wire::BatchedChange { call: Some(it.call.clone()) }).collect();
        let request = |id| wire::ChangeKeysRequest { request: Some(id), changes: changes.clone() };
        let joined = |result: wire::BatchedChangeResult| Some(Ok(encode(&result.response?)));
        match self.mutate(batch[0].what, BatchesClient::CHANGE_KEYS, request).await {
            Ok(response) if response.results.len() == batch.len() => {
                reply(batch, response.results.into_iter().map(joined));
            }
            Ok(_) => self.fail_batch(batch, ClientError::invalid_response("the batch lacks results")),
            Err(error) => self.fail_batch(batch, error),
        }
    }

    /// Lets the calls of a refused batch continue alone. Without a definite response, they all fail.
    fn fail_batch<C>(&self, batch: Vec<Queued<C>>, error: ClientError) {
        if matches!(error, ClientError::Refused { .. }) {
            *self.batches_from(batch[0].kind).lock() = Some(Instant::now() + REFUSAL_PAUSE);
        }
        let is_unknown = error.is_no_answer() || matches!(error, ClientError::Protocol { .. });
        reply(batch, std::iter::repeat(is_unknown.then_some(Err(error))));
    }
}

/// Selects the variant for the method with `$path`, and decodes `$message` into it.
macro_rules! call_of {
    ($path:ident, $message:ident, $($method:expr => $variant:path,)+) => {
        match $path {
            $(path if path == $method.path() => WireMessage::read_from($message).ok().map($variant),)+
            _ => None,
        }
    };
}

fn read_of(path: &str, message: Bytes) -> Option<Read> {
    call_of!(
        path,
        message,
        MetadataClient::LOOK_UP => Read::LookUp,
        MetadataClient::LIST => Read::List,
        DirectoriesClient::FIND_NAME => Read::FindName,
        DirectoriesClient::LIST_DIRECTORY => Read::ListDirectory,
        HistoryClient::LIST_VERSIONS => Read::ListVersions,
    )
}

fn change_of(path: &str, message: Bytes) -> Option<Change> {
    call_of!(
        path,
        message,
        MetadataClient::DELETE => Change::Delete,
        MetadataClient::COMMIT_BLOB => Change::CommitBlob,
        MetadataClient::SET_ATTRIBUTES => Change::SetAttributes,
        MetadataClient::RENAME => Change::Rename,
        MetadataClient::CHANGE_NAMES => Change::ChangeNames,
        DirectoriesClient::REMOVE_DIRECTORY => Change::RemoveDirectory,
        HistoryClient::RESTORE_VERSION => Change::RestoreVersion,
        HistoryClient::PURGE => Change::Purge,
    )
}

fn encode(response: &ChangeResponse) -> Bytes {
    match response {
        ChangeResponse::Delete(response) => response.to_bytes(),
        ChangeResponse::Directory(response) => response.to_bytes(),
        ChangeResponse::Commit(response) => response.to_bytes(),
        ChangeResponse::Attributes(response) => response.to_bytes(),
        ChangeResponse::Rename(response) => response.to_bytes(),
        ChangeResponse::Names(response) => response.to_bytes(),
        ChangeResponse::Purge(response) => response.to_bytes(),
    }
}
