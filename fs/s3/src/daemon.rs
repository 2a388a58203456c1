//! The process around the S3 operations: its configuration, connections, startup and shutdown.

mod client_socket;
pub(crate) mod config;
mod connection;
pub(crate) mod console;
pub(crate) mod declared;
mod declared_key;
mod declared_webhook;
pub(crate) mod error;
mod gathered_body;
mod listener;
mod metrics;
pub(crate) mod tls;
mod validity;

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, WritePath};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::gateway::Gateway;
use crate::webhooks;
use config::GatewayConfig;
use connection::Server;
use console::{ConsoleHost, ConsolePlan};
use declared::Declared;
use error::GatewayError;
use listener::Listener;
use tls::ServerTls;

/// Time that a starting gateway waits for the masters to accept its credentials. It then starts without that result.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before the credentials are checked again if no elected master responded.
const CHECK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which an idle gateway replaces an expired session, and checks its credentials.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time in which requests in flight may finish after a stop signal. It is below the stop timeouts of `cairn dev` and of
/// the systemd unit.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// Runs a gateway until `stop` completes, and calls `on_ready` with its URL once it listens. Fails if it cannot start,
/// or if the masters' first response refuses its credentials. `config` must have passed [`GatewayConfig::check`].
pub async fn run(
    config: &GatewayConfig,
    on_ready: impl FnOnce(Gateway, String),
    stop: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    run_declaring(config, None, WritePath::default(), None, false, on_ready, stop).await
}

/// Like [`run`], but listens only once the cluster has the `declared` buckets and access keys. It writes
/// over `write_path`, and also serves the `console`. If `is_supervised` is set, it fails whenever the masters refuse
/// its credentials, so that its server reports the cause.
#[doc(hidden)]
pub async fn run_declaring(
    config: &GatewayConfig,
    declared: Option<Declared>,
    write_path: WritePath,
    console: Option<ConsolePlan>,
    is_supervised: bool,
    on_ready: impl FnOnce(Gateway, String),
    stop: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    let client = Client::open(config.client_options()?).await?;
    client.set_write_path(write_path);
    if let Some(directory) = &config.cache_dir
        && let Err(error) = client.cache_on_disk(directory, config.cache_dir_size.as_u64()).await
    {
        tracing::warn!("{error}");
    }
    let served = serve(config, declared, console, is_supervised, &client, on_ready, stop).await;
    client.close().await;
    served
}

