use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;

use super::dispatch::{self, ResponseFuture};
use super::seen_state::{self, STATE_HEADER, StateCheck};
use super::{Liveness, LocalAdmission, user_agent};
use crate::Refusal;
use crate::security::{Acceptor, Caller, Delegation, Guard, Peer, RefusalLog, RemoteAddress};

/// A router that dispatches requests to a server's gRPC services by name.
///
/// tonic's `Routes` is built on a web framework, which makes small requests 50 % slower (see `DESIGN.md`).
#[derive(Clone, Default)]
pub struct Services {
    named: Vec<(&'static str, Arc<dyn Serve>)>,
    acceptor: Option<Acceptor>,
    local_admission: Option<LocalAdmission>,
    liveness: Option<Liveness>,
    state_check: Option<Arc<dyn StateCheck>>,
    /// Stands for the sender of a delegated request if there is no acceptor. `None` if such requests are not served.
    delegator: Option<Caller>,
    /// The authenticated peer. Set in the copy that serves one connection.
    caller: Option<Caller>,
    /// The peer's address. Set in the copy that serves one TCP connection.
    address: Option<SocketAddr>,
    has_refused_release: Arc<AtomicBool>,
}

/// A type-erased gRPC service.
trait Serve: Send + Sync {
    fn serve(&self, request: Request<Body>) -> ResponseFuture;
}

impl<S> Serve for S
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync,
    S::Future: Send + 'static,
{
    fn serve(&self, request: Request<Body>) -> ResponseFuture {
        Box::pin(self.clone().call(request))
    }
}

impl Services {
    /// Adds a service. The service must always be ready, as generated services are.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.named.push((S::NAME, Arc::new(service)));
        self
    }

    /// Authenticates connections with `acceptor` and authorizes their requests. `None` turns both off.
    #[must_use]
    pub fn with_acceptor(self, acceptor: Option<Acceptor>) -> Self {
        Self { acceptor, ..self }
    }

    /// Limits the TCP connections without credentials to some local users. `None` admits all of them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_local_admission(self, local_admission: Option<LocalAdmission>) -> Self {
        Self { local_admission, ..self }
    }

    /// Serves delegated requests. Without an acceptor, `guard` authorizes them, and must admit an unauthenticated peer.
    #[doc(hidden)]
    #[must_use]
    pub fn with_delegation(self, guard: Arc<dyn Guard>) -> Self {
        Self { delegator: Some(Caller::new(Peer::Stranger, guard, RefusalLog::new())), ..self }
    }

    /// Sets when the connection of a silent peer is closed. The default is [`Liveness::STANDARD`].
    #[must_use]
    pub fn with_liveness(self, liveness: Liveness) -> Self {
        Self { liveness: Some(liveness), ..self }
    }

    /// Compares each request with the state of this master.
    #[doc(hidden)]
    #[must_use]
    pub fn with_state_check(self, check: Arc<dyn StateCheck>) -> Self {
        Self { state_check: Some(check), ..self }
    }

    pub(super) fn liveness(&self) -> Liveness {
        self.liveness.unwrap_or(Liveness::STANDARD)
    }

    pub(super) fn acceptor(&self) -> Option<&Acceptor> {
        self.acceptor.as_ref()
    }

    /// Returns the rule for local users, unless the peer of the connection has credentials.
    pub(super) fn local_admission(&self) -> Option<&LocalAdmission> {
        self.local_admission.as_ref().filter(|_| self.caller.as_ref().is_none_or(|it| it.peer() == Peer::Stranger))
    }

    /// Sets the authenticated peer of the connection.
    pub(super) fn for_caller(self, caller: Caller) -> Self {
        Self { caller: Some(caller), ..self }
    }

    pub(super) fn for_address(self, address: Option<SocketAddr>) -> Self {
        Self { address, has_refused_release: Arc::default(), ..self }
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Refuses a sender of an unsupported release, and logs that once for each connection.
    fn check_release(&self, request: &Request<Body>) -> Result<(), Refusal> {
        user_agent::check_sender(request.headers()).inspect_err(|refusal| {
            if !self.has_refused_release.swap(true, Ordering::Relaxed) {
                tracing::warn!(address = ?self.address, %refusal, "refused a peer of an earlier release");
            }
        })
    }

    /// Attaches the identity and the address under which `request` is authorized and audited.
    fn identify(&self, request: &mut Request<Body>) -> Result<(), Refusal> {
        let (mut caller, mut address) = (self.caller.clone(), self.address);
        if let Some(delegator) = &self.delegator
            && let Some(delegation) = Delegation::take_from(request)?
        {
            caller = Some(self.caller.as_ref().unwrap_or(delegator).delegate(delegation.key, self.address)?);
            address = Some(delegation.address);
        }
        if let Some(caller) = caller {
            request.extensions_mut().insert(caller);
        }
        if let Some(address) = address {
            request.extensions_mut().insert(RemoteAddress(address));
        }
        Ok(())
    }

    /// Finds the service for a path of the form `/<service>/<method>`.
    fn find(&self, path: &str) -> Option<&dyn Serve> {
        let (wanted, _) = path.strip_prefix('/')?.split_once('/')?;
        let (_, service) = self.named.iter().find(|(name, _)| *name == wanted)?;
        Some(service.as_ref())
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.named.iter().map(|(name, _)| name)).finish()
    }
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> ResponseFuture {
        if let Err(refusal) = self.check_release(&request).and_then(|()| self.identify(&mut request)) {
            return Box::pin(std::future::ready(Ok(Status::from(refusal).into_http())));
        }
        // The check precedes the authorization, and a mark that it refuses changes the health.
        let check = self.state_check.as_ref().filter(|_| !self.caller.as_ref().is_some_and(Caller::lacks_credentials));
        match (self.find(request.uri().path()), check) {
            (Some(service), Some(check)) => serve_checked(service, check, request),
            (Some(service), None) => service.serve(request),
            (None, _) => dispatch::unknown(&request),
        }
    }
}

