//! The client side of gRPC calls.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::header::{CONTENT_TYPE, TE};
use http::uri::PathAndQuery;
use prost::Message;
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::Service;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tower::ServiceExt;

use super::messages::{UntypedCodec, request_body};
use super::{AnyMessage, DirectChannel, MessageStream, WireMessage};
use crate::MESSAGE_LIMIT_BYTES;
use crate::origin::Origin;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// An RPC method with request type `Q` and response type `A`.
pub struct Method<Q, A> {
    path: &'static str,
    messages: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Method<Q, A> {
    pub(crate) const fn new(path: &'static str) -> Self {
        Self { path, messages: PhantomData }
    }

    /// Returns the method's path: `/<service>/<method>`.
    #[must_use]
    pub fn path(self) -> &'static str {
        self.path
    }
}

impl<Q, A> Clone for Method<Q, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, A> Copy for Method<Q, A> {}

impl<Q, A> fmt::Debug for Method<Q, A> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.path)
    }
}

/// The channel that carries requests to a peer.
#[derive(Debug, Clone)]
pub enum Route {
    /// A direct channel, for calls whose request ends before the response begins.
    Direct(DirectChannel),
    /// A tonic channel, which also supports bidirectional streaming.
    Channel(Channel),
}

impl From<DirectChannel> for Route {
    fn from(channel: DirectChannel) -> Self {
        Self::Direct(channel)
    }
}

impl From<Channel> for Route {
    fn from(channel: Channel) -> Self {
        Self::Channel(channel)
    }
}

impl Service<http::Request<Body>> for Route {
    type Response = http::Response<Body>;
    type Error = AnyError;
    type Future = Pin<Box<dyn Future<Output = Result<http::Response<Body>, AnyError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
        match self {
            Self::Direct(channel) => channel.poll_ready(context),
            Self::Channel(channel) => channel.poll_ready(context).map_err(Into::into),
        }
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match self {
            Self::Direct(channel) => Box::pin(channel.call(request).map_ok(|response| response.map(Body::new))),
            Self::Channel(channel) => Box::pin(channel.call(request).err_into()),
        }
    }
}

/// A gRPC client for one peer.
#[derive(Debug, Clone)]
pub struct RpcClient {
    route: Route,
    limit_bytes: usize,
    origin: Option<Origin>,
}

impl RpcClient {
    /// Creates a client that accepts messages of up to [`MESSAGE_LIMIT_BYTES`].
    pub fn new(route: impl Into<Route>) -> Self {
        Self { route: route.into(), limit_bytes: MESSAGE_LIMIT_BYTES, origin: None }
    }

    /// Sets the maximum size of request and response messages.
    #[must_use]
    pub fn message_limit(self, limit_bytes: usize) -> Self {
        Self { limit_bytes, ..self }
    }

    /// Sets the origin that unary requests claim.
    #[doc(hidden)]
    #[must_use]
    pub fn with_origin(self, origin: Option<Origin>) -> Self {
        Self { origin, ..self }
    }

    /// Sends a unary request and returns its response.
    pub async fn unary<Q, A>(&mut self, method: Method<Q, A>, request: Q) -> Result<Response<A>, Status>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        let (metadata, message, extensions) = self.send(method.path, Arc::new(request)).await?.into_parts();
        Ok(Response::from_parts(metadata, A::read_from(message)?, extensions))
    }

    /// Sends a type-erased unary request and returns the undecoded response.
    pub async fn send(&mut self, path: &'static str, message: AnyMessage) -> Result<Response<Bytes>, Status> {
        let mut request = Request::new(message);
        if let Some(origin) = &self.origin {
            origin.add_to(request.metadata_mut());
        }
        let limit = self.limit_bytes;
        let mut grpc = Grpc::new(self.ready().await?).max_decoding_message_size(limit).max_encoding_message_size(limit);
        grpc.unary(request, PathAndQuery::from_static(path), UntypedCodec).await
    }

    /// Sends a unary request without copying its large fields.
    pub(crate) async fn bulk_unary<Q, A>(&mut self, method: Method<Q, A>, request: Q) -> Result<Response<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.client_streaming(method, tokio_stream::once(request)).await
    }

    pub(crate) async fn server_streaming<Q, A>(
        &mut self,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<Response<MessageStream<A>>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.streaming(method, tokio_stream::once(request)).await
    }

    pub(crate) async fn client_streaming<Q, A>(
        &mut self,
        method: Method<Q, A>,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Response<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.streaming(method, requests).await?.into_inner().only().await.map(Response::new)
    }

    pub(crate) async fn streaming<Q, A>(
        &mut self,
        method: Method<Q, A>,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Response<MessageStream<A>>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let reply = self.open(method.path, request_body(requests, self.limit_bytes)).await?;
        MessageStream::from_response(reply, self.limit_bytes).map(Response::new)
    }

    /// Starts a call and waits for the response headers.
    async fn open(&mut self, path: &'static str, messages: Body) -> Result<http::Response<Body>, Status> {
        let request = http::Request::post(http::Uri::from_static(path))
            .version(http::Version::HTTP_2)
            .header(CONTENT_TYPE, GRPC_CONTENT_TYPE)
            .header(TE, "trailers")
            .body(messages)
            .expect("the request is built from valid constants");
        self.ready().await?.call(request).await.map_err(Status::from_error)
    }

    async fn ready(&mut self) -> Result<&mut Route, Status> {
        self.route.ready().await.map_err(Status::from_error)
    }
}
