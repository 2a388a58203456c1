//! The server side of gRPC calls: decoding, authorization and metrics.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt;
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

/// A type-erased method handler.
type AnyMethod = Box<dyn FnMut(Request<Bytes>) -> AnyResponseFuture + Send>;
type AnyResponseFuture = Pin<Box<dyn Future<Output = Result<Response<AnyMessage>, Status>> + Send>>;

/// Authorizes a request. A server without credentials allows every request.
fn admit<T>(method: &MethodMetrics, request: &Request<T>, message: &impl AuthorizedRequest) -> Result<(), Status> {
    request.extensions().get::<Caller>().map_or(Ok(()), |caller| Ok(caller.admit(request, method.name(), message)?))
}

/// Writes a failed administrative call to the audit trail, unless the client will retry the call.
fn log_failed_command(by: &Requester, call: &str, status: &Status) {
    let refusal = Refusal::from_status(status);
    if !matches!(refusal, Some(Refusal::NotElected { .. } | Refusal::NotLeading { .. } | Refusal::NotReady { .. })) {
        let (identity, address, why) = (by.identity(), by.address(), truncate_for_log(status.message()));
        tracing::info!(target: AUDIT_TARGET, identity, address, call, why, "an administrator's call failed");
    }
}

/// Serves a unary request with the handler `method`.
pub(crate) fn unary<Q, A, F>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    mut method: impl FnMut(Request<Q>) -> F + Send + 'static,
) -> ResponseFuture
where
    Q: WireMessage + AuthorizedRequest,
    A: WireMessage,
    F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
{
    let method = move |request: Request<Bytes>| -> AnyResponseFuture {
        let (metadata, extensions, message) = request.into_parts();
        let answering = Q::read_from(message).and_then(|message| {
            let request = Request::from_parts(metadata, extensions, message);
            admit(measured, &request, request.get_ref())?;
            let administrator = request.get_ref().is_administrative().then(|| Requester::of(&request));
            Ok((method(request), administrator))
        });
        Box::pin(async move {
            let (answering, administrator) = answering?;
            let response = answering.await;
            if let (Err(status), Some(by)) = (&response, &administrator) {
                log_failed_command(by, measured.name(), status);
            }
            Ok(response?.map(|response| Arc::new(response) as AnyMessage))
        })
    };
    Box::pin(serve_unary(measured, limit_bytes, request, Box::new(method)))
}

async fn serve_unary(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    method: AnyMethod,
) -> Result<HttpResponse<Body>, Infallible> {
    let limit = Some(limit_bytes);
    let mut grpc = Grpc::new(UntypedCodec).apply_max_message_size_config(limit, limit);
    let measured = measured.begin();
    let response = grpc.unary(service_fn(method), request).await;
    Ok(measured.finish(response))
}

/// Serves a unary request without copying its large fields.
pub(crate) fn bulk_unary<Q, A, F>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    mut method: impl FnMut(Request<Q>) -> F + Send + 'static,
) -> ResponseFuture
where
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
{
    server_streaming(measured, limit_bytes, request, move |request| method(request).map_ok(into_stream))
}

fn into_stream<A>(response: Response<A>) -> Response<tokio_stream::Once<Result<A, Status>>> {
    response.map(|message| tokio_stream::once(Ok(message)))
}

pub(crate) fn server_streaming<Q, A, S, F>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    mut method: impl FnMut(Request<Q>) -> F + Send + 'static,
) -> ResponseFuture
where
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<Response<S>, Status>> + Send + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        let (metadata, extensions, body) = Request::from_http(request).into_parts();
        let message: Q = MessageStream::from_request(body, limit_bytes).only().await?;
        let request = Request::from_parts(metadata, extensions, message);
        admit(measured, &request, request.get_ref())?;
        method(request).await
    })
}

pub(crate) fn client_streaming<Q, A, F>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    mut method: impl FnMut(Request<MessageStream<Q>>) -> F + Send + 'static,
) -> ResponseFuture
where
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
{
    streaming(measured, limit_bytes, request, move |request| method(request).map_ok(into_stream))
}

pub(crate) fn streaming<Q, A, S, F>(
    measured: &'static MethodMetrics,
    limit_bytes: usize,
    request: http::Request<Body>,
    mut method: impl FnMut(Request<MessageStream<Q>>) -> F + Send + 'static,
) -> ResponseFuture
where
    Q: Message + AuthorizedRequest + Default + 'static,
    A: Message + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<Response<S>, Status>> + Send + 'static,
{
    serve_response_stream(measured, limit_bytes, async move {
        let request = Request::from_http(request);
        // Streamed messages name no keys, so a default message has the same requirements as any other.
        admit(measured, &request, &Q::default())?;
        method(request.map(|body| MessageStream::from_request(body, limit_bytes))).await
    })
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
