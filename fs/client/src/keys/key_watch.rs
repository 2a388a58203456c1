use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::{KeyChange, prefix_pattern};
use cairn_proto::transport::MessageStream;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Backoff, Refusal, WireRefusal, wire};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::key_filter::KeyFilter;
use crate::master_calls::{Call, CallError, CallKind};
use crate::responses::describe_status;

/// Name of the operation in error messages.
const OPERATION: &str = "watch keys";
/// Time without a message after which the watch counts as disconnected. Masters send a message every second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of one attempt to open the watch stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of changes in a response that arrives in parts. The masters retain no more.
const JOINED_CHANGES_LIMIT: usize = 65_536;

/// An event from a [`KeyWatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// The watch has started and will report every change after `applied_index`.
    Begun {
        /// Log index at which the watch starts.
        applied_index: u64,
    },
    /// The next changes. Each change is reported once, and the list is complete up to `applied_index`.
    Changes {
        /// The changes in commit order; empty if nothing changed.
        changes: Vec<KeyChange>,
        /// Log index up to which all changes have been reported.
        applied_index: u64,
    },
    /// Some changes were missed, so the caller must reload any cached state. The watch will report every change after
    /// `applied_index`.
    HistoryLost {
        /// Log index at which the watch resumes.
        applied_index: u64,
    },
    /// No master has responded for three seconds. The watch reconnects, then reports either the missed changes or
    /// [`WatchEvent::HistoryLost`].
    CutOff,
}

/// Stream of changes to the keys that match a pattern. After a failover it resumes automatically at the same position.
#[derive(Debug)]
pub struct KeyWatch {
    connection: Arc<Connection>,
    pattern: String,
    /// The open stream, with the filter for its changes.
    messages: Option<(MessageStream<wire::WatchResponse>, KeyFilter)>,
    /// The changes from the parts of a response whose last part has not arrived on `messages` yet.
    parts: Vec<wire::KeyChange>,
    has_started: bool,
    /// Log index up to which all changes were reported; `None` before the watch starts or restarts.
    position: Option<u64>,
    is_disconnected: bool,
    received_at: Instant,
    /// The prefix under which the watch keeps the client's key cache valid.
    cached_prefix: Option<String>,
    /// Whether the client takes leases on the keys under that prefix.
    takes_leases: bool,
    /// Changes that arrived with the first message, to be returned after the start event.
    queued: Option<WatchEvent>,
    backoff: Backoff,
}

impl Client {
    /// Watches the keys that match a shell pattern; an empty pattern matches all keys. Changes are reported from the
    /// first event onward.
    pub fn watch(&self, pattern: &str) -> KeyWatch {
        KeyWatch {
            connection: Arc::clone(&self.connection),
            pattern: pattern.to_owned(),
            messages: None,
            parts: Vec::new(),
            has_started: false,
            position: None,
            is_disconnected: false,
            received_at: Instant::now(),
            cached_prefix: pattern.is_empty().then(String::new),
            takes_leases: false,
            queued: None,
            backoff: Backoff::for_request(),
        }
    }

    /// Watches the keys that start with `prefix`, and enables the key cache and leases for them.
    #[doc(hidden)]
    pub fn watch_prefix(&self, prefix: &str) -> KeyWatch {
        let mut watch = self.watch(&prefix_pattern(prefix));
        (watch.cached_prefix, watch.takes_leases) = (Some(prefix.to_owned()), true);
        watch
    }

    /// Returns whether this client sent the command at log index `index`. Only recent commands are remembered.
    pub fn made_change(&self, index: u64) -> bool {
        self.connection.own_changes.contains(index)
    }
}

