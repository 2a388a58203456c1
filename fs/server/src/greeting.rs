//! The only message between servers: each writes its greeting as JSON to every connection, and reads nothing.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_master::plan::ChunkCounts;
use cairn_proto::transport::{AcceptRetry, RESPONSE_TIMEOUT, round_trips};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::failure::ServerFailure;
use crate::host::{Host, Port, local_address};
use crate::host_list::HostList;
use crate::label::HostRecord;

/// Timeout for sending or fetching a greeting. A host that is silent delays another's start by this much.
const GREETING_TIMEOUT: Duration = round_trips(1).saturating_add(RESPONSE_TIMEOUT);
/// Maximum size of a greeting, enough for the longest list of hosts.
const GREETING_LIMIT_BYTES: u64 = 128 << 10;

/// A server's description of itself. It is not authenticated; see `fs/docs/reference/security.md`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Greeting {
    /// The host's permanent id.
    pub(crate) id: String,
    pub(crate) host: String,
    pub(crate) hosts: HostList,
    pub(crate) cluster: Option<String>,
    pub(crate) disks: u8,
    /// The number of those that are declared for a named pool.
    #[serde(default)]
    pub(crate) pooled_disks: u8,
    /// The layout in the server's configuration.
    pub(crate) layout: Option<ChunkCounts>,
}

impl Greeting {
    pub(crate) fn new(record: &HostRecord, layout: Option<ChunkCounts>, pooled_disks: u8) -> Self {
        let disks = record.disks.len().try_into().expect("the configuration limits the number of disks");
        Self {
            id: record.id().to_owned(),
            host: record.name.clone(),
            hosts: record.current_hosts(),
            cluster: record.cluster.clone(),
            disks,
            pooled_disks,
            layout,
        }
    }

    /// Returns true if the sender is the host of `record`, or a copy of it.
    pub(crate) fn is_from(&self, record: &HostRecord) -> bool {
        self.cluster == record.cluster && self.id == record.id()
    }
}

/// Serves this host's greeting until the returned task is dropped. Notifies `greeted` of each connection.
pub(crate) async fn serve(
    host: &Host,
    record: watch::Receiver<HostRecord>,
    greeted: Arc<Notify>,
) -> Result<AbortOnDropHandle<()>, ServerFailure> {
    let (address, layout, pooled_disks) = (host.listen(Port::Greeting), host.config.layout, host.config.pooled_disks());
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
                let text = serde_json::to_vec(&Greeting::new(&record.borrow(), layout, pooled_disks))?;
                timeout(GREETING_TIMEOUT, stream.write_all(&text)).await?
            };
            if let Err(error) = sent.await {
                tracing::debug!(%error, "cannot greet another server");
            }
        }
    })))
}

/// Fetches the greetings of the other listed hosts that have not departed. Returns them, and the error of each host
/// that did not respond.
pub(crate) async fn fetch_all(host: &Host) -> (Vec<Greeting>, Vec<String>) {
    let current = host.hosts();
    let others = host.config.hosts.all().iter().filter(|name| **name != host.name && current.all().contains(name));
    let responses = others.map(|name| fetch_listed(host, name));
    let (mut greetings, mut errors) = (Vec::new(), Vec::new());
    for response in join_all(responses).await {
        match response {
            Ok(greeting) => greetings.push(greeting),
            Err(error) => errors.push(error),
        }
    }
    (greetings, errors)
}

/// Fetches the greeting of the listed host `name`. The error starts with its address.
pub(crate) async fn fetch_listed(host: &Host, name: &str) -> Result<Greeting, String> {
    let address = host.address(name, Port::Greeting);
    let response = timeout(GREETING_TIMEOUT, fetch(&address)).await;
    response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| format!("{address}: {error}"))
}

/// Fetches the greetings of the hosts of `records` that still run on other machines, at addresses that are not listed.
pub(crate) async fn fetch_unlisted(host: &Host, records: &[&HostRecord]) -> Vec<Greeting> {
    let names = records.iter().map(|record| &record.name).filter(|name| !host.config.hosts.all().contains(name));
    let greetings = names.collect::<BTreeSet<_>>().into_iter().map(|name| fetch_remote(host, name));
    let greetings = join_all(greetings).await.into_iter().flatten();
    greetings.filter(|greeting| records.iter().any(|record| greeting.is_from(record))).collect()
}

/// Returns the greeting of the server at `name`, if that is not an address of this machine and a server responds.
pub(crate) async fn fetch_remote(host: &Host, name: &str) -> Option<Greeting> {
    let fetched = async {
        local_address(name).await.err()?;
        fetch(&host.address(name, Port::Greeting)).await.ok()
    };
    timeout(GREETING_TIMEOUT, fetched).await.ok()?
}

async fn fetch(address: &str) -> io::Result<Greeting> {
    let mut text = Vec::new();
    TcpStream::connect(address).await?.take(GREETING_LIMIT_BYTES).read_to_end(&mut text).await?;
    serde_json::from_slice(&text).map_err(|_| io::Error::other("the response is not from cairn server"))
}
