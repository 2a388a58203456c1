use std::collections::HashMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::security::Rejection;
use cairn_proto::transport::{AnyMessage, Calls, Connector, DirectChannel, Liveness, Method, WireMessage};
use cairn_proto::{Refusal, WireRefusal};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Response, Status};

use super::call::{AttemptFailure, Call, CallError, CallKind, UnansweredLimits};
use super::call_history::CallHistory;
use super::master_ring::MasterRing;
use super::outage::Outage;
use crate::client::backoff::Backoff;
use crate::client::error::ClientError;
use crate::client::transport;

/// How long a request may wait without any payload moving before another master is tried: the cost of a stopped master.
/// Waiting for the connection has the same limit.
const ATTEMPT: Duration = Duration::from_secs(2);
/// The same, where it looks at every file. A master gives no request more time.
const SCAN_ATTEMPT: Duration = Duration::from_secs(20);
/// A read-only call gives up after this long when masters answer but none is elected. One that no master answers ends
/// sooner.
const OVERVIEW_LIMIT: Duration = Duration::from_secs(9);
/// A call that starts after others have timed out gets this fraction of its time: programs that run one after another
/// would otherwise wait for the sum of all timeouts.
const LATE_PART: u32 = 6;
/// How long the resolution of a name may take.
const RESOLVE: Duration = Duration::from_secs(2);

/// What one attempt came to.
enum Attempt<T> {
    Done(T),
    Refused(Refusal),
    NotElected(String),
    NoAnswer { why: String, maybe_ran: bool, failure: AttemptFailure },
}

/// The masters of a cluster, of which one is elected.
#[derive(Debug)]
pub(crate) struct MasterClient {
    configured: Vec<String>,
    connector: Arc<dyn Connector>,
    unanswered_limits: UnansweredLimits,
    ring: Mutex<MasterRing>,
    outage: Mutex<Outage>,
    channels: Mutex<HashMap<String, DirectChannel>>,
    /// Where masters are besides those that it was configured with, as they said last.
    learned: Mutex<Vec<String>>,
}

impl MasterClient {
    /// Names are resolved now, and again while nobody answers.
    pub(crate) async fn new(
        configured: Vec<String>,
        connector: Arc<dyn Connector>,
        unanswered_limits: UnansweredLimits,
    ) -> Result<Self, ClientError> {
        if configured.is_empty() {
            return Err(ClientError::InvalidRequest { why: "no address of a master is given".to_owned() });
        }
        let addresses = resolve(&configured).await;
        let ring = Mutex::new(MasterRing::new(addresses));
        let (channels, learned) = (Mutex::default(), Mutex::default());
        Ok(Self { configured, connector, unanswered_limits, ring, outage: Mutex::default(), channels, learned })
    }

    /// Takes over where all masters are now, for when none of the configured ones answers: they may be replaced one after
    /// the other.
    pub(crate) fn learn(&self, masters: Vec<String>) {
        if !masters.is_empty() {
            *self.learned.lock() = masters;
        }
    }

    /// Returns since when no elected master has been reachable; `None` if one is.
    pub(crate) fn outage_since(&self) -> Option<Instant> {
        self.outage.lock().since(Instant::now())
    }

