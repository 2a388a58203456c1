//! One HTTP request to a webhook. The URL may hold a secret and a response may repeat it, so no error quotes either.

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cairn_http::CaFile;
use cairn_proto::records::QUEUE_DELAY_LIMIT;
use chrono::DateTime;
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::{Instant, sleep_until};

/// Time limit of a request, from the connection to the end of the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A body is read only so that its connection can be used again. A longer one closes the connection.
const RESPONSE_LIMIT_BYTES: usize = 64 << 10;

/// The cause of a failed request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendError {
    /// No connection was made, so the cause concerns all events.
    Unreachable(String),
    /// The cause probably concerns all events.
    Unavailable(String),
    /// The receiver has refused this event.
    Refused(String),
}

/// A receiver of events.
pub(crate) struct Webhook {
    pub name: String,
    url: Url,
    client: reqwest::Client,
    /// The time before which the receiver wants no request, for any event.
    paused_until: Mutex<Instant>,
}

impl Webhook {
    /// Prepares the client without connecting.
    pub(crate) fn new(
        name: String,
        url: Url,
        authorization: Option<HeaderValue>,
        ca_file: Option<&CaFile>,
    ) -> Result<Self, String> {
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
        let client = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT);
        let client = cairn_http::client(client.user_agent("cairn-s3").default_headers(headers), &url, ca_file)?;
        Ok(Self { name, url, client, paused_until: Mutex::new(Instant::now()) })
    }

    /// Waits for the end of the pause that the receiver has requested, which responses in flight may extend.
    pub(super) async fn wait_for_pause(&self) {
        let end = || Some(*self.paused_until.lock()).filter(|end| Instant::now() < *end);
        while let Some(end) = end() {
            sleep_until(end).await;
        }
    }

    /// Posts one event. It is delivered once the status is 2xx.
    pub(super) async fn send(&self, event: Bytes) -> Result<(), SendError> {
        let sent = self.client.post(self.url.clone()).body(event).send().await;
        let mut response = sent.map_err(|error| {
            let kind = if error.is_connect() { SendError::Unreachable } else { SendError::Unavailable };
            kind(describe(&error.without_url()))
        })?;
        let pause = requested_pause(response.status(), response.headers(), SystemTime::now());
        if let Some(pause) = pause {
            let mut end = self.paused_until.lock();
            *end = (*end).max(Instant::now() + pause);
        }
        let mut received_bytes = 0;
        // The status decides, even if the body breaks off.
        while received_bytes <= RESPONSE_LIMIT_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            received_bytes += chunk.len();
        }
        match (response.status(), pause) {
            (status, None) => check_status(status),
            (status, Some(pause)) => Err(SendError::Unavailable(format!(
                "the receiver responded with {status}, and requested a pause of {} s",
                pause.as_secs()
            ))),
        }
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Webhook").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Returns the time that `Retry-After` names in a response with status 429 or 503, up to [`QUEUE_DELAY_LIMIT`].
fn requested_pause(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER).filter(|_| matches!(status.as_u16(), 429 | 503))?.to_str().ok()?;
    let until_date = || SystemTime::from(DateTime::parse_from_rfc2822(text).ok()?).duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date).map(|pause| pause.min(QUEUE_DELAY_LIMIT))
}

fn check_status(status: StatusCode) -> Result<(), SendError> {
    let advice = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => "redirects are not followed, so configure the final URL",
        401 | 403 => "check the webhook's token_file",
        404 => "check the webhook's URL",
        408 | 429 | 502..=504 => "check the receiver",
        _ => return Err(SendError::Refused(format!("the receiver responded with {status}"))),
    };
    Err(SendError::Unavailable(format!("the receiver responded with {status}; {advice}")))
}

fn describe(error: &reqwest::Error) -> String {
    let first: &dyn Error = error;
    let causes = std::iter::successors(Some(first), |error| (*error).source());
    let cause = if error.is_timeout() { "timed out".to_owned() } else { causes.last().unwrap_or(first).to_string() };
    let advice = if cause.contains("certificate") || cause.contains("CaUsedAsEndEntity") {
        "check the receiver's certificate, and the webhook's ca_file"
    } else {
        "check that the receiver runs, and the webhook's URL"
    };
    format!("no response from the receiver: {cause}; {advice}")
}

#[test]
fn status_tells_a_refused_event_from_an_unavailable_receiver() {
    let check = |status| check_status(StatusCode::from_u16(status).unwrap());
    assert_eq!([200, 204].map(check), [Ok(()), Ok(())]);
    for status in [301, 307, 401, 403, 404, 408, 429, 502, 503, 504] {
        assert!(matches!(check(status), Err(SendError::Unavailable(_))), "{status}");
    }
    for status in [400, 413, 422, 500] {
        assert!(matches!(check(status), Err(SendError::Refused(_))), "{status}");
    }
}

#[test]
fn pause_is_a_bounded_number_of_seconds_or_a_date() {
    let pause = |status, text| {
        let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        requested_pause(StatusCode::from_u16(status).unwrap(), &headers, now).map(|pause| pause.as_secs())
    };
    assert_eq!([pause(429, "8"), pause(503, "Thu, 01 Jan 1970 00:00:18 GMT")], [Some(8); 2]);
    assert_eq!(pause(429, "18446744073709551615"), Some(3600));
    let past = "Thu, 01 Jan 1970 00:00:01 GMT";
    assert_eq!([pause(200, "8"), pause(429, "-1"), pause(429, "soon"), pause(503, past)], [None; 4]);
}
