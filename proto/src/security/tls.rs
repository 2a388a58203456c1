use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Credentials;

const HTTP_2: &[u8] = b"h2";

#[expect(deprecated, reason = "post-quantum key exchange needs a library that is six times as large to compile")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Builds the TLS acceptor, which requires a client certificate from a trusted authority.
pub(super) fn acceptor(credentials: &Credentials) -> Result<TlsAcceptor, String> {
    let verifier = WebPkiClientVerifier::builder_with_provider(credentials.authorities(), provider());
    let verifier = verifier.build().map_err(|error| error.to_string())?;
    let certificate = vec![credentials.certificate()];
    let made = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).and_then(|builder| {
        builder.with_client_cert_verifier(verifier).with_single_cert(certificate, credentials.key())
    });
    let mut config = made.map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    // Disable session resumption, because a resumed session presents no certificate.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// Builds the TLS connector for outgoing connections.
pub(super) fn connector(credentials: &Credentials) -> Result<TlsConnector, String> {
    let certificate = vec![credentials.certificate()];
    let made = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).and_then(|builder| {
        let authorities = credentials.authorities();
        builder.with_root_certificates(authorities).with_client_auth_cert(certificate, credentials.key())
    });
    let mut config = made.map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}