    /// Sends a request to the elected master, wherever it is; also follows a master that names the one that leads Raft.
    pub(crate) async fn call<Q, A>(&self, call: Call, method: Method<Q, A>, request: Q) -> Result<A, CallError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        read(self.send(call, method.path(), Arc::new(request)).await?).map_err(CallError::GaveUp)
    }

    /// As [`Self::call`], without types.
    async fn send(&self, call: Call, path: &'static str, request: AnyMessage) -> Result<Bytes, CallError> {
        self.call_by(call, |channel| send(channel, path, Arc::clone(&request))).await
    }

    /// As [`Self::call`], for a request that is answered by a stream. `request` runs once for every attempt.
    pub(crate) async fn call_by<T, F, R>(&self, call: Call, request: F) -> Result<T, CallError>
    where
        F: Fn(DirectChannel) -> R,
        R: Future<Output = Result<Response<T>, Status>>,
    {
        let start = Instant::now();
        let (limit, deadline) = match call.kind {
            CallKind::Overview => (self.unanswered_limits.overviews, call.deadline.min(start + OVERVIEW_LIMIT)),
            CallKind::Idempotent | CallKind::Scan | CallKind::Mutation => {
                (self.unanswered_limits.others, call.deadline)
            }
        };
        let call = Call { deadline, ..call };
        let unanswered = deadline.min(start + limit);
        let mut backoff = Backoff::new();
        let mut history = CallHistory::default();
        loop {
            let Some(address) = self.target() else { return Err(self.gave_up(call, history)) };
            let channel = self.channel(&address).map_err(CallError::GaveUp)?;
            let others = || self.channels_to(self.ring.lock().addresses().iter().filter(|other| **other != address));
            let started = Instant::now();
            let outcome = attempt(&channel, others, pin!(request(channel.clone())), call).await;
            self.record(&outcome, started);
            match outcome {
                Attempt::Done(answer) => {
                    self.ring.lock().answered(&address);
                    return Ok(answer);
                }
                Attempt::Refused(refusal) => {
                    self.ring.lock().answered(&address);
                    return Err(CallError::Refused { refusal, maybe_ran: history.maybe_ran() });
                }
                Attempt::NotElected(elected) => {
                    history.not_elected(&address, &elected);
                    if self.ring.lock().redirected(&address, &elected, Instant::now()) {
                        continue;
                    }
                }
                Attempt::NoAnswer { why, maybe_ran, failure } => {
                    history.no_answer(&address, &why, maybe_ran, failure);
                    if self.is_worth_asking_again(&address, failure, &mut history) {
                        continue;
                    }
                    // A mutation waits for the masters' credentials to be corrected: its data is lost if it fails.
                    if call.kind != CallKind::Mutation && history.is_rejected_by_all(self.ring.lock().addresses()) {
                        return Err(self.gave_up(call, history));
                    }
                }
            }
            let end = self.end(call.kind, start, if history.reached() { deadline } else { unanswered });
            if Instant::now() >= end || !self.pace(&mut backoff, end).await {
                return Err(self.gave_up(call, history));
            }
        }
    }

    fn record<T>(&self, attempt: &Attempt<T>, started: Instant) {
        let mut outage = self.outage.lock();
        match attempt {
            Attempt::Done(_) | Attempt::Refused(_) => outage.record_success(),
            Attempt::NotElected(_) | Attempt::NoAnswer { .. } => outage.record_failure(started, Instant::now()),
        }
    }

    /// When a call gives up that began at `start` and may go on until `end`. A mutation always has all its time: what
    /// was written is lost if it fails.
    fn end(&self, kind: CallKind, start: Instant, end: Instant) -> Instant {
        let limit = end.duration_since(start);
        match self.ring.lock().vain_since() {
            Some(since) if kind != CallKind::Mutation => end.min((since + limit).max(start + limit / LATE_PART)),
            _ => end,
        }
    }

    /// Asks one master after the other until one answers, elected or not.
    pub(crate) async fn ask_any<Q, A>(&self, call: Call, method: Method<Q, A>, request: Q) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        let addresses = self.ring.lock().addresses().to_vec();
        self.ask_in_turn(call, &addresses, method, request).await
    }

    /// Asks these masters, one after the other, each once, until one answers.
    pub(crate) async fn ask_in_turn<Q, A>(
        &self,
        call: Call,
        addresses: &[String],
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        let request: AnyMessage = Arc::new(request);
        let mut history = CallHistory::default();
        for (index, address) in addresses.iter().enumerate() {
            let channel = self.channel(address)?;
            let answering = pin!(send(channel.clone(), method.path(), Arc::clone(&request)));
            match attempt(&channel, || self.channels_to(&addresses[index + 1..]), answering, call).await {
                Attempt::Done(answer) => return read(answer),
                Attempt::Refused(refusal) => return Err(ClientError::from_refusal(call.what, refusal)),
                Attempt::NotElected(elected) => history.not_elected(address, &elected),
                Attempt::NoAnswer { why, maybe_ran, failure } => history.no_answer(address, &why, maybe_ran, failure),
            }
        }
        Err(self.gave_up(call, history).into_client_error(call.what))
    }

    /// Whether a master that did not answer is asked once more at once, since only a message got lost; otherwise the
    /// next one is.
    fn is_worth_asking_again(&self, address: &str, failure: AttemptFailure, history: &mut CallHistory) -> bool {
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

    /// Backs off after each round over all masters, and resolves their names again. False if the deadline is too near.
    async fn pace(&self, backoff: &mut Backoff, deadline: Instant) -> bool {
        if !self.ring.lock().round_ended() {
            return true;
        }
        if !backoff.wait(deadline).await {
            return false;
        }
        let mut addresses = resolve(&self.configured).await;
        for learned in self.learned.lock().iter() {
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
        let made = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::USUAL)?;
        channels.insert(address.to_owned(), made.clone());
        Ok(made)
    }

    /// Leaves out invalid addresses, which are reported when their turn comes.
    fn channels_to<'a>(&self, addresses: impl IntoIterator<Item = &'a String>) -> Vec<DirectChannel> {
        addresses.into_iter().filter_map(|address| self.channel(address).ok()).collect()
    }

    fn gave_up(&self, call: Call, history: CallHistory) -> CallError {
        CallError::GaveUp(history.into_error(call, &self.configured))
    }
}

