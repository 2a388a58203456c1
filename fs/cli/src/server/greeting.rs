//! The only message between servers: each writes its greeting as JSON to every connection, and reads nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::AcceptRetry;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::failure::ServerFailure;
use super::host::{Host, Port};
use super::host_list::HostList;
use super::label::HostRecord;
use crate::layout::ChunkCounts;

/// Timeout for sending or fetching a greeting. A host that is down delays another's start by this much.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a greeting, enough for the longest list of hosts.
const GREETING_LIMIT_BYTES: u64 = 128 << 10;

/// A server's description of itself. It is not authenticated; see `fs/docs/reference/security.md`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) host: String,
    pub(super) hosts: HostList,
    pub(super) cluster: Option<String>,
    pub(super) disks: u8,
    /// The layout in the server's configuration.
    pub(super) layout: Option<ChunkCounts>,
}

impl Greeting {
    pub(super) fn new(record: &HostRecord, layout: Option<ChunkCounts>) -> Self {
        let disks = record.disks.len().try_into().expect("the configuration limits the number of disks");
        Self { host: record.name.clone(), hosts: record.hosts.clone(), cluster: record.cluster.clone(), disks, layout }
    }
}

/// Serves this host's greeting until the returned task is dropped. Notifies `greeted` of each connection.
pub(super) async fn serve(
    host: &Host,
    record: watch::Receiver<HostRecord>,
    greeted: Arc<Notify>,
) -> Result<AbortOnDropHandle<()>, ServerFailure> {
    let (address, layout) = (host.listen(Port::Greeting), host.config.layout);
    let listener = TcpListener::bind(address).await.map_err(|error| {
        ServerFailure::Hosts(format!(
            "cannot listen on {address}: {error}; check whether a server is already running, or give a new cluster \
             other ports with --base-port"
        ))
    })?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        let mut retry = AcceptRetry::new("greeting");
        loop {
            let (mut stream, _) = retry.accept(|| listener.accept()).await;
            greeted.notify_one();
            let sent = async {
                let text = serde_json::to_vec(&Greeting::new(&record.borrow(), layout))?;
                timeout(GREETING_TIMEOUT, stream.write_all(&text)).await?
            };
            if let Err(error) = sent.await {
                tracing::debug!(%error, "cannot greet another server");
            }
        }
    })))
}

/// Fetches the greetings of all other hosts. Returns them, and the error of each host that did not respond.
pub(super) async fn fetch_all(host: &Host) -> (Vec<Greeting>, Vec<String>) {
    let others = host.config.hosts.all().iter().filter(|name| **name != host.name);
    let responses = others.map(async |name| {
        let address = host.address(name, Port::Greeting);
        let response = timeout(GREETING_TIMEOUT, fetch(&address)).await;
        response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| format!("{address}: {error}"))
    });
    let (mut greetings, mut errors) = (Vec::new(), Vec::new());
    for response in join_all(responses).await {
        match response {
            Ok(greeting) => greetings.push(greeting),
            Err(error) => errors.push(error),
        }
    }
    (greetings, errors)
}

async fn fetch(address: &str) -> io::Result<Greeting> {
    let mut text = Vec::new();
    TcpStream::connect(address).await?.take(GREETING_LIMIT_BYTES).read_to_end(&mut text).await?;
    serde_json::from_slice(&text).map_err(|_| io::Error::other("the response is not from cairn server"))
}