/// Serves a request that `check` admits, and adds the mark of the state to a successful response if it was asked for.
fn serve_checked(service: &dyn Serve, check: &Arc<dyn StateCheck>, request: Request<Body>) -> ResponseFuture {
    let seen = request.headers().get(STATE_HEADER);
    if let Err(refusal) = check.admit(request.uri().path(), seen.and_then(seen_state::decode)) {
        return Box::pin(std::future::ready(Ok(Status::from(refusal).into_http())));
    }
    if seen.is_none() {
        return service.serve(request);
    }
    let (check, responding) = (Arc::clone(check), service.serve(request));
    Box::pin(async move {
        let Ok(mut response) = responding.await;
        if !response.headers().contains_key(Status::GRPC_STATUS)
            && let Some(value) = check.mark().and_then(|(cluster, mark)| seen_state::encode(cluster, &mark))
        {
            response.headers_mut().insert(STATE_HEADER, value);
        }
        Ok(response)
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::task::{Context, Poll};

    use http::{Request, Response};
    use tonic::body::Body;
    use tonic::codegen::Service;
    use tonic::server::NamedService;
    use tonic::{Code, Status};

    use super::Services;

    /// A service that echoes the request path in a response header.
    #[derive(Clone)]
    struct Named<const LONG: bool>;

    impl NamedService for Named<false> {
        const NAME: &'static str = "cairn.Values";
    }

    impl NamedService for Named<true> {
        const NAME: &'static str = "cairn.ValuesAndMore";
    }

    impl<const LONG: bool> Service<Request<Body>> for Named<LONG> {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = Ready<Result<Response<Body>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<Body>) -> Self::Future {
            let path = request.uri().path().to_owned();
            ready(Ok(Response::builder()
                .header("asked", path)
                .header("long", LONG.to_string())
                .body(Body::empty())
                .unwrap()))
        }
    }

    async fn ask(path: &str) -> Response<Body> {
        let mut services = Services::default().with(Named::<false>).with(Named::<true>);
        let request = Request::builder().uri(format!("http://master{path}")).body(Body::empty()).unwrap();
        services.call(request).await.unwrap()
    }

    #[tokio::test]
    async fn requests_are_routed_by_exact_service_name() {
        for (path, long) in [("/cairn.Values/Get", "false"), ("/cairn.ValuesAndMore/Get", "true")] {
            let response = ask(path).await;
            assert_eq!(
                (&response.headers()["asked"], &response.headers()["long"]),
                (&path.parse().unwrap(), &long.parse().unwrap())
            );
        }
    }

    #[tokio::test]
    async fn request_of_an_earlier_release_is_refused_by_name() {
        let mut services = Services::default().with(Named::<false>);
        for (agent, is_served) in [("cairn/0.6.0 (ann@b)", false), ("cairn/0.7.0 (ann@b)", true), ("grpc/1.0", true)] {
            let request = Request::builder().uri("http://master/cairn.Values/Get").header("user-agent", agent);
            let response = services.call(request.body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.headers().contains_key("asked"), is_served, "{agent}");
            let message = Status::from_header_map(response.headers()).map(|status| status.message().to_owned());
            assert_eq!(message.is_some_and(|it| it.starts_with("the process of ann@b runs Cairn 0.6.0")), !is_served);
        }
    }

    #[tokio::test]
    async fn unknown_service_path_returns_unimplemented() {
        for path in ["/", "/cairn.Values", "/cairn.Value/Get", "/cairn.Others/Get", "//Get"] {
            let status = Status::from_header_map(ask(path).await.headers()).unwrap();
            assert_eq!(status.code(), Code::Unimplemented, "{path}");
        }
    }
}
