use std::collections::HashMap;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::security::{Delegation, Rejection};
use cairn_proto::transport::{
    AnyMessage, Connector, DirectChannel, Liveness, MasterRing, Method, RESPONSE_TIMEOUT, RpcClient, SeenState,
    WireMessage, round_trips,
};
use cairn_proto::{Backoff, Origin, Refusal, RefusalCause, WireRefusal};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Response, Status};

use super::call::{AttemptFailure, Call, CallError, CallKind, RESERVED_KEY_TIMEOUT, UnansweredLimits};
use super::call_history::CallHistory;
use super::master_release::MasterRelease;
use super::outage::Outage;
use super::relayed_call::{Relay, send_through};
use super::rename_progress::RenameProgress;
use crate::error::{ClientError, UNKNOWN_CALL};
use crate::outage_wait::OutageWaits;
use crate::request_context::{RequestContext, waits_for_outages};
use crate::responses::{describe_status, never_sent};

/// Time for which an attempt waits before it pings the master, and the pause between its pings.
const PING_AFTER: Duration = Duration::from_millis(250);
/// Timeout for a connection, unless another master connects first.
const CONNECT_TIMEOUT: Duration = RESPONSE_TIMEOUT.saturating_mul(2);
/// Time without progress after which an attempt leaves a master that responds to pings. A change takes a round trip to
/// the master, and two to commit.
const ATTEMPT_TIMEOUT: Duration = round_trips(4);
/// Like [`ATTEMPT_TIMEOUT`], for requests that scan every file. It equals the longest time that a master gives any
/// request.
const SCAN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of a read-only call while masters respond but none is elected. The timeout is shorter if no master responds.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(9);
/// A call that starts after other calls have timed out gets this fraction of its timeout. Otherwise, calls made in
/// sequence during an outage would wait for the sum of all timeouts.
const OUTAGE_TIMEOUT_DIVISOR: u32 = 6;
/// Timeout for resolving a host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The start of the gRPC paths that every master serves. A peer without them is no master, so the next one is tried.
const BASIC_CALLS: &str = "/cairn.v1.Metadata/";

/// Outcome of one attempt of a call.
enum Attempt<T> {
    Done(T),
    Refused(Refusal),
    NotElected(String),
    NoResponse { why: String, maybe_ran: bool, failure: AttemptFailure },
}

/// Sends requests to the elected master, following redirects and retrying at other masters.
#[derive(Debug)]
pub(crate) struct MasterClient {
    configured: Vec<String>,
    connector: Arc<dyn Connector>,
    unanswered_limits: UnansweredLimits,
    ring: Mutex<MasterRing>,
    outage: Mutex<Outage>,
    pub(crate) waits: Arc<OutageWaits>,
    channels: Mutex<HashMap<String, DirectChannel>>,
    /// Master addresses from the last heartbeat response, used in addition to the configured ones.
    pub(crate) learned: watch::Sender<Vec<String>>,
    /// The latest state of the masters, which an older copy of them refuses.
    seen: Arc<SeenState>,
    release: Arc<MasterRelease>,
    pub(crate) rename: RenameProgress,
    /// The origin of the changes for which the caller claims none.
    pub(crate) origin: OnceLock<Origin>,
    delegation: Option<Delegation>,
    /// The mount that sends the unary calls in place of this client.
    pub(crate) relay: OnceLock<Arc<dyn Relay>>,
}

impl MasterClient {
    /// Creates the client and resolves the host names. They are resolved again whenever a round over all masters fails.
    pub(crate) async fn new(
        configured: Vec<String>,
        connector: Arc<dyn Connector>,
        unanswered_limits: UnansweredLimits,
    ) -> Result<Self, ClientError> {
        if configured.is_empty() {
            return Err(ClientError::InvalidRequest { why: "no master address was given".to_owned() });
        }
        let addresses = resolve(&configured).await;
        let ring = Mutex::new(MasterRing::new(addresses));
        let (outage, channels, learned, seen, waits, rename, origin) = Default::default();
        Ok(Self {
            configured,
            connector,
            unanswered_limits,
            ring,
            outage,
            waits,
            channels,
            learned,
            seen,
            release: Arc::default(),
            rename,
            origin,
            delegation: None,
            relay: OnceLock::new(),
        })
    }

