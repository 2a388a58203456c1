use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tonic::transport::{Channel, Endpoint};

use super::current_tls::CurrentTls;
use super::rewound::Rewound;
use super::{Peer, Rejection};
use crate::transport::tcp::within;
use crate::transport::{ByteStream, Connector, Dialling, connect_by};

/// As long as a server waits for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Encrypts the connections that another connector makes, and makes sure of who is at their other end.
#[derive(Clone)]
pub(super) struct SecuredConnector {
    inner: Arc<dyn Connector>,
    tls: Arc<CurrentTls>,
    to: Peer,
    name: ServerName<'static>,
    /// Peers that do not encrypt yet are talked to all the same.
    takes_plaintext: bool,
}

impl SecuredConnector {
    /// To masters or to nodes.
    pub(super) fn new(inner: Arc<dyn Connector>, tls: Arc<CurrentTls>, to: Peer, takes_plaintext: bool) -> Self {
        let name = to.name().and_then(|name| ServerName::try_from(name).ok());
        Self {
            inner,
            tls,
            to,
            name: name.expect("only daemons are connected to, and they have names"),
            takes_plaintext,
        }
    }

    async fn connect_to(self, address: String) -> io::Result<Box<dyn ByteStream>> {
        let stream = self.inner.dial(&address).await?;
        match within(HANDSHAKE_TIMEOUT, "TLS handshake", self.tls.get().connector.connect(self.name, stream)).await {
            // In TLS 1.3 a server rejects a certificate after the client has finished its handshake. Waiting for the
            // HTTP/2 greeting reveals that here. Clients reach nodes only after a master, and save that round trip.
            Ok(stream) if self.to == Peer::Master => {
                let greeted = within(HANDSHAKE_TIMEOUT, "TLS handshake", Rewound::look(stream)).await;
                Ok(Box::new(greeted.map_err(Rejection::explain)?.1))
            }
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            // It took the greeting for nonsense. A certificate that is not right is another matter.
            Err(error) if self.takes_plaintext && !is_about_certificates(&error) => self.inner.dial(&address).await,
            Err(error) => Err(Rejection::explain(error)),
        }
    }
}

fn is_about_certificates(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)))
}

impl Connector for SecuredConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        connect_by(self.clone(), endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        Box::pin(self.clone().connect_to(address.to_owned()))
    }
}

impl fmt::Debug for SecuredConnector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SecuredConnector").field("to", &self.name).finish_non_exhaustive()
    }
}
