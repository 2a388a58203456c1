//! The server side of gRPC calls: decoding, authorization and metrics.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Response as HttpResponse;
use http::header::CONTENT_TYPE;
use prost::Message;
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::messages::{UntypedCodec, response_body};
use super::{AnyMessage, MessageStream, MethodMetrics, WireMessage};
use crate::Refusal;
use crate::security::{AUDIT_TARGET, AuthorizedRequest, Caller, Requester, truncate_for_log};

/// A future that resolves to the response of a request.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<HttpResponse<Body>, Infallible>> + Send>>;

/// A method of the service `T`.
type Handler<T, Q, A> = fn(&T, Request<Q>) -> BoxFuture<'_, Result<Response<A>, Status>>;

/// A type-erased unary handler.
type AnyMethod = Box<dyn FnMut(Request<Bytes>) -> AnyResponseFuture + Send>;
type AnyResponseFuture = Pin<Box<dyn Future<Output = Result<Response<AnyMessage>, Status>> + Send>>;

/// Authorizes a request. A server without credentials allows every request.
fn admit(method: &MethodMetrics, request: &Request<()>, message: &dyn AuthorizedRequest) -> Result<(), Status> {
    request.extensions().get::<Caller>().map_or(Ok(()), |caller| Ok(caller.admit(request, method.name(), message)?))
}

/// Separates the headers and extensions of a request from its contents.
fn split<M>(request: Request<M>) -> (Request<()>, M) {
    let (metadata, extensions, contents) = request.into_parts();
    (Request::from_parts(metadata, extensions, ()), contents)
}

/// Authorizes a unary request, and returns its sender if the call is administrative.
fn admit_unary(
    method: &MethodMetrics,
    head: &Request<()>,
    message: &dyn AuthorizedRequest,
) -> Result<Option<Requester>, Status> {
    admit(method, head, message)?;
    Ok(message.is_administrative().then(|| Requester::of(head)))
}

/// Writes a failed administrative call to the audit trail, unless the client will retry the call.
fn log_failed_command(by: &Requester, call: &str, status: &Status) {
    let refusal = Refusal::from_status(status);
    if !matches!(refusal, Some(Refusal::NotElected { .. } | Refusal::NotLeading { .. } | Refusal::NotReady { .. })) {
        let (identity, address, why) = (by.identity(), by.address(), truncate_for_log(status.message()));
        tracing::info!(target: AUDIT_TARGET, identity, address, call, why, "an administrator's call failed");
    }
}

/// Serves a unary request. This function is compiled for each method, so it holds only the steps that need the types.
pub(crate) fn unary<T, Q, A>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    service: Arc<T>,
    handler: Handler<T, Q, A>,
) -> ResponseFuture
where
    T: Send + Sync + 'static,
    Q: WireMessage + AuthorizedRequest,
    A: WireMessage,
{
    let method = move |request: Request<Bytes>| -> AnyResponseFuture {
        let service = Arc::clone(&service);
        Box::pin(async move {
            let (head, message) = split(request);
            let message = Q::read_from(message)?;
            let administrator = admit_unary(measured, &head, &message)?;
            match handler(&service, head.map(|()| message)).await {
                Ok(response) => Ok(response.map(|message| Arc::new(message) as AnyMessage)),
                Err(status) => {
                    if let Some(by) = &administrator {
                        log_failed_command(by, measured.name(), &status);
                    }
                    Err(status)
                }
            }
        })
    };
    serve_unary(measured, limit_bytes, request, Box::new(method))
}

fn serve_unary(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    method: AnyMethod,
) -> ResponseFuture {
    Box::pin(async move {
        let limit = Some(limit_bytes);
        let mut grpc = Grpc::new(UntypedCodec).apply_max_message_size_config(limit, limit);
        let measured = measured.begin();
        let response = grpc.unary(service_fn(method), request).await;
        Ok(measured.finish(response))
    })
}

/// Serves a unary request without copying its large fields.
pub(crate) fn bulk_unary<T, Q, A>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    service: Arc<T>,
    handler: Handler<T, Q, A>,
) -> ResponseFuture
where
    T: Send + Sync + 'static,
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        handler(&service, receive_one(measured, limit_bytes, request).await?).await.map(into_stream)
    })
}

pub(crate) fn server_streaming<T, Q, A, S>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    service: Arc<T>,
    handler: Handler<T, Q, S>,
) -> ResponseFuture
where
    T: Send + Sync + 'static,
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        handler(&service, receive_one(measured, limit_bytes, request).await?).await
    })
}

pub(crate) fn client_streaming<T, Q, A>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    service: Arc<T>,
    handler: Handler<T, MessageStream<Q>, A>,
) -> ResponseFuture
where
    T: Send + Sync + 'static,
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        handler(&service, receive_stream(measured, limit_bytes, request)?).await.map(into_stream)
    })
}

pub(crate) fn streaming<T, Q, A, S>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    service: Arc<T>,
    handler: Handler<T, MessageStream<Q>, S>,
) -> ResponseFuture
where
    T: Send + Sync + 'static,
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        handler(&service, receive_stream(measured, limit_bytes, request)?).await
    })
}

/// Decodes and authorizes a request with one message.
async fn receive_one<Q: Message + AuthorizedRequest + Default>(
    method: &MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
) -> Result<Request<Q>, Status> {
    let (head, body) = split(Request::from_http(request));
    let message: Q = MessageStream::from_request(body, limit_bytes).only().await?;
    admit(method, &head, &message)?;
    Ok(head.map(|()| message))
}

/// Authorizes a request with a stream of messages.
fn receive_stream<Q: Message + AuthorizedRequest + Default>(
    method: &MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
) -> Result<Request<MessageStream<Q>>, Status> {
    let (head, body) = split(Request::from_http(request));
    // Streamed messages name no keys, so a default message has the same requirements as any other.
    admit(method, &head, &Q::default())?;
    Ok(head.map(|()| MessageStream::from_request(body, limit_bytes)))
}

fn into_stream<A>(response: Response<A>) -> Response<tokio_stream::Once<Result<A, Status>>> {
    response.map(|message| tokio_stream::once(Ok(message)))
}

fn serve_response_stream<A, S>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    answering: impl Future<Output = Result<Response<S>, Status>> + Send + 'static,
) -> ResponseFuture
where
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    Box::pin(async move {
        let measured = measured.begin();
        let response = answering.await.map_or_else(Status::into_http, |messages| {
            let mut response = HttpResponse::new(response_body(messages.into_inner(), limit_bytes));
            response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
            response
        });
        Ok(measured.finish(response))
    })
}

/// Responds with `UNIMPLEMENTED` to a request for an unknown method.
pub(crate) fn unknown(request: &http::Request<Body>) -> ResponseFuture {
    let unknown = Status::unimplemented(format!("unknown gRPC method {}", request.uri().path()));
    Box::pin(std::future::ready(Ok(unknown.into_http())))
}