impl KeyWatch {
    /// Waits for the next event, without a timeout. The call is cancel safe and may be repeated after an error.
    ///
    /// # Errors
    /// Fails if a master refuses the watch or sends an invalid response.
    pub async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        if let Some(event) = self.queued.take() {
            return Ok(event);
        }
        let received = if self.is_disconnected || !self.has_started {
            self.receive().await
        } else {
            timeout_at(self.received_at + IDLE_TIMEOUT, self.receive()).await.unwrap_or_else(|_| {
                self.is_disconnected = true;
                self.messages = None;
                Ok(WatchEvent::CutOff)
            })
        };
        if !matches!(
            received,
            Ok(WatchEvent::Begun { .. } | WatchEvent::HistoryLost { .. } | WatchEvent::Changes { .. })
        ) {
            self.suspend_key_cache();
        }
        received
    }

    /// Suspends the key cache, because changes may now be reported late or not at all.
    fn suspend_key_cache(&self) {
        if let Some(prefix) = &self.cached_prefix {
            self.connection.key_cache.suspend(prefix);
        }
        if self.takes_leases {
            self.connection.read_leases.lock().suspend();
            self.connection.open_segments.set_watch_position(None);
        }
    }

    async fn receive(&mut self) -> Result<WatchEvent, ClientError> {
        loop {
            let (messages, filter) = match &mut self.messages {
                Some(messages) => messages,
                none => {
                    self.parts.clear();
                    let holder = if self.takes_leases { self.connection.lease_holder } else { 0 };
                    none.insert(open(&self.connection, &self.pattern, self.position, holder).await?)
                }
            };
            let received = timeout(IDLE_TIMEOUT, messages.message()).await;
            if let Ok(Ok(Some(mut message))) = received {
                message.changes.retain(|change| filter.accepts(&change.key));
                self.parts.append(&mut message.changes);
                if !message.continues {
                    let changes = std::mem::take(&mut self.parts);
                    let (offers_leases, recalls_leases) = (message.offers_leases, message.recalls_leases);
                    let event = self.take(wire::WatchResponse { changes, ..message })?;
                    self.update_leases(offers_leases, recalls_leases);
                    return Ok(event);
                }
                if self.parts.len() > JOINED_CHANGES_LIMIT {
                    self.messages = None;
                    return Err(ClientError::invalid_response("a response of the watch has too many parts"));
                }
                self.received_at = Instant::now();
                continue;
            }
            self.messages = None;
            if let Ok(Err(status)) = received {
                self.handle_stream_end(status)?;
            }
            self.backoff.wait(Instant::now() + OPEN_TIMEOUT).await;
        }
    }

    /// Passes a message on to the leases, after the key cache has its changes.
    fn update_leases(&self, are_offered: bool, are_recalled: bool) {
        let Some(prefix) = self.cached_prefix.as_ref().filter(|_| self.takes_leases) else { return };
        if are_recalled && let Some(number) = self.connection.end_leases() {
            let connection = Arc::clone(&self.connection);
            cairn_proto::spawn(async move { connection.report_release(number).await });
        }
        let position = self.position.filter(|_| are_offered);
        self.connection.open_segments.set_watch_position(position);
        let mut leases = self.connection.read_leases.lock();
        match position {
            Some(position) => leases.follow(prefix, position),
            None => leases.suspend(),
        }
    }

    /// Handles the end of a stream. Returns `Ok` if the watch can reconnect, such as after an election or a connection
    /// error.
    fn handle_stream_end(&mut self, status: Status) -> Result<(), ClientError> {
        match WireRefusal::from(status) {
            WireRefusal::Refused(Refusal::HistoryLost { lost }) => {
                tracing::info!(
                    lost,
                    position = self.position,
                    "watch missed changes of keys; restarting from the current state"
                );
                self.position = None;
                self.suspend_key_cache();
            }
            WireRefusal::Refused(refusal @ (Refusal::NotElected { .. } | Refusal::NotReady { .. })) => {
                tracing::debug!(%refusal, "master no longer serves the watch; reconnecting");
            }
            WireRefusal::Refused(refusal) => return Err(ClientError::from_refusal(OPERATION, refusal)),
            WireRefusal::Transport(status) => {
                tracing::debug!(why = describe_status(&status), "watch disconnected; reconnecting");
            }
        }
        Ok(())
    }

    fn take(&mut self, message: wire::WatchResponse) -> Result<WatchEvent, ClientError> {
        let (changes, applied_index) = match checked(message, self.position) {
            Ok(checked) => checked,
            Err(error) => {
                self.messages = None;
                return Err(error);
            }
        };
        // Record the index first, so that no later response is older than this change.
        self.connection.open_segments.observe_index(applied_index);
        // A cancelled request of this client may have created a key.
        self.connection.own_trees.lock().note(changes.iter().map(|change| &change.key));
        self.received_at = Instant::now();
        self.is_disconnected = false;
        self.backoff.reset();
        if self.position.replace(applied_index).is_some() {
            if let Some(prefix) = &self.cached_prefix {
                self.connection.key_cache.apply(prefix, &changes);
            }
            return Ok(WatchEvent::Changes { changes, applied_index });
        }
        let begun_at = changes.first().map_or(applied_index, |first| first.index - 1);
        if let Some(prefix) = &self.cached_prefix {
            self.connection.key_cache.resume(prefix, begun_at);
            self.connection.key_cache.apply(prefix, &changes);
        }
        if !changes.is_empty() {
            self.queued = Some(WatchEvent::Changes { changes, applied_index });
        }
        if std::mem::replace(&mut self.has_started, true) {
            Ok(WatchEvent::HistoryLost { applied_index: begun_at })
        } else {
            Ok(WatchEvent::Begun { applied_index: begun_at })
        }
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        self.suspend_key_cache();
    }
}

/// Opens the watch stream, retrying without a deadline until a master accepts or refuses it.
async fn open(
    connection: &Connection,
    pattern: &str,
    after_index: Option<u64>,
    holder: u64,
) -> Result<(MessageStream<wire::WatchResponse>, KeyFilter), ClientError> {
    let mut request = wire::WatchRequest { pattern: pattern.to_owned(), after_index, joins_parts: true, holder };
    let filter = KeyFilter::widen(&mut request.pattern)?;
    loop {
        let call = Call { what: OPERATION, deadline: Instant::now() + OPEN_TIMEOUT, kind: CallKind::Idempotent };
        let response = connection.masters.call_by(call, |channel| {
            let request = request.clone();
            async move { MetadataClient::new(channel).watch(request).await }
        });
        match response.await {
            Ok(messages) => return Ok((messages, filter)),
            Err(CallError::GaveUp(error)) => tracing::debug!(%error, "no master accepted the watch; retrying"),
            Err(refused @ CallError::Refused { .. }) => return Err(refused.into_client_error(OPERATION)),
        }
    }
}

/// Checks that the changes in a message are in order and come after `position`.
fn checked(message: wire::WatchResponse, position: Option<u64>) -> Result<(Vec<KeyChange>, u64), ClientError> {
    let broken = |why: String| ClientError::invalid_response(why);
    let applied_index = message.applied_index;
    let mut changes = Vec::with_capacity(message.changes.len());
    let (reported, mut last) = (position.unwrap_or(0), 0);
    for change in message.changes {
        let change = KeyChange::try_from(change).map_err(|refusal| broken(refusal.to_string()))?;
        if change.index <= reported || change.index < last || change.index > applied_index {
            return Err(broken(format!("the change at index {} is out of order", change.index)));
        }
        last = change.index;
        changes.push(change);
    }
    if applied_index < reported {
        return Err(broken(format!("the watch went back from index {reported} to {applied_index}")));
    }
    Ok((changes, applied_index))
}