    /// Returns a client of the same masters whose requests they authorize as the access key of `delegation`.
    pub(crate) fn acting_as(&self, delegation: Delegation) -> Self {
        let (outage, channels, waits, rename, origin) = Default::default();
        Self {
            configured: self.configured.clone(),
            connector: Arc::clone(&self.connector),
            unanswered_limits: self.unanswered_limits,
            ring: Mutex::new(MasterRing::new(self.ring.lock().addresses().to_vec())),
            outage,
            waits,
            channels,
            learned: watch::Sender::new(self.learned.borrow().clone()),
            seen: Arc::clone(&self.seen),
            release: Arc::clone(&self.release),
            rename,
            origin,
            delegation: Some(delegation),
            relay: OnceLock::new(),
        }
    }

    /// Replaces the learned master addresses. They keep the client connected after all configured masters have been
    /// replaced.
    pub(crate) fn learn(&self, masters: Vec<String>) {
        if !masters.is_empty() && *self.learned.borrow() != masters {
            self.learned.send_replace(masters);
        }
    }

    /// Returns the start of the current outage, or `None` if an elected master is reachable.
    pub(crate) fn outage_since(&self) -> Option<Instant> {
        self.outage.lock().since(Instant::now())
    }

    /// Sends a request to the elected master. Also follows redirects to the Raft leader.
    pub(crate) async fn call<Q: WireMessage, A: WireMessage>(
        &self,
        call: Call,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, CallError> {
        decode(self.send(call, true, method.path(), Arc::new(request)).await?).map_err(CallError::GaveUp)
    }

    /// Like [`Self::call`], with type-erased messages. Without `waits_for_rename`, the rename of a large directory
    /// fails the call if no attempt can have been applied.
    ///
    /// The future is boxed, because the body of an `async fn` is compiled again in each crate that awaits it.
    pub(crate) fn send(
        &self,
        call: Call,
        waits_for_rename: bool,
        path: &'static str,
        request: AnyMessage,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        if let Some(relay) = self.relay.get() {
            return Box::pin(send_through(&**relay, call, path, request));
        }
        let origin =
            RequestContext::origin().or_else(|| self.origin.get().cloned()).filter(|_| call.kind == CallKind::Mutation);
        let attempt =
            move |channel| send(RpcClient::new(channel).with_origin(origin.clone()), path, Arc::clone(&request));
        Box::pin(self.retry(call, waits_for_rename, attempt))
    }

    /// Like [`Self::call`], for arbitrary requests such as streams. `request` is invoked once per attempt.
    pub(crate) async fn call_by<T, F, R>(&self, call: Call, request: F) -> Result<T, CallError>
    where
        F: Fn(DirectChannel) -> R,
        R: Future<Output = Result<Response<T>, Status>>,
    {
        self.retry(call, true, request).await
    }

    async fn retry<T, F, R>(&self, call: Call, waits_for_rename: bool, request: F) -> Result<T, CallError>
    where
        F: Fn(DirectChannel) -> R,
        R: Future<Output = Result<Response<T>, Status>>,
    {
        let start = Instant::now();
        let mut wait = waits_for_outages().then(|| self.waits.begin());
        let (limit, deadline) = if call.kind == CallKind::Overview && wait.is_none() {
            (self.unanswered_limits.overviews, call.deadline.min(start + OVERVIEW_TIMEOUT))
        } else {
            (self.unanswered_limits.others, call.deadline)
        };
        let (latest, mut call) = (call.deadline, Call { deadline, ..call });
        let unanswered = deadline.min(start + limit);
        let mut backoff = Backoff::for_request();
        let mut reserved_until = None;
        let mut history = CallHistory::default();
        loop {
            let Some(address) = self.target() else { return Err(self.gave_up(call, history)) };
            let channel = self.channel(&address).map_err(CallError::GaveUp)?;
            let others = || self.channels_to(self.ring.lock().addresses().iter().filter(|other| **other != address));
            let started = Instant::now();
            let outcome =
                attempt(&channel, others, self.checked(&address, &channel, pin!(request(channel.clone()))), call).await;
            self.record(&outcome, started);
            match outcome {
                Attempt::Done(response) => {
                    self.ring.lock().responded(&address);
                    return Ok(response);
                }
                Attempt::Refused(Refusal::NotReady { why }) if RefusalCause::Renaming.labels(&why) => {
                    self.ring.lock().responded(&address);
                    self.rename.record(&why);
                    if !waits_for_rename && !history.maybe_ran() {
                        return Err(CallError::Refused { refusal: Refusal::NotReady { why }, maybe_ran: false });
                    }
                    history.no_response(&address, &why, false, AttemptFailure::NotReady);
                    (call.deadline, reserved_until) = (self.rename.extend(call.deadline, deadline - start), None);
                    if backoff.wait(call.deadline).await {
                        continue;
                    }
                    return Err(self.gave_up(call, history));
                }
                Attempt::Refused(refusal) => {
                    self.ring.lock().responded(&address);
                    if refusal.specific_cause() == Some(RefusalCause::KeyReserved) {
                        let end =
                            *reserved_until.get_or_insert(call.deadline.min(Instant::now() + RESERVED_KEY_TIMEOUT));
                        // Only this request id can resolve an attempt that got no response.
                        let end = if wait.is_some() && history.maybe_ran() { call.deadline } else { end };
                        if let Some(wait) = &mut wait {
                            wait.record_failure("a name that another client has reserved", &refusal);
                        }
                        if backoff.wait(end).await {
                            continue;
                        }
                    }
                    return Err(CallError::Refused { refusal, maybe_ran: history.maybe_ran() });
                }
                Attempt::NotElected(elected) => {
                    history.not_elected(&address, &elected);
                    // On a slow link, the elected master takes as long again to reach.
                    call.deadline = call.deadline.max(latest.min(deadline + 2 * started.elapsed()));
                    if self.ring.lock().redirected(&address, &elected, Instant::now()) {
                        continue;
                    }
                }
                Attempt::NoResponse { why, maybe_ran, failure } => {
                    history.no_response(&address, &why, maybe_ran, failure);
                    if self.should_retry_same_master(&address, failure, &mut history) {
                        continue;
                    }
                    // A mutation keeps retrying in case the masters' credentials are corrected, because failing loses
                    // its data.
                    if call.kind != CallKind::Mutation && history.is_rejected_by_all(self.ring.lock().addresses()) {
                        return Err(self.gave_up(call, history));
                    }
                }
            }
            let end = match &mut wait {
                Some(wait) if !history.is_rejected_by_all(self.ring.lock().addresses()) => {
                    wait.record_missing_master(&history.cause());
                    call.deadline
                }
                _ => self.end(call.kind, start, if history.reached() { call.deadline } else { unanswered }),
            };
            if Instant::now() >= end || !self.pace(&mut backoff, end).await {
                return Err(self.gave_up(call, history));
            }
        }
    }

    /// Returns the response to `request`, unless it is from a master of an unsupported release.
    async fn checked<T>(
        &self,
        address: &str,
        channel: &DirectChannel,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Response<T>, Status> {
        let response = request.await?;
        if !self.release.is_known() {
            Box::pin(self.release.check(address, channel.clone(), response.metadata())).await?;
        }
        Ok(response)
    }

    fn record<T>(&self, attempt: &Attempt<T>, started: Instant) {
        let mut outage = self.outage.lock();
        match attempt {
            Attempt::Done(_) | Attempt::Refused(_) => outage.record_success(),
            Attempt::NotElected(_) | Attempt::NoResponse { .. } => outage.record_failure(started, Instant::now()),
        }
    }

    /// Returns the effective deadline of a call that started at `start` with the deadline `end`. A mutation's deadline
    /// is never shortened, because failing loses its data.
    fn end(&self, kind: CallKind, start: Instant, end: Instant) -> Instant {
        let limit = end.duration_since(start);
        match self.ring.lock().failing_since() {
            Some(since) if kind != CallKind::Mutation => {
                end.min((since + limit).max(start + limit / OUTAGE_TIMEOUT_DIVISOR))
            }
            _ => end,
        }
    }

    /// Sends the request to each master in turn until one responds, whether or not it is elected.
    pub(crate) async fn send_to_any<Q: WireMessage, A: WireMessage>(
        &self,
        call: Call,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        let addresses = self.ring.lock().addresses().to_vec();
        self.send_in_turn(call, &addresses, method, request).await
    }

    /// Sends the request once to each of `addresses` in turn until one responds.
    pub(crate) async fn send_in_turn<Q: WireMessage, A: WireMessage>(
        &self,
        call: Call,
        addresses: &[String],
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        let request: AnyMessage = Arc::new(request);
        let mut history = CallHistory::default();
        for (index, address) in addresses.iter().enumerate() {
            let channel = self.channel(address)?;
            let responding = pin!(send(RpcClient::new(channel.clone()), method.path(), Arc::clone(&request)));
            match attempt(&channel, || self.channels_to(&addresses[index + 1..]), responding, call).await {
                Attempt::Done(response) => return decode(response),
                Attempt::Refused(refusal) => return Err(ClientError::from_refusal(call.what, refusal)),
                Attempt::NotElected(elected) => history.not_elected(address, &elected),
                Attempt::NoResponse { why, maybe_ran, failure } => {
                    history.no_response(address, &why, maybe_ran, failure);
                }
            }
        }
        Err(self.gave_up(call, history).into_client_error(call.what))
    }

    /// Returns whether to retry immediately at the same master, which is the case after a single lost message.
    /// Otherwise advances to the next master.
    fn should_retry_same_master(&self, address: &str, failure: AttemptFailure, history: &mut CallHistory) -> bool {
        if history.is_first_loss(address, failure) {
            return true;
        }
        match failure {
            AttemptFailure::Lost | AttemptFailure::NotReady | AttemptFailure::Connecting => {
                self.ring.lock().unanswered(address, Instant::now());
            }
            AttemptFailure::Unresponsive | AttemptFailure::Rejected(_) => {
                self.ring.lock().failed(address, Instant::now());
            }
        }
        false
    }

    /// After each failed round over all masters, backs off and resolves their names again. Returns false if the
    /// deadline is too close for another attempt.
    async fn pace(&self, backoff: &mut Backoff, deadline: Instant) -> bool {
        if !self.ring.lock().round_ended() {
            return true;
        }
        if !backoff.wait(deadline).await {
            return false;
        }
        let mut addresses = resolve(&self.configured).await;
        for learned in self.learned.borrow().iter() {
            if !addresses.contains(learned) {
                addresses.push(learned.clone());
            }
        }
        self.ring.lock().replace(addresses);
        true
    }

    fn target(&self) -> Option<String> {
        self.ring.lock().target(Instant::now())
    }

    fn channel(&self, address: &str) -> Result<DirectChannel, ClientError> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let made = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::STANDARD)?;
        let made = made.with_seen_state(Arc::clone(&self.seen)).with_delegation(self.delegation);
        channels.insert(address.to_owned(), made.clone());
        Ok(made)
    }

