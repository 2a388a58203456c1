//! A name server that is slow to respond.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use tokio::runtime::Builder;

use crate::private_hosts::PrivateHosts;
use crate::private_network::in_private_network;

const HEADER_BYTES: usize = 12;
/// The type and class of a question for an IPv4 address.
const IPV4_QUESTION: [u8; 4] = [0, 1, 0, 1];
/// A record for the name in the question: IPv4, not cached, 127.0.0.1.
const LOOPBACK_RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1];

/// Runs `test` in a private network where every name resolves to 127.0.0.1 after `delay`. Without root, prints a notice
/// and skips `test`.
///
/// # Panics
/// Panics if `test` panics.
pub fn with_slow_resolver(delay: Duration, test: impl FnOnce() + Send) {
    // `PrivateHosts` is only used for its mount namespace.
    PrivateHosts::with(|_| {
        in_private_network(|| {
            let config = tempfile::NamedTempFile::new().expect("failed to write a temporary file");
            fs::write(config.path(), "nameserver 127.0.0.1\n").expect("failed to write a temporary file");
            mount(Some(config.path()), "/etc/resolv.conf", None::<&str>, MsFlags::MS_BIND, None::<&str>)
                .expect("failed to bind-mount the file");
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 53)).expect("failed to bind the DNS port");
            socket.set_nonblocking(true).expect("failed to make the socket non-blocking");
            let runtime =
                Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("failed to create a runtime");
            runtime.spawn(serve(socket, delay));
            test();
        });
    });
}

async fn serve(socket: UdpSocket, delay: Duration) {
    let socket = std::sync::Arc::new(tokio::net::UdpSocket::from_std(socket).expect("failed to register the socket"));
    let mut query = [0; 512];
    loop {
        let (length, client) = socket.recv_from(&mut query).await.expect("failed to receive a DNS query");
        let (response, socket) = (response_to(&query[..length]), socket.clone());
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            socket.send_to(&response, client).await.expect("failed to send a DNS response");
        });
    }
}

/// Builds the DNS response to `query`, which must have one question and no other records.
fn response_to(query: &[u8]) -> Vec<u8> {
    let is_ipv4 = query.ends_with(&IPV4_QUESTION);
    // The flags of a successful response, and the numbers of questions and of records in each section.
    let header = [0x81, 0x80, 0, 1, 0, u8::from(is_ipv4), 0, 0, 0, 0];
    let records: &[u8] = if is_ipv4 { &LOOPBACK_RECORD } else { &[] };
    [&query[..2], &header, &query[HEADER_BYTES..], records].concat()
}