async fn serve(
    config: &GatewayConfig,
    mut declared: Option<Declared>,
    console: Option<ConsolePlan>,
    is_supervised: bool,
    client: &Client,
    on_ready: impl FnOnce(Gateway, String),
    stop: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    let webhooks = declared.as_mut().map_or_default(Declared::take_webhooks);
    let names = webhooks.iter().map(|webhook| webhook.name.clone()).collect();
    let declared_ids = declared.as_ref().map_or_default(Declared::key_ids);
    let gateway = Gateway::new(client.clone(), config.gateway_options(names, declared_ids.clone()));
    // After its result, a fused future stays pending.
    let mut checked = pin!(check_credentials(&gateway, config).fuse());
    let mut stop = pin!(stop);
    if let Some(declared) = declared.as_ref().filter(|declared| declared.changes_cluster()) {
        // An application that finds the port open must also find its bucket and access key.
        let applied = async {
            (&mut checked).await?;
            Box::pin(declared.apply(client)).await;
            Ok::<_, GatewayError>(())
        };
        tokio::select! {
            applied = applied => applied?,
            () = &mut stop => return Ok(()),
        }
    } else if timeout(FIRST_CHECK_TIMEOUT, &mut checked).await.ok().transpose()?.is_none() {
        tracing::warn!("no elected master has responded yet; S3 requests fail until one does");
    }

    let tls = config.tls()?.map(Arc::new);
    let cannot_listen = |source| GatewayError::Listen { address: config.listen, source };
    let listener = Listener::bind(config.listen, config.max_connections).map_err(cannot_listen)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let s3_address = listener.address().map_err(cannot_listen)?;
    let mut console_parts = None;
    if let Some(ConsolePlan { settings, start }) = console
        && let Some(address) = settings.console_listen
    {
        let cannot_listen = |source| GatewayError::Listen { address, source };
        let listener = listener.bind_another(address).map_err(cannot_listen)?;
        let endpoint = format!("{scheme}://{}", listener.address().map_err(cannot_listen)?);
        tracing::info!(endpoint, "serving the console");
        let host =
            ConsoleHost { client, config, s3_port: s3_address.port(), public_url: settings.public_url, declared_ids };
        console_parts = Some((listener, start(host)));
    }
    let endpoint = format!("{scheme}://{s3_address}");
    tracing::info!(endpoint, "serving S3 requests");
    on_ready(gateway.clone(), endpoint);

    let certificate = OptionFuture::from(tls.clone().map(ServerTls::watch_validity));
    let recorded = OptionFuture::from(declared.as_ref().map(|declared| Box::pin(declared.record(client))));
    let expiry = async {
        tokio::join!(Box::pin(gateway.clone().expire()), Box::pin(keep_session_open(client)), certificate, recorded);
        pending().await
    };
    let end = async {
        tokio::select! {
            () = stop => {
                tracing::info!("stopping");
                Ok(())
            }
            Err(refused) = checked => Err(refused),
            revoked = Box::pin(wait_for_revocation(&gateway)), if is_supervised => Err(revoked.into()),
            never = expiry => never,
        }
    };
    let (client_timeout, stopping) = (config.client_timeout, CancellationToken::new());
    let ended = CancellationToken::new();
    let server = Server { handler: gateway.clone(), tls: tls.clone(), client_timeout, stopping: stopping.clone() };
    let console = async {
        let Some((listener, handler)) = console_parts else { return };
        let server = Server { handler: Arc::clone(&handler), tls, client_timeout, stopping };
        Box::pin(listener.serve_until(server, ended.cancelled(), STOP_GRACE)).await;
        handler.close().await;
    };
    let events = Box::pin(webhooks::run(client, webhooks, &config.region, &ended));
    tokio::join!(end.inspect(|_| ended.cancel()), serve_requests(listener, server, &ended), console, events).0
}

/// An `async fn` would be compiled as part of the command line, which is optimized less.
fn serve_requests(listener: Listener, server: Server<Gateway>, stop: &CancellationToken) -> BoxFuture<'_, ()> {
    Box::pin(listener.serve_until(server, stop.cancelled(), STOP_GRACE))
}

/// Keeps a session open even without requests, because the status page finds gateways by their sessions. Never returns.
async fn keep_session_open(client: &Client) {
    loop {
        // This call opens a session if there is none, and otherwise sends no request.
        if let Err(error) = client.is_write_once().await {
            tracing::debug!(%error, "cannot open a session; retrying");
        }
        sleep(SESSION_CHECK_INTERVAL).await;
    }
}

/// Returns once the gateway's own access key is disabled or has expired.
async fn wait_for_revocation(gateway: &Gateway) -> ClientError {
    loop {
        sleep(SESSION_CHECK_INTERVAL).await;
        if let Err(error @ ClientError::NotAuthenticated { .. }) = gateway.check_ready().await {
            return error;
        }
    }
}

/// Waits until an elected master accepts or refuses the gateway's credentials.
async fn check_credentials(gateway: &Gateway, config: &GatewayConfig) -> Result<(), GatewayError> {
    let mut last_error = None;
    loop {
        match gateway.check_ready().await {
            Ok(()) => return Ok(()),
            Err(ClientError::AccessDenied { .. }) => {
                let why = match &config.access_key {
                    Some(file) => format!("{} is not an administrator's", file.display()),
                    None => "access_key is not set".to_owned(),
                };
                return Err(GatewayError::NotAdministrator(why));
            }
            Err(ClientError::NotAuthenticated { why, .. }) if config.access_key.is_none() => {
                return Err(GatewayError::NotAdministrator(format!("access_key is not set ({why})")));
            }
            Err(error @ ClientError::NotAuthenticated { .. }) => return Err(error.into()),
            Err(error) => {
                let kind = Some(std::mem::discriminant(&error));
                if std::mem::replace(&mut last_error, kind) != kind {
                    tracing::warn!(%error, "cannot serve S3 requests yet; retrying");
                }
            }
        }
        sleep(CHECK_RETRY_DELAY).await;
    }
}
