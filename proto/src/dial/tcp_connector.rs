use tonic::transport::{Channel, Endpoint};

use super::{ByteStream, Connector, Dialling, lazy_channel, tcp};

/// The default connector, which opens plain TCP connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(*self, endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(tcp::connect(&address).await?) as Box<dyn ByteStream>) })
    }
}
