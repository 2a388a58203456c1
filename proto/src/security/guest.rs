//! Connections of a *guest*, who has an invitation instead of credentials.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use super::current_tls::{HTTP_2, provider};
use super::{Guard, Needs, Peer, Rejection};
use crate::Refusal;
use crate::dial::{ByteStream, Connector, Dialling, lazy_channel, with_step_timeout};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const PIN_BYTES: usize = 20;

/// The policy for a TLS peer without a certificate, whatever the listener allows to others.
pub(super) struct GuestGuard;

impl Guard for GuestGuard {
    fn admit(&self, _: Peer, _: &Needs<'_>) -> Result<(), Refusal> {
        Err(Refusal::NotAuthenticated { why: "the peer presented no certificate; use an access key".to_owned() })
    }
}

/// A hash of an authority's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AuthorityPin(pub(super) [u8; PIN_BYTES]);

impl AuthorityPin {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(*blake3::hash(certificate).as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }
}

/// Trusts only the pinned authority, whose certificate the server sends after its own.
#[derive(Debug)]
struct PinVerifier {
    pin: AuthorityPin,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        authorities: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let pinned = authorities.iter().find(|authority| AuthorityPin::of(authority) == self.pin);
        let (mut roots, certificate) = (RootCertStore::empty(), ParsedCertificate::try_from(certificate)?);
        roots.add(pinned.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, self.algorithms.all)?;
        verify_server_name(&certificate, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Connects to masters of the pinned authority. It sends no request before the handshake has verified the peer.
#[derive(Debug, Clone)]
pub(super) struct GuestConnector {
    inner: Arc<dyn Connector>,
    config: Arc<ClientConfig>,
}

impl GuestConnector {
    pub(super) fn new(inner: Arc<dyn Connector>, pin: AuthorityPin) -> Self {
        let verifier = Arc::new(PinVerifier { pin, algorithms: provider().signature_verification_algorithms });
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
        let builder = builder.expect("the provider supports TLS 1.3").dangerous();
        let mut config = builder.with_custom_certificate_verifier(verifier).with_no_client_auth();
        config.alpn_protocols = vec![HTTP_2.to_vec()];
        Self { inner, config: Arc::new(config) }
    }
}

impl Connector for GuestConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(self.clone(), endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let (dialling, tls) = (self.inner.dial(address), TlsConnector::from(Arc::clone(&self.config)));
        Box::pin(async move {
            let name = ServerName::try_from(Peer::Master.name().unwrap_or_default()).map_err(io::Error::other)?;
            let stream =
                with_step_timeout(HANDSHAKE_TIMEOUT, "TLS handshake", tls.connect(name, dialling.await?)).await;
            Ok(Box::new(stream.map_err(Rejection::explain)?) as Box<dyn ByteStream>)
        })
    }
}
