use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tonic::transport::{Channel, Endpoint};

use super::acceptor::PeekedStream;
use super::current_tls::CurrentTls;
use super::{Peer, Rejection};
use crate::dial::{ByteStream, Connector, Dialling, lazy_channel, with_step_timeout};

/// TLS handshake timeout. It matches the server's timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connector that adds TLS to another connector's connections and verifies the peer's identity.
#[derive(Clone)]
pub(super) struct SecuredConnector {
    inner: Arc<dyn Connector>,
    tls: Arc<CurrentTls>,
    to: Peer,
    name: ServerName<'static>,
    /// Whether to fall back to plaintext if the peer does not speak TLS.
    takes_plaintext: bool,
}

impl SecuredConnector {
    /// Creates a connector to peers of type `to`, which must be masters or nodes.
    pub(super) fn new(inner: Arc<dyn Connector>, tls: Arc<CurrentTls>, to: Peer, takes_plaintext: bool) -> Self {
        let name = to.name().and_then(|name| ServerName::try_from(name).ok());
        Self { inner, tls, to, name: name.expect("the peer is a daemon, which has a valid DNS name"), takes_plaintext }
    }

    async fn connect_to(self, address: String) -> io::Result<Box<dyn ByteStream>> {
        let stream = self.inner.dial(&address).await?;
        match with_step_timeout(HANDSHAKE_TIMEOUT, "TLS handshake", self.tls.get().connector.connect(self.name, stream))
            .await
        {
            // In TLS 1.3 a server rejects a client certificate only after the client has finished its handshake, so
            // wait for the server's HTTP/2 preface. Nodes are contacted only after a master, so skip that round trip
            // for them.
            Ok(stream) if self.to == Peer::Master => {
                let greeted = with_step_timeout(HANDSHAKE_TIMEOUT, "TLS handshake", PeekedStream::peek(stream)).await;
                Ok(Box::new(greeted.map_err(Rejection::explain)?.1))
            }
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            // The peer does not speak TLS. Never fall back after a certificate error.
            Err(error) if self.takes_plaintext && !is_certificate_error(&error) => self.inner.dial(&address).await,
            Err(error) => Err(Rejection::explain(error)),
        }
    }
}

fn is_certificate_error(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)))
}

impl Connector for SecuredConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(self.clone(), endpoint)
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
