use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::RefusalLog;
use futures_util::FutureExt;
use http::header::{CONNECTION, EXPECT, USER_AGENT, VARY};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use s3s::{Body, S3Result, s3_error};
use tokio::time::{Instant, timeout};

use super::exchange::Exchange;
use super::request::receive;
use super::response::{document_of, element, error_response, finish, late_response};
use super::store::{Caller, Frames, GatewayOptions, SMALL_DOCUMENT_BYTES, Store, with_permit};
use super::{buckets, link_page, uploads};

/// The operations whose clients expect an error even after status 200.
const LONG_OPERATIONS: [&str; 3] = ["CompleteMultipartUpload", "CopyObject", "UploadPartCopy"];
/// After this time their response starts, as in S3, so that the client does not time out.
const PROMPT_RESPONSE_LIMIT: Duration = Duration::from_secs(20);
/// The name of a request that is unsupported, or was refused before its signature was verified.
const OTHER_OPERATION: &str = "Other";
/// The errors that the audit trail records.
const REFUSALS: [&str; 3] = ["AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch"];

/// An extension of each response: the name of the S3 operation, from a fixed set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OperationName(pub &'static str);

/// Serves S3 requests. It stores nothing, so several may serve one cluster. Cloning is cheap.
#[derive(Clone)]
pub struct Gateway {
    store: Store,
    refusals: Arc<RefusalLog>,
}

impl Gateway {
    /// Creates a gateway. In a secured cluster, `client` needs an administrator's credentials.
    pub(crate) fn new(client: Client, options: GatewayOptions) -> Self {
        Self { store: Store::new(client, options), refusals: RefusalLog::new() }
    }

    /// Responds to a request from `remote`.
    pub(crate) async fn handle(&self, request: Request<Incoming>, remote: SocketAddr) -> Response<Body> {
        let ((head, body), id) = (request.into_parts(), format!("{:016X}", rand::random::<u64>()));
        let exchange = Exchange::new(self.store.clone(), remote, head.headers.get(USER_AGENT).cloned());
        let (expects_continue, was_read) = (head.headers.contains_key(EXPECT), Arc::new(AtomicBool::new(false)));
        let body = receive(body, self.store.options.client_timeout, Arc::clone(&was_read));
        let mut work = self.clone().respond(exchange.clone(), head, body, id.clone()).boxed();
        let mut response = loop {
            if let Ok(response) = timeout(PROMPT_RESPONSE_LIMIT, &mut work).await {
                break response;
            }
            if exchange.operation().is_some_and(|operation| LONG_OPERATIONS.contains(&operation)) {
                break finish(late_response(work), &id);
            }
        };
        if expects_continue && !was_read.load(Ordering::Relaxed) {
            // After a response without `100 Continue`, botocore uses its status for the next upload on the connection.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.headers_mut().extend(exchange.cors_headers());
        // Otherwise a cache would give a script the response to an `<img>`, which has no CORS headers.
        response.headers_mut().entry(VARY).or_insert(HeaderValue::from_static("Origin"));
        response.extensions_mut().insert(OperationName(exchange.operation().unwrap_or(OTHER_OPERATION)));
        response
    }

    /// Runs a request, and logs its result.
    async fn respond(self, exchange: Exchange, head: Parts, body: Frames, id: String) -> Response<Body> {
        // The query may hold a signature, so it is not logged.
        let (started, method, path) = (Instant::now(), head.method.clone(), head.uri.path().to_owned());
        let wants_page = link_page::is_wanted(&head);
        let response = exchange.run(head, body).await.inspect_err(|error| exchange.record_cause(error));
        let response = finish(response.unwrap_or_else(error_response), &id);
        let response = self.charge_document(response).unwrap_or_else(|error| finish(error_response(error), &id));
        let (operation, status) = (exchange.operation().unwrap_or(OTHER_OPERATION), response.status());
        let error = document_of(&response).filter(|_| !status.is_success()).unwrap_or_default();
        let [code, why] = ["Code", "Message"].map(|name| element(&error, name));
        if let Some(code) = code.filter(|code| REFUSALS.contains(code)) {
            self.refusals.request_refused(&exchange.requester(), operation, why.unwrap_or(code));
        }
        let (key, took, why) = (exchange.caller().map(Caller::name), started.elapsed(), exchange.cause().or(why));
        // Strangers must not be able to flood the log.
        if status == StatusCode::INTERNAL_SERVER_ERROR || key.and(exchange.cause()).is_some() {
            tracing::warn!(id, operation, code, why, "an S3 request failed");
        }
        let (status, remote) = (status.as_u16(), exchange.remote());
        tracing::debug!(target: "cairn_s3", id, %remote, key, %method, path, operation, status, code, why, ?took, "request");
        if wants_page && code.is_some() { link_page::replace(response, why) } else { response }
    }

    /// Charges a large document to the budget until the client has read it.
    fn charge_document(&self, response: Response<Body>) -> S3Result<Response<Body>> {
        let Some(document) = document_of(&response).filter(|document| document.len() > SMALL_DOCUMENT_BYTES) else {
            return Ok(response);
        };
        let memory = self.store.response_documents.try_take(document.len());
        let memory = memory.ok_or_else(|| s3_error!(SlowDown, "too many large responses are unread; try again"))?;
        Ok(response.map(|_| with_permit(document, memory).into()))
    }

    /// Returns the response for a connection that is not served.
    pub(crate) fn slow_down(why: &'static str) -> Response<Body> {
        let mut response = error_response(s3_error!(SlowDown, "{why}"));
        response.extensions_mut().insert(OperationName(OTHER_OPERATION));
        response
    }

    /// Deletes abandoned uploads and expired objects at intervals, until the future is dropped.
    pub(crate) async fn expire(self) {
        tokio::join!(uploads::expiry::run(&self.store), buckets::expiry::run(&self.store));
    }

    /// Fails unless the elected master lets this gateway look up access keys.
    pub async fn check_ready(&self) -> Result<(), ClientError> {
        self.store.client.s3_secret(AccessKeyId::generate()).await.map(drop)
    }
}
