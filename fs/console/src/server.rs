//! Authenticates a request, runs its route, and adds the security headers.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_client::RequestContext;
use cairn_proto::{Origin, wire};
use cairn_s3::for_console::{Body, ConsoleHandler, ConsoleHost};
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use hyper::body::Incoming;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use crate::accounts::{Accounts, Visitor};
use crate::call::{Call, S3Address, Shared, Visit};
use crate::clients::{Clients, IDLE_LIMIT};
use crate::error::{Code, Error, Result};
use crate::input::{Input, parsed};
use crate::lookups::Lookups;
use crate::reply::{self, Reply};
use crate::routes::{self, Route};
use crate::token::Purpose;
use crate::{assets, error_page, sign_in_limit};

/// The headers of every response that does not set them itself.
const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];
/// The header whose number joins several requests into one change.
const ACTION_HEADER: &str = "cairn-action";
/// Maximum number of concurrent searches of the changes. Each holds its events in memory.
const SEARCHES_LIMIT: usize = 2;
/// The memory for the names in all ZIP downloads.
const ARCHIVE_MEMORY_BYTES: usize = 256 << 20;
/// Maximum number of running actions. They outlive their connections, so `max_connections` does not limit them.
const ACTIONS_LIMIT: usize = 256;
/// The time in which a stopping gateway finishes the actions whose clients have left, and closes the sessions.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);

struct Console {
    shared: Arc<Shared>,
    actions: TaskTracker,
}

/// Creates the console of a gateway.
pub fn start(host: ConsoleHost<'_>) -> Arc<dyn ConsoleHandler> {
    let ConsoleHost { client, config, s3_port, public_url, declared_ids } = host;
    let is_https = config.tls_certificate.is_some();
    let shared = Arc::new(Shared {
        accounts: Accounts::new(client.clone(), declared_ids),
        clients: Clients::new(client.clone()),
        lookups: Lookups::new(client.clone()),
        s3: S3Address { public_url, is_https, port: s3_port, region: config.region.clone() },
        client_timeout: config.client_timeout,
        searches: Semaphore::new(SEARCHES_LIMIT),
        archive_memory: Arc::new(Semaphore::new(ARCHIVE_MEMORY_BYTES)),
    });
    cairn_proto::spawn(release_idle_clients(Arc::downgrade(&shared)));
    Arc::new(Console { shared, actions: TaskTracker::new() })
}

async fn release_idle_clients(shared: Weak<Shared>) {
    while shared.upgrade().inspect(|shared| shared.clients.release_idle()).is_some() {
        sleep(IDLE_LIMIT / 2).await;
    }
}

impl ConsoleHandler for Console {
    fn handle(self: Arc<Self>, request: Request<Incoming>, remote: SocketAddr) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            // The query may hold a ticket, so it is not logged.
            let (started, method, path) = (Instant::now(), request.method().clone(), request.uri().path().to_owned());
            let page = wants_page(request.headers()).then_some(path.as_str());
            let mut response = self.respond(request, remote).await.unwrap_or_else(|error| error_response(&error, page));
            for (name, value) in HEADERS {
                response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
            }
            let (status, took) = (response.status().as_u16(), started.elapsed());
            tracing::debug!(target: "cairn_console", %remote, %method, path, status, ?took, "request");
            response
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.actions.close();
            let closing = async {
                self.actions.wait().await;
                self.shared.clients.close().await;
            };
            if timeout(CLOSE_LIMIT, closing).await.is_err() {
                tracing::warn!(actions = self.actions.len(), "interrupting the console's remaining work");
            }
        })
    }
}

impl Console {
    async fn respond(&self, request: Request<Incoming>, address: SocketAddr) -> Reply {
        let (head, body) = request.into_parts();
        let Some(route) = routes::find(head.method.as_str(), head.uri.path()) else {
            let is_read = [Method::GET, Method::HEAD].contains(&head.method);
            let asset = assets::respond(head.uri.path(), &head.headers).filter(|_| is_read);
            return asset.ok_or_else(|| Code::NotFound.because("this is the console's port, and it has no such page"));
        };
        let visitor = Visitor { address, agent: head.headers.get(USER_AGENT).cloned() };
        let query = head.uri.query().unwrap_or_default().to_owned();
        let input = Input { query, body, client_timeout: self.shared.client_timeout };
        let visit = Visit { shared: Arc::clone(&self.shared), visitor, headers: head.headers, input };
        let handler = match route {
            Route::Open(handler) => return handler(visit).await,
            Route::SignedIn(handler) => handler,
        };
        let token = bearer(&visit.headers);
        let (account, claims) = self.shared.accounts.check_token::<()>(&visit.visitor, Purpose::SignIn, token).await?;
        let call = visit.signed_in(account, claims.expires_at_ms);
        let requester = call.visitor.requester(Some(call.user.account.id)).with_origin(origin(&call)?);
        let work = RequestContext::on_behalf_of(&requester, handler(call));
        if head.method == Method::GET {
            return work.await;
        }
        if self.actions.len() >= ACTIONS_LIMIT {
            return Err(Code::Unavailable.because("the console is busy with other actions; try again"));
        }
        // A task of its own, so that closing the tab does not leave half an action.
        self.actions.spawn(work).await.map_err(|error| Code::Internal.because(error))?
    }
}

fn bearer(headers: &HeaderMap) -> &str {
    headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer ")).unwrap_or_default()
}

/// Returns the author of the changes of `call`. The masters add the purpose of the session as the program.
fn origin(call: &Call) -> Result<Origin> {
    let command = match call.headers.get(ACTION_HEADER) {
        Some(number) => parsed::<std::num::NonZeroU64>(ACTION_HEADER, number.to_str().unwrap_or_default())?.get(),
        None => rand::random::<u64>().max(1),
    };
    let (host, user) = (call.visitor.address.ip().to_canonical().to_string(), call.user.account.key.name.clone());
    Ok(Origin::new(wire::Origin { host, user, command, ..wire::Origin::default() }))
}

/// Returns whether the browser will show the response itself. Scripts do not ask for HTML.
fn wants_page(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
}

/// Returns `error` as JSON, or as the page at the path `page`.
fn error_response(error: &Error, page: Option<&str>) -> Response<Body> {
    let mut response = page.map_or_else(|| reply::json(error), |path| error_page::respond(path, &error.message));
    *response.status_mut() = error.code.status();
    match error.code {
        Code::SlowDown => drop(response.headers_mut().insert(RETRY_AFTER, sign_in_limit::WINDOW.as_secs().into())),
        Code::Internal => tracing::warn!(why = error.message, "a request of the console failed"),
        _ => {}
    }
    response
}
