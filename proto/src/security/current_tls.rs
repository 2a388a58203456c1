use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Credentials, CredentialsError, Peer, ciphers};

/// The TLS configuration for both directions.
#[derive(Clone)]
pub(super) struct Tls {
    /// Configuration for incoming connections.
    pub(super) acceptor: TlsAcceptor,
    /// Configuration for outgoing connections.
    pub(super) connector: TlsConnector,
    pub(super) authorities: Arc<RootCertStore>,
}

/// The TLS configuration for new connections, reloaded when the credentials file changes. If the new credentials are
/// invalid, the previous ones stay in use.
pub(super) struct CurrentTls {
    peer: Peer,
    file: Option<PathBuf>,
    latest: Mutex<LoadedTls>,
}

struct LoadedTls {
    tls: Tls,
    /// The file's modification time and size at the last check.
    seen: Option<FileStamp>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    modified: SystemTime,
    length: u64,
}

impl FileStamp {
    fn of(file: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok()?;
        Some(Self { modified: metadata.modified().ok()?, length: metadata.len() })
    }
}

impl TryFrom<&Credentials> for Tls {
    type Error = CredentialsError;

    fn try_from(credentials: &Credentials) -> Result<Self, CredentialsError> {
        let made = acceptor(credentials).and_then(|acceptor| {
            Ok(Self { acceptor, connector: connector(credentials)?, authorities: credentials.authorities() })
        });
        made.map_err(|why| CredentialsError::Invalid { place: "the file".to_owned(), why })
    }
}

impl CurrentTls {
    /// Creates a configuration that is never reloaded.
    pub(super) fn fixed(credentials: &Credentials) -> Result<Self, CredentialsError> {
        let latest = LoadedTls { tls: Tls::try_from(credentials)?, seen: None };
        Ok(Self { peer: credentials.peer(), file: None, latest: Mutex::new(latest) })
    }

    /// Loads the credentials for `peer` from `file`, and reloads them when the file changes.
    pub(super) fn from_file(file: &Path, peer: Peer) -> Result<Self, CredentialsError> {
        // Stat before reading, so that a change in between triggers another reload.
        let seen = FileStamp::of(file);
        let latest = LoadedTls { tls: read(file, peer)?, seen };
        Ok(Self { peer, file: Some(file.to_path_buf()), latest: Mutex::new(latest) })
    }

    pub(super) fn peer(&self) -> Peer {
        self.peer
    }

    /// Returns the configuration for a new connection, reloading the file if it changed.
    pub(super) fn get(&self) -> Tls {
        let mut latest = self.latest.lock();
        if let Some(file) = &self.file {
            let seen = FileStamp::of(file);
            if seen != latest.seen {
                latest.seen = seen;
                match read(file, self.peer) {
                    Ok(tls) => {
                        tracing::info!(file = %file.display(), "reloaded the credentials for new connections");
                        latest.tls = tls;
                    }
                    Err(error) => tracing::warn!(%error, "cannot reload the credentials; keeping the previous ones"),
                }
            }
        }
        latest.tls.clone()
    }
}

fn read(file: &Path, wanted: Peer) -> Result<Tls, CredentialsError> {
    let credentials = Credentials::read(file)?;
    if credentials.has_extra_key() {
        tracing::warn!(file = %file.display(), "{}", Credentials::EXTRA_KEY_WARNING);
    }
    if credentials.peer() == wanted {
        return Tls::try_from(&credentials);
    }
    let [has, wanted] = [credentials.peer(), wanted].map(|peer| peer.name().unwrap_or_default());
    Err(CredentialsError::Invalid {
        place: file.display().to_string(),
        why: format!("the certificate is for {has}, not {wanted}"),
    })
}

pub(super) const HTTP_2: &[u8] = b"h2";

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ciphers::provider())
}

/// Builds the TLS acceptor. A client certificate must be from a trusted authority. A guest has none, and needs the
/// authorities' certificates to check its pin.
pub(super) fn acceptor(credentials: &Credentials) -> Result<TlsAcceptor, String> {
    let verifier = WebPkiClientVerifier::builder_with_provider(credentials.authorities(), provider());
    let verifier = verifier.allow_unauthenticated().build().map_err(|error| error.to_string())?;
    let certificate = credentials.chain();
    let made = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).and_then(|builder| {
        builder.with_client_cert_verifier(verifier).with_single_cert(certificate, credentials.key())
    });
    let mut config = made.map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    ciphers::set_server_order(&mut config);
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
