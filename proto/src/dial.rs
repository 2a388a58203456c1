//! Outgoing connections: the [`Connector`] abstraction and its TCP implementation. `security` adds TLS on top, and
//! `transport` runs gRPC over the result and re-exports the public items.

mod lazy_channel;
mod link_meter;
mod tcp;

use std::fmt::Debug;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint};

pub use lazy_channel::lazy_channel;
pub use link_meter::{LinkMeter, LinkUsage};
pub use tcp::TcpConnector;
pub(crate) use tcp::{CONNECT_STAGGER, HANDSHAKE_TIME, limit_unsent_bytes, with_step_timeout};

/// A bidirectional byte stream, such as a TCP or TLS connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A future that resolves to a new connection.
pub type Dialling = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

/// A factory for connections. Tests replace it to simulate a network.
pub trait Connector: Debug + Send + Sync {
    /// Returns a channel that connects on its first request and reconnects after a failure.
    fn connect(&self, endpoint: &Endpoint) -> Channel;
    /// Opens one connection to `address` (`host:port`).
    fn dial(&self, address: &str) -> Dialling;
}
