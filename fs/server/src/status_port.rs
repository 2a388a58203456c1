//! Serves the status port of the host's first master while the masters have other ports.
//!
//! A master treats a local connection of its own user as an administrator's. So the server relays no bytes of a client:
//! it sends a request of its own with the same path and headers, which is marked as relayed.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use cairn_daemon::{RELAY_HEADER, is_from_this_host};
use cairn_proto::transport::AcceptRetry;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

const MAX_CONNECTIONS: usize = 64;
const MAX_HEAD_BYTES: u64 = 16 << 10;
/// Timeout for a whole request and its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const NOT_ALLOWED: &str = "HTTP/1.0 405 Method Not Allowed\r\nAllow: GET, HEAD\r\n\r\n\
                           this port is forwarded and only reads; use the master's own port\n";
const NO_MASTER: &str = "HTTP/1.0 503 Service Unavailable\r\n\r\nno master runs on this host; use another host\n";

/// Forwards each request to the first of the `masters` that accepts a connection. Never returns.
pub(crate) async fn serve(listener: TcpListener, masters: impl Fn() -> Vec<SocketAddr>) {
    let (mut retry, mut connections) = (AcceptRetry::new("status port"), JoinSet::new());
    loop {
        let (client, _) = retry.accept(|| listener.accept()).await;
        while connections.try_join_next().is_some() {}
        if connections.len() < MAX_CONNECTIONS {
            let exchange = timeout(EXCHANGE_TIMEOUT, forward(client, masters()));
            connections.spawn(async move {
                if let Err(error) = exchange.await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    tracing::debug!(%error, "a forwarded request for the status failed");
                }
            });
        }
    }
}

async fn forward(mut client: TcpStream, masters: Vec<SocketAddr>) -> io::Result<()> {
    let is_local = is_from_this_host(client.peer_addr()?, client.local_addr()?);
    let mut head = BufReader::new((&mut client).take(MAX_HEAD_BYTES)).lines();
    let mut lines = Vec::new();
    while let Some(line) = head.next_line().await?.filter(|line| !line.is_empty()) {
        lines.push(line);
    }
    let Some(request) = own_request(&lines, is_local) else { return client.write_all(NOT_ALLOWED.as_bytes()).await };
    for address in masters {
        let ip = if address.ip().is_unspecified() { IpAddr::from(Ipv4Addr::LOCALHOST) } else { address.ip() };
        if let Ok(mut master) = TcpStream::connect((ip, address.port())).await {
            master.write_all(request.as_bytes()).await?;
            return copy(&mut master, &mut client).await.map(drop);
        }
    }
    client.write_all(NO_MASTER.as_bytes()).await
}

/// Returns the request to send for the `lines` of a client's, unless that is malformed or could change something.
fn own_request(lines: &[String], is_local: bool) -> Option<String> {
    let (first, headers) = lines.split_first()?;
    let mut words = first.split(' ');
    let method = words.next().filter(|method| ["GET", "HEAD"].contains(method))?;
    let path = words.next().filter(|path| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic()))?;
    let via = if is_local { "" } else { "Via: 1.0 cairn\r\n" };
    let mut request = format!("{method} {path} HTTP/1.0\r\n{RELAY_HEADER}: 1\r\n{via}");
    for header in headers {
        let (name, _) = header.split_once(':').filter(|_| !header.contains('\r'))?;
        // The master must close the connection after its response.
        if !name.eq_ignore_ascii_case("connection") {
            request.extend([header, "\r\n"]);
        }
    }
    Some(request + "\r\n")
}

#[test]
fn only_reads_are_forwarded_and_always_as_relayed() {
    let own = |head: &str, is_local| own_request(&head.lines().map(str::to_owned).collect::<Vec<_>>(), is_local);
    let head = "GET /readyz?require=writes HTTP/1.1\nHost: a\nConnection: keep-alive";
    let expected = "GET /readyz?require=writes HTTP/1.0\r\ncairn-relay: 1\r\nVia: 1.0 cairn\r\nHost: a\r\n\r\n";
    assert_eq!(own(head, false).as_deref(), Some(expected));
    assert_eq!(own(head, true), Some(expected.replace("Via: 1.0 cairn\r\n", "")));
    for head in ["PUT /log HTTP/1.1", "GET /a\rb HTTP/1.1", "GET / HTTP/1.1\nA: b\rc", "GET", ""] {
        assert_eq!(own(head, true), None, "{head}");
    }
}
