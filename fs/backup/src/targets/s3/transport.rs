//! The HTTP client below the S3 library. It limits the rate, counts the traffic, and ends a request that is idle, but
//! none that is merely slow.

use std::collections::HashSet;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, RANGE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::endpoint::Endpoint;
use super::fault::Fault;
use crate::error::Notify;
use crate::targets::store::{MAX_OBJECT_BYTES, Meter};

/// Maximum number of bytes that are sent as one step of a request.
const STEP_BYTES: usize = 64 << 10;

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    pub(super) meter: Arc<Meter>,
    idle_timeout: Duration,
    /// The keys that a listing has shown in an archive class. The S3 library drops the class.
    archived: Arc<Mutex<HashSet<String>>>,
    notify: Notify,
    range_warning: Arc<Once>,
}

impl Transport {
    pub(super) fn new(endpoint: &Endpoint, meter: Arc<Meter>, notify: Notify) -> Result<Self, String> {
        let mut client = reqwest::Client::builder().user_agent("cairn-backup");
        // RFC 6761 reserves these names for loopback, but not every resolver knows that.
        if let Some(host) = endpoint.url.domain().filter(|host| host.ends_with(".localhost")) {
            client = client.resolve(host, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        }
        Ok(Self {
            client: cairn_http::client(client, &endpoint.url, endpoint.ca_file.as_ref())?,
            meter,
            idle_timeout: endpoint.timeout,
            archived: Arc::default(),
            notify,
            range_warning: Arc::new(Once::new()),
        })
    }

    pub(super) fn is_archived(&self, key: &str) -> bool {
        self.archived.lock().contains(key)
    }

    fn idle(&self) -> Fault {
        Fault::Network(format!("no byte has moved for {}", humantime::format_duration(self.idle_timeout)))
    }

    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, Fault> {
        let (head, body) = request.into_parts();
        let length = body.content_length();
        let mut request = self.client.request(head.method, head.uri.to_string()).headers(head.headers);
        // The last time at which the connection took bytes, or `None` while the rate limit holds them back.
        let active = Arc::new(Mutex::new(Some(Instant::now())));
        if length > 0 {
            let chunks: Vec<Bytes> =
                body.into_data_stream().try_collect().await.map_err(|error| Fault::Other(error.to_string()))?;
            let steps = chunks.into_iter().flat_map(|chunk| {
                (0..chunk.len()).step_by(STEP_BYTES).map(move |at| chunk.slice(at..chunk.len().min(at + STEP_BYTES)))
            });
            let (meter, active) = (Arc::clone(&self.meter), Arc::clone(&active));
            let paced = stream::iter(steps).then(move |step| {
                let (meter, active) = (Arc::clone(&meter), Arc::clone(&active));
                async move {
                    *active.lock() = None;
                    meter.pace(step.len()).await;
                    *active.lock() = Some(Instant::now());
                    meter.traffic.lock().sent_bytes += step.len() as u64;
                    Ok::<_, Infallible>(step)
                }
            });
            let length = http::HeaderMap::from_iter([(CONTENT_LENGTH, length.into())]);
            request = request.headers(length).body(reqwest::Body::wrap_stream(paced));
        }
        self.meter.traffic.lock().requests += 1;
        let mut response = pin!(request.send());
        loop {
            let since = *active.lock();
            match timeout_at(since.unwrap_or_else(Instant::now) + self.idle_timeout, &mut response).await {
                Ok(response) => return response.map_err(|error| Fault::of_connection(&error)),
                Err(_) if since.is_some() && *active.lock() == since => return Err(self.idle()),
                Err(_) => {}
            }
        }
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, Fault> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let (is_upload, range) = (request.method() == Method::PUT, request.headers().get(RANGE).and_then(parse_range));
        let mut response = self.send(request).await?;
        let expected = response.content_length().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
        let mut body = BytesMut::with_capacity(expected.min(MAX_OBJECT_BYTES));
        loop {
            let chunk = timeout(self.idle_timeout, response.chunk()).await.map_err(|_| self.idle())?;
            let Some(chunk) = chunk.map_err(|error| Fault::of_body(&error))? else { break };
            if body.len() + chunk.len() > MAX_OBJECT_BYTES {
                return Err(Fault::TooLarge);
            }
            body.extend_from_slice(&chunk);
            self.meter.traffic.lock().received_bytes += chunk.len() as u64;
            self.meter.pace(chunk.len()).await;
        }
        if !response.status().is_success() {
            return Err(Fault::of_response(response.status(), &body));
        }
        if is_listing {
            let page = String::from_utf8_lossy(&body);
            check_page(&page)?;
            self.archived.lock().extend(archived_keys(&page).map(str::to_owned));
        }
        let mut response = http::Response::from(response).map(|_| body.freeze());
        if is_upload {
            // The S3 library demands this header.
            response.headers_mut().entry(ETAG).or_insert(HeaderValue::from_static(""));
        }
        if let Some(range) = range.filter(|_| response.status() == StatusCode::OK) {
            self.select_range(&mut response, range)?;
        }
        Ok(response.map(Into::into))
    }

    /// Converts a response with the status 200 to the partial one that the S3 library demands.
    fn select_range(&self, response: &mut http::Response<Bytes>, (first, last): (usize, usize)) -> Result<(), Fault> {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        if response.headers().contains_key(CONTENT_RANGE) {
            return Ok(());
        }
        let size = response.body().len();
        let end = size.min(last.saturating_add(1));
        if first >= end {
            return Err(Fault::of_response(StatusCode::RANGE_NOT_SATISFIABLE, &[]));
        }
        if end - first < size {
            let warning =
                "the target ignores ranges and sends whole packs, so this command downloads more than it needs";
            self.range_warning.call_once(|| (self.notify)(format_args!("backup: {warning}")));
        }
        *response.body_mut() = response.body().slice(first..end);
        let selected = HeaderValue::try_from(format!("bytes {first}-{}/{size}", end - 1)).expect("the text is ASCII");
        response.headers_mut().extend([(CONTENT_RANGE, selected), (CONTENT_LENGTH, (end - first).into())]);
        Ok(())
    }
}

/// Returns the first and the last byte of a request's range.
fn parse_range(header: &HeaderValue) -> Option<(usize, usize)> {
    let (first, last) = header.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    first.parse().ok().zip(last.parse().ok())
}

/// The S3 library takes any other document for an empty bucket, and a page without a token for the last one.
fn check_page(body: &str) -> Result<(), Fault> {
    if !body.contains("<ListBucket") {
        return Err(Fault::Network("the response to a listing is not a page of objects".to_owned()));
    }
    let element =
        |tag: &str| body.split_once(tag).and_then(|(_, rest)| rest.split('<').next()).unwrap_or_default().trim();
    if !matches!(&*element("<IsTruncated>").to_ascii_lowercase(), "" | "false")
        && element("<NextContinuationToken>").is_empty()
    {
        return Err(Fault::Incomplete("a truncated page has no continuation token"));
    }
    Ok(())
}

/// Returns the keys in the classes that must be thawed before a read. Other stores name theirs only in the error.
fn archived_keys(listing: &str) -> impl Iterator<Item = &str> {
    listing.split("<Contents>").filter_map(|entry| {
        let element = |tag: &str| entry.split_once(tag)?.1.split('<').next();
        element("<Key>").filter(|_| matches!(element("<StorageClass>"), Some("GLACIER" | "DEEP_ARCHIVE")))
    })
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.exchange(request).await.map_err(|fault| HttpError::new(HttpErrorKind::Unknown, fault))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[test]
fn other_documents_and_pages_without_a_continuation_are_no_listings() {
    let is_valid_listing = |body: &str| check_page(body).is_ok();
    let page = |fields: &str| is_valid_listing(&format!("<ListBucketResult>{fields}</ListBucketResult>"));
    assert!(page("") && page("<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>"));
    for token in ["", "<NextContinuationToken/>", "<NextContinuationToken> </NextContinuationToken>"] {
        assert!(!page(&format!("<IsTruncated>true</IsTruncated>{token}")), "{token}");
    }
    assert!(!is_valid_listing("<html>Maintenance</html>") && !is_valid_listing("<Error><Code>A</Code></Error>"));
}
