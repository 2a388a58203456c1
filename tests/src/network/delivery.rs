use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

use super::streaming_call::StreamingCall;
use super::{Network, Peer};

/// The gRPC services of one peer.
pub trait Services:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static
{
}

impl<S> Services for S where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static
{
}

/// A service wrapper that applies network faults to the requests of one caller.
#[derive(Debug, Clone)]
pub(super) struct Delivery<S> {
    network: Network,
    caller: Peer,
    server: Peer,
    services: S,
}

impl<S: Services> Delivery<S> {
    pub(super) fn new(network: Network, caller: Peer, server: Peer, services: S) -> Self {
        Self { network, caller, server, services }
    }

    async fn deliver(mut self, request: Request<Body>) -> Response<Body> {
        if let Some(streaming_call) = StreamingCall::of(&request, &self.network, self.caller, self.server) {
            let request = request.map(|messages| streaming_call.requests(messages));
            return match self.services.call(request).await {
                Ok(response) => response.map(|messages| streaming_call.responses(messages)),
            };
        }
        match self.network.clone().transmit(self.caller, self.server, self.services.call(request)).await {
            Ok(Ok(response)) => response,
            // The error must not reveal whether the lost request was executed.
            Err(lost) => Status::unavailable(lost.to_string()).into_http(),
        }
    }
}

impl<S: Services> Service<Request<Body>> for Delivery<S> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let delivery = self.clone();
        Box::pin(async move { Ok(delivery.deliver(request).await) })
    }
}
