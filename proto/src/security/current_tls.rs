use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Credentials, CredentialsError, Peer, tls};

/// What connections are encrypted with.
#[derive(Clone)]
pub(super) struct Tls {
    /// Those that come in.
    pub(super) acceptor: TlsAcceptor,
    /// Those that are made.
    pub(super) connector: TlsConnector,
}

/// What a process encrypts new connections with. When the file of its credentials is replaced, the next connection has the
/// new ones; if they cannot be used, the former go on to count.
pub(super) struct CurrentTls {
    peer: Peer,
    file: Option<PathBuf>,
    latest: Mutex<Latest>,
}

struct Latest {
    tls: Tls,
    /// The file as it was looked at last.
    seen: Option<Stamp>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    modified: SystemTime,
    length: u64,
}

impl Stamp {
    fn of(file: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok()?;
        Some(Self { modified: metadata.modified().ok()?, length: metadata.len() })
    }
}

impl TryFrom<&Credentials> for Tls {
    type Error = CredentialsError;

    fn try_from(credentials: &Credentials) -> Result<Self, CredentialsError> {
        let made = tls::acceptor(credentials)
            .and_then(|acceptor| Ok(Self { acceptor, connector: tls::connector(credentials)? }));
        made.map_err(|why| CredentialsError::Invalid { place: "the file".to_owned(), why })
    }
}

impl CurrentTls {
    /// Of credentials that stay as they are.
    pub(super) fn fixed(credentials: &Credentials) -> Result<Self, CredentialsError> {
        let latest = Latest { tls: Tls::try_from(credentials)?, seen: None };
        Ok(Self { peer: credentials.peer(), file: None, latest: Mutex::new(latest) })
    }

    /// Of a file with credentials for `peer`.
    pub(super) fn of_file(file: &Path, peer: Peer) -> Result<Self, CredentialsError> {
        // Looked at before it is read: what changes in between is read again.
        let seen = Stamp::of(file);
        let latest = Latest { tls: read(file, peer)?, seen };
        Ok(Self { peer, file: Some(file.to_path_buf()), latest: Mutex::new(latest) })
    }

    pub(super) fn peer(&self) -> Peer {
        self.peer
    }

    /// For a new connection.
    pub(super) fn get(&self) -> Tls {
        let mut latest = self.latest.lock();
        if let Some(file) = &self.file {
            let seen = Stamp::of(file);
            if seen != latest.seen {
                latest.seen = seen;
                match read(file, self.peer) {
                    Ok(tls) => {
                        tracing::info!(file = %file.display(), "new connections have the new credentials");
                        latest.tls = tls;
                    }
                    Err(error) => tracing::warn!(%error, "the former credentials go on to count"),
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
    Err(CredentialsError::Invalid { place: file.display().to_string(), why: format!("it is for {has}, not {wanted}") })
}
