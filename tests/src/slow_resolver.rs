//! A name server that is slow to respond.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use tokio::runtime::Builder;

use crate::own_hosts::OwnHosts;
use crate::own_network::in_own_network;

const HEADER_BYTES: usize = 12;
/// The type and class of a question for an IPv4 address.
const IPV4_QUESTION: [u8; 4] = [0, 1, 0, 1];
/// A record for the name in the question: IPv4, not cached, 127.0.0.1.
const LOOPBACK_RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1];

/// Runs `test` in its own network, where every name resolves to 127.0.0.1 after `delay`. Without root it prints a notice
/// and runs nothing.
///
/// # Panics
/// When the test does.
pub fn with_slow_resolver(delay: Duration, test: impl FnOnce() + Send) {
    // For its mount namespace.
    OwnHosts::with(|_| {
        in_own_network(|| {
            let config = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
            fs::write(config.path(), "nameserver 127.0.0.1\n").expect("the temporary directory is writable");
            mount(Some(config.path()), "/etc/resolv.conf", None::<&str>, MsFlags::MS_BIND, None::<&str>)
                .expect("a file can be mounted over another");
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 53)).expect("ports of a new network are free");
            socket.set_nonblocking(true).expect("a socket can be non-blocking");
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime starts");
            runtime.spawn(serve(socket, delay));
            test();
        });
    });
}

async fn serve(socket: UdpSocket, delay: Duration) {
    let socket = std::sync::Arc::new(tokio::net::UdpSocket::from_std(socket).expect("a runtime is running"));
    let mut query = [0; 512];
    loop {
        let (length, client) = socket.recv_from(&mut query).await.expect("loopback delivers");
        let (response, socket) = (response_to(&query[..length]), socket.clone());
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            socket.send_to(&response, client).await.expect("loopback delivers");
        });
    }
}

/// `query` has one question and no further records.
fn response_to(query: &[u8]) -> Vec<u8> {
    let is_ipv4 = query.ends_with(&IPV4_QUESTION);
    // The flags of a successful response, and the numbers of questions and of records in each section.
    let header = [0x81, 0x80, 0, 1, 0, u8::from(is_ipv4), 0, 0, 0, 0];
    let records: &[u8] = if is_ipv4 { &LOOPBACK_RECORD } else { &[] };
    [&query[..2], &header, &query[HEADER_BYTES..], records].concat()
}
