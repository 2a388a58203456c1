use std::net::SocketAddr;
use std::sync::Arc;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Peer, RefusalLog, Requester};
use http::header::{CONNECTION, EXPECT, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3ServiceBuilder;
use s3s::{Body, S3Result, s3_error};
use tokio::time::Instant;

use super::error::payload_mismatch;
use super::exchange::{DOCUMENT_LIMIT_BYTES, Exchange, SMALL_DOCUMENT_BYTES};
use super::request::{
    BodyState, Domains, Parameters, add_signing_time, guard_body, has_invalid_region, remove_ignored_headers,
};
use super::response::{document_of, element, error_response, finish, wrong_region};
use super::store::{Caller, GatewayOptions, Store, with_permit};
use super::uploads;

/// Maximum total length of a request's target and headers.
const HEAD_LIMIT_BYTES: usize = 16 << 10;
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
    config: Arc<StaticConfigProvider>,
    refusals: Arc<RefusalLog>,
}

impl Gateway {
    /// Creates a gateway. In a secured cluster, `client` needs an administrator's credentials.
    pub(crate) fn new(client: Client, options: GatewayOptions) -> Self {
        let mut config = S3Config::default();
        config.xml_max_body_size = DOCUMENT_LIMIT_BYTES;
        let config = Arc::new(StaticConfigProvider::new(Arc::new(config)));
        Self { store: Store::new(client, options), config, refusals: RefusalLog::new() }
    }

    /// Responds to a request from `remote`.
    pub(crate) async fn handle(&self, request: Request<Incoming>, remote: SocketAddr) -> Response<Body> {
        let (started, id) = (Instant::now(), format!("{:016X}", rand::random::<u64>()));
        let (head, body) = request.into_parts();
        // The query may hold a signature, so it is not logged.
        let (method, path) = (head.method.clone(), head.uri.path().to_owned());
        let agent = head.headers.get(USER_AGENT).cloned();
        let exchange = Exchange::new(self.store.clone(), remote, Parameters::of(&head.uri));
        let (expects_continue, body_state) = (head.headers.contains_key(EXPECT), Arc::new(BodyState::default()));
        let response = self.respond(&exchange, head, body, &body_state).await;
        let response = finish(response.unwrap_or_else(error_response), &id);
        let mut response = self.charge_document(response).unwrap_or_else(|error| finish(error_response(error), &id));
        if expects_continue && !body_state.was_read() {
            // After a response without `100 Continue`, botocore uses its status for the next upload on the connection.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let (operation, status) = (exchange.operation().unwrap_or(OTHER_OPERATION), response.status());
        let error = document_of(&response).filter(|_| !status.is_success()).unwrap_or_default();
        let [code, why] = ["Code", "Message"].map(|name| element(&error, name));
        if let Some(code) = code.filter(|code| REFUSALS.contains(code)) {
            let peer = exchange.caller().map_or(Peer::Stranger, |caller| Peer::Key(caller.id));
            self.refusals.request_refused(&Requester::over_http(peer, remote, agent), operation, why.unwrap_or(code));
        }
        let (key, took) = (exchange.caller().map(Caller::name), started.elapsed());
        if matches!(status, StatusCode::INTERNAL_SERVER_ERROR | StatusCode::INSUFFICIENT_STORAGE) {
            tracing::warn!(id, operation, code, why, "an S3 request failed");
        }
        let status = status.as_u16();
        tracing::debug!(target: "cairn_s3", id, %remote, key, %method, path, operation, status, code, why, ?took, "request");
        response.extensions_mut().insert(OperationName(operation));
        response
    }

    async fn respond(
        &self,
        exchange: &Exchange,
        mut head: Parts,
        body: Incoming,
        body_state: &Arc<BodyState>,
    ) -> S3Result<Response<Body>> {
        let target_bytes = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
        let header_bytes: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if target_bytes + header_bytes > HEAD_LIMIT_BYTES {
            return Err(s3_error!(RequestHeaderSectionTooLarge, "the URL and the headers may have at most 16 KiB"));
        }
        if has_invalid_region(&head.headers) {
            return Ok(wrong_region(&self.store.options.region));
        }
        if head.method.is_safe() {
            remove_ignored_headers(&mut head.headers, exchange.parameters());
        }
        let body =
            guard_body(&head, exchange.parameters(), body, self.store.options.client_timeout, Arc::clone(body_state))?;
        add_signing_time(&mut head.headers);
        // The callbacks of `s3s` do not identify their request, so each request gets a service of its own.
        let mut service = S3ServiceBuilder::new(exchange.clone());
        service.set_auth(exchange.clone());
        service.set_access(exchange.clone());
        service.set_host(Domains(Arc::clone(&self.store.options)));
        service.set_config(self.config.clone());
        let response = service.build().call(Request::from_parts(head, body)).await;
        let response = response.map_err(|error| s3_error!(InternalError, "cannot write the response: {error:?}"))?;
        if let Some(error) = body_state.take_fault() {
            return Err(error);
        }
        // Between the admission and the operation, `s3s` only reads the XML body and verifies its hash.
        let failed_in_between = exchange.operation().is_some() && !exchange.has_started();
        if failed_in_between && response.status() == StatusCode::INTERNAL_SERVER_ERROR {
            return Err(payload_mismatch());
        }
        Ok(response)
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

    /// Deletes abandoned uploads at intervals, until the future is dropped.
    pub(crate) async fn expire_uploads(self) {
        uploads::expiry::run(&self.store).await;
    }

    /// Fails unless the elected master lets this gateway look up access keys.
    pub async fn check_ready(&self) -> Result<(), ClientError> {
        self.store.client.s3_secret(AccessKeyId::generate()).await.map(drop)
    }
}
