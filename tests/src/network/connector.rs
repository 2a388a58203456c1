use std::io;

use cairn_proto::transport::{ByteStream, Connector, Dialling, lazy_channel};
use tonic::transport::{Channel, Endpoint};

use super::{Network, Peer};

/// A connector that opens connections from one peer of the simulated network.
#[derive(Debug, Clone)]
pub struct NetworkConnector {
    network: Network,
    from: Peer,
}

impl NetworkConnector {
    pub(super) fn new(network: Network, from: Peer) -> Self {
        Self { network, from }
    }
}

impl Connector for NetworkConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(self.clone(), endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let (dialled, address) = (self.network.dial(self.from, address), address.to_owned());
        Box::pin(async move {
            match dialled {
                Ok(stream) => Ok(Box::new(stream) as Box<dyn ByteStream>),
                Err(refused) => {
                    tokio::time::sleep(refused.after).await;
                    Err(io::Error::new(
                        io::ErrorKind::ConnectionRefused,
                        format!("no server is listening at {address}"),
                    ))
                }
            }
        })
    }
}
