use bytes::Bytes;
use cairn_daemon::log_filter::{change_log_levels, log_levels};
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::{BodyExt, Full, Limited};
use prometheus::proto::MetricFamily;
use prometheus::{Encoder, TextEncoder};
use tracing::level_filters::LevelFilter;

use crate::daemon::{HttpPage, MonitoredDaemon};
use crate::http_caller::{HttpCaller, NotSignedIn};
use crate::metrics_snapshot::{MetricsSnapshot, add_process_metrics};
use crate::readiness::readiness;

/// Path that returns the log levels on `GET` and changes them on `PUT`.
pub(crate) const LOG_PATH: &str = "/log";
/// Maximum body size of a `PUT /log` request.
const MAX_LOG_FILTER_BYTES: usize = 4 << 10;
const TEXT: &str = "text/plain; charset=utf-8";
/// Content security policy: a page loads no external assets and connects only to the daemon that served it.
const PAGE_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; img-src data:";

/// Sets the log levels to those in `body`, if the caller is an administrator.
pub(crate) async fn handle_put_log<B>(caller: HttpCaller, body: B) -> Response<Full<Bytes>>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let levels = match Limited::new(body, MAX_LOG_FILTER_BYTES).collect().await {
        Ok(levels) => levels.to_bytes(),
        Err(error) => return text(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    if !caller.authorize("PUT /log").await {
        let refusal = "only an administrator can change the log levels; send this request directly from the daemon's host, \
         as root or as the daemon's user, to its IP address or localhost";
        return text(StatusCode::FORBIDDEN, refusal);
    }
    let levels = String::from_utf8_lossy(&levels);
    if !is_valid_log_filter(&levels) {
        return text(StatusCode::BAD_REQUEST, "expected a level or MODULE=LEVEL, such as info,cairn_master=debug");
    }
    match change_log_levels(levels.trim()) {
        Ok(()) => text(StatusCode::OK, levels.trim()),
        Err(error) => text(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

/// Returns whether `levels` is non-empty and contains only levels and Cairn modules. The `RUST_LOG` syntax treats any
/// other word as a module name, so an empty body or a typo would disable logging.
fn is_valid_log_filter(levels: &str) -> bool {
    let is_known = |word: &str| word.contains('=') || word.starts_with("cairn") || word.parse::<LevelFilter>().is_ok();
    let mut words = levels.split(',').map(str::trim).filter(|word| !word.is_empty()).peekable();
    words.peek().is_some() && words.all(is_known)
}

/// Handles an HTTP request other than `PUT /log`. `daemon` is `None` during startup.
pub(crate) async fn handle_request<D: MonitoredDaemon>(
    daemon: Option<&D>,
    caller: HttpCaller,
    method: &Method,
    uri: &Uri,
) -> Response<Full<Bytes>> {
    if ![Method::GET, Method::HEAD].contains(method) {
        let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET or HEAD");
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    let path = uri.path();
    let refusal = caller.check_signed_in().err();
    match (path, daemon) {
        ("/livez", _) => text(StatusCode::OK, "alive"),
        ("/readyz", None) => text(StatusCode::SERVICE_UNAVAILABLE, "starting: opening the data directory"),
        ("/readyz", Some(daemon)) => {
            match readiness(daemon, uri.query()).await {
                // The explanations name hosts, disks and queues.
                (StatusCode::OK, _) if refusal.is_some() => text(StatusCode::OK, "ready"),
                (status @ StatusCode::SERVICE_UNAVAILABLE, _) if refusal.is_some() => {
                    text(status, "not ready; for the cause, run cairn status or send a monitoring token")
                }
                (status, lines) => text(status, &lines),
            }
        }
        _ if let Some(refusal) = refusal => sign_in_response(refusal),
        (LOG_PATH, _) => text(StatusCode::OK, &log_levels().unwrap_or_default()),
        ("/metrics", None) => metrics(Vec::new()),
        ("/metrics", Some(daemon)) => metrics(daemon.collect_metrics().await.into_families()),
        (_, daemon) => {
            let page = match daemon {
                Some(daemon) => daemon.page(path).await,
                None => None,
            };
            match page {
                Some(page) => page_response(page, caller).await,
                None => text(StatusCode::NOT_FOUND, "not found; try /livez, /readyz or /metrics"),
            }
        }
    }
}

/// Makes a browser prompt for the token.
fn sign_in_response(refusal: NotSignedIn) -> Response<Full<Bytes>> {
    let next_step = "create one with `cairn security monitoring-token`, and send it as a bearer token, or as the \
                     password of any user name";
    let mut response = text(StatusCode::UNAUTHORIZED, &format!("{refusal}; {next_step}"));
    response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Cairn monitoring token\""));
    response
}

async fn page_response(page: HttpPage, caller: HttpCaller) -> Response<Full<Bytes>> {
    let body = match page.administrator_body {
        Some(body) if caller.is_administrator().await => body,
        _ => page.body,
    };
    let mut response = response(StatusCode::OK, page.content_type, body);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_POLICY));
    response
}

fn text(status: StatusCode, line: &str) -> Response<Full<Bytes>> {
    response(status, TEXT, format!("{line}\n").into())
}

fn metrics(mut families: Vec<MetricFamily>) -> Response<Full<Bytes>> {
    let process = MetricsSnapshot::default();
    add_process_metrics(&process);
    families.extend(process.into_families());
    families.extend(prometheus::gather());
    families.sort_by(|one, other| one.name().cmp(other.name()));
    let mut body = Vec::new();
    match TextEncoder::new().encode(&families, &mut body) {
        Ok(()) => response(StatusCode::OK, prometheus::TEXT_FORMAT, body.into()),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{Method, StatusCode};
    use http_body_util::{BodyExt, Full};

    use super::{HttpCaller, MetricsSnapshot, MonitoredDaemon, handle_put_log, handle_request};
    use crate::HttpAccess;

    #[test]
    fn empty_or_misspelled_log_filter_is_invalid() {
        assert!(["debug", "OFF", "info,cairn_master=debug", "cairn_node"].into_iter().all(super::is_valid_log_filter));
        assert!(!["", " ,", "garbage", "info,debgu"].into_iter().any(super::is_valid_log_filter));
    }

    fn remote_caller(access: HttpAccess) -> HttpCaller {
        let [client, server] = ["192.0.2.2:5000", "192.0.2.1:7091"].map(|address| address.parse().unwrap());
        HttpCaller::new(client, server, access, &http::HeaderMap::new())
    }

    struct Daemon(Result<&'static str, &'static str>);

    impl MonitoredDaemon for Daemon {
        async fn readiness(&self) -> Result<String, String> {
            self.0.map(str::to_owned).map_err(str::to_owned)
        }

        async fn collect_metrics(&self) -> MetricsSnapshot {
            let snapshot = MetricsSnapshot::default();
            snapshot.gauge("test_files", "Files of the test", 7);
            snapshot
        }
    }

    async fn request(daemon: Option<&Daemon>, method: Method, path: &str) -> (StatusCode, String) {
        let response =
            handle_request(daemon, remote_caller(HttpAccess::Unsecured), &method, &path.parse().unwrap()).await;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn readyz_includes_reason() {
        let ready = request(Some(&Daemon(Ok("elected"))), Method::GET, "/readyz").await;
        assert_eq!(ready, (StatusCode::OK, "elected\n".to_owned()));
        let waiting = request(Some(&Daemon(Err("no majority"))), Method::GET, "/readyz").await;
        assert_eq!(waiting, (StatusCode::SERVICE_UNAVAILABLE, "no majority\n".to_owned()));
    }

    #[tokio::test]
    async fn starting_daemon_is_live_but_not_ready() {
        assert_eq!(request(None, Method::GET, "/livez").await.0, StatusCode::OK);
        assert_eq!(request(None, Method::GET, "/readyz").await.0, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(request(None, Method::GET, "/metrics").await.0, StatusCode::OK);
    }

    #[tokio::test]
    async fn metrics_include_daemon_and_process() {
        let (_, text) = request(Some(&Daemon(Ok(""))), Method::GET, "/metrics").await;
        assert!(
            text.contains("# HELP test_files Files of the test\n# TYPE test_files gauge\ntest_files 7\n"),
            "{text}"
        );
        assert!(text.contains("process_open_fds "), "{text}");
    }

    #[tokio::test]
    async fn invalid_log_levels_are_rejected() {
        let put = async |levels: &str| {
            handle_put_log(remote_caller(HttpAccess::Open), Full::<Bytes>::from(levels.to_owned())).await.status()
        };
        assert_eq!(put("info,cairn_node=debug\n").await, StatusCode::OK);
        assert_eq!(put("cairn_node=loud").await, StatusCode::BAD_REQUEST);
        assert_eq!(put(&"a".repeat(5000)).await, StatusCode::BAD_REQUEST);
    }

    #[tokio::test]
    async fn remote_caller_cannot_change_log_levels_unless_insecure() {
        let response = handle_put_log(remote_caller(HttpAccess::Unsecured), Full::<Bytes>::from("off")).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
    }

    #[tokio::test]
    async fn only_masters_accept_a_requirement() {
        let (status, _) = request(Some(&Daemon(Ok("serves"))), Method::GET, "/readyz?require=writes").await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
    }

    #[tokio::test]
    async fn other_paths_and_methods_are_refused() {
        let daemon = Daemon(Ok(""));
        assert_eq!(request(Some(&daemon), Method::GET, "/favicon.ico").await.0, StatusCode::NOT_FOUND);
        assert_eq!(request(Some(&daemon), Method::POST, "/metrics").await.0, StatusCode::METHOD_NOT_ALLOWED);
    }
}