    /// Returns the channels to `addresses`. Skips invalid addresses, which are reported when they are tried.
    fn channels_to<'a>(&self, addresses: impl IntoIterator<Item = &'a String>) -> Vec<DirectChannel> {
        addresses.into_iter().filter_map(|address| self.channel(address).ok()).collect()
    }

    fn gave_up(&self, call: Call, history: CallHistory) -> CallError {
        CallError::GaveUp(history.into_error(call, &self.configured))
    }
}

async fn send(mut client: RpcClient, path: &'static str, request: AnyMessage) -> Result<Response<Bytes>, Status> {
    client.send(path, request).await.map_err(|status| match status.code() {
        // Without a refusal, the call would be retried until its deadline.
        Code::Unimplemented if !path.starts_with(BASIC_CALLS) => {
            Refusal::GroupRefused { why: UNKNOWN_CALL.to_owned() }.into()
        }
        _ => status,
    })
}

/// Decodes the response of a master.
pub(crate) fn decode<A: WireMessage>(response: Bytes) -> Result<A, ClientError> {
    A::read_from(response).map_err(|status| ClientError::invalid_response(status.message()))
}

/// Connects and sends one request. `others` returns the masters to try if this one is slow to connect.
async fn attempt<T>(
    channel: &DirectChannel,
    others: impl FnOnce() -> Vec<DirectChannel>,
    request: impl Future<Output = Result<Response<T>, Status>>,
    call: Call,
) -> Attempt<T> {
    let connecting = channel.race_connect(others);
    let why = match timeout_at(call.deadline.min(Instant::now() + CONNECT_TIMEOUT), connecting).await {
        Ok(Ok(())) => return exchange(channel, request, call).await,
        Ok(Err(error)) => {
            if let Some(rejection) = Rejection::find(&error) {
                let failure = AttemptFailure::Rejected(rejection);
                return Attempt::NoResponse { why: rejection.to_string(), maybe_ran: false, failure };
            }
            describe_status(&Status::from_error(error.into()))
        }
        Err(_) => "connection timed out".to_owned(),
    };
    let failure = if channel.is_connecting() { AttemptFailure::Connecting } else { AttemptFailure::Unresponsive };
    Attempt::NoResponse { why, maybe_ran: false, failure }
}