async fn send(channel: DirectChannel, path: &'static str, request: AnyMessage) -> Result<Response<Bytes>, Status> {
    Calls::new(channel).send(path, request).await
}

fn read<A: WireMessage>(answer: Bytes) -> Result<A, ClientError> {
    A::read_from(answer).map_err(|status| ClientError::protocol("master", status.message()))
}

/// Connects and sends one request. `others` are the masters to turn to if this one is slow to connect.
async fn attempt<T>(
    channel: &DirectChannel,
    others: impl FnOnce() -> Vec<DirectChannel>,
    request: impl Future<Output = Result<Response<T>, Status>>,
    call: Call,
) -> Attempt<T> {
    let connecting = channel.connect_unless_overtaken(others);
    let why = match timeout_at(call.deadline.min(Instant::now() + ATTEMPT), connecting).await {
        Ok(Ok(())) => return exchange(channel, request, call).await,
        Ok(Err(error)) => {
            if let Some(rejection) = Rejection::find(&error) {
                let failure = AttemptFailure::Rejected(rejection);
                return Attempt::NoAnswer { why: rejection.to_string(), maybe_ran: false, failure };
            }
            transport::describe(&Status::from_error(error.into()))
        }
        Err(_) => "no connection in time".to_owned(),
    };
    let failure = if channel.is_connecting() { AttemptFailure::Connecting } else { AttemptFailure::Unresponsive };
    Attempt::NoAnswer { why, maybe_ran: false, failure }
}

async fn exchange<T>(
    channel: &DirectChannel,
    request: impl Future<Output = Result<Response<T>, Status>>,
    call: Call,
) -> Attempt<T> {
    let limit = if call.kind == CallKind::Scan { SCAN_ATTEMPT } else { ATTEMPT };
    let Ok(Some(result)) = timeout_at(call.deadline, channel.unless_stalled(limit, request)).await else {
        let why = "no answer in time".to_owned();
        return Attempt::NoAnswer { why, maybe_ran: true, failure: AttemptFailure::Unresponsive };
    };
    let status = match result {
        Ok(response) => return Attempt::Done(response.into_inner()),
        Err(status) => status,
    };
    let maybe_ran = !transport::never_sent(&status);
    match WireRefusal::from(status) {
        WireRefusal::Refused(Refusal::NotElected { elected: named } | Refusal::NotLeading { leader: named }) => {
            Attempt::NotElected(named)
        }
        // A master may lose its standing between proposing a command and answering.
        WireRefusal::Refused(Refusal::NotReady { why }) => {
            Attempt::NoAnswer { why, maybe_ran: true, failure: AttemptFailure::NotReady }
        }
        WireRefusal::Refused(refusal) => Attempt::Refused(refusal),
        WireRefusal::Transport(status) => {
            let failure = if maybe_ran { AttemptFailure::Lost } else { AttemptFailure::Unresponsive };
            Attempt::NoAnswer { why: transport::describe(&status), maybe_ran, failure }
        }
    }
}

/// All addresses that the configured names stand for; a name that does not resolve now stands for itself.
async fn resolve(configured: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    let lookups = configured.iter().map(|name| timeout(RESOLVE, tokio::net::lookup_host(name)));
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
