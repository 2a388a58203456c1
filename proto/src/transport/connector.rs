use std::fmt::Debug;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint};

use super::{connect_by, tcp};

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

/// The default connector, which opens plain TCP connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        connect_by(*self, endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(tcp::connect(&address).await?) as Box<dyn ByteStream>) })
    }
}