async fn exchange<T>(
    channel: &DirectChannel,
    request: impl Future<Output = Result<Response<T>, Status>>,
    call: Call,
) -> Attempt<T> {
    let limit = if call.kind == CallKind::Scan { SCAN_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT };
    let responding = async {
        tokio::select! {
            biased;
            response = channel.unless_stalled(limit, request) => response,
            () = falls_silent(channel), if call.kind != CallKind::Scan => None,
        }
    };
    let Ok(Some(result)) = timeout_at(call.deadline, responding).await else {
        let why = "request timed out".to_owned();
        return Attempt::NoResponse { why, maybe_ran: true, failure: AttemptFailure::Unresponsive };
    };
    let status = match result {
        Ok(response) => return Attempt::Done(response.into_inner()),
        Err(status) => status,
    };
    let maybe_ran = !never_sent(&status);
    match WireRefusal::from(status) {
        WireRefusal::Refused(Refusal::NotElected { elected: named } | Refusal::NotLeading { leader: named }) => {
            Attempt::NotElected(named)
        }
        WireRefusal::Refused(refusal) if refusal.specific_cause().is_some() => Attempt::Refused(refusal),
        // A master may lose its lease after proposing a command, so the command may still be applied.
        WireRefusal::Refused(Refusal::NotReady { why }) => {
            Attempt::NoResponse { why, maybe_ran: true, failure: AttemptFailure::NotReady }
        }
        WireRefusal::Refused(refusal) => Attempt::Refused(refusal),
        WireRefusal::Transport(status) => {
            let failure = if maybe_ran { AttemptFailure::Lost } else { AttemptFailure::Unresponsive };
            Attempt::NoResponse { why: describe_status(&status), maybe_ran, failure }
        }
    }
}

/// Returns once the master has left a ping unanswered for longer than any supported link delays it.
async fn falls_silent(channel: &DirectChannel) {
    sleep(PING_AFTER).await;
    // Boxed, because few requests wait this long.
    while Box::pin(channel.unless_stalled(RESPONSE_TIMEOUT, channel.responds_to_ping())).await.is_some() {
        sleep(PING_AFTER).await;
    }
}

/// Resolves the configured host names to addresses. A name that fails to resolve is returned unchanged.
async fn resolve(configured: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    let lookups = configured.iter().map(|name| timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name)));
    for (name, found) in configured.iter().zip(join_all(lookups).await) {
        match found {
            Ok(Ok(found)) => addresses.extend(found.map(|address| address.to_string())),
            _ => addresses.push(name.clone()),
        }
    }
    let mut seen = std::collections::HashSet::new();
    addresses.retain(|address| seen.insert(address.clone()));
    addresses
}
