use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::current_tls::CurrentTls;
use super::{Acceptor, Credentials, CredentialsError, Guard, InvalidToken, Peer, SecuredConnector, monitoring_token};
use crate::dial::Connector;

/// The TLS settings of a process: its credentials, and whether it also allows plaintext connections.
#[derive(Clone)]
pub struct Protection {
    tls: Arc<CurrentTls>,
    takes_plaintext: bool,
}

impl Protection {
    /// Creates the settings from `credentials`. If `takes_plaintext` is true, peers without TLS are allowed too, which
    /// lets a running cluster migrate.
    pub fn new(credentials: &Credentials, takes_plaintext: bool) -> Result<Self, CredentialsError> {
        Ok(Self { tls: Arc::new(CurrentTls::fixed(credentials)?), takes_plaintext })
    }

    /// Loads a daemon's credentials from `file`, or returns `None` if no file is configured. If the file is replaced,
    /// new connections use the new credentials.
    pub fn of_daemon(
        file: Option<&Path>,
        daemon: Peer,
        takes_plaintext: bool,
    ) -> Result<Option<Self>, CredentialsError> {
        let tls = file.map(|file| CurrentTls::from_file(file, daemon)).transpose()?;
        Ok(tls.map(|tls| Self { tls: Arc::new(tls), takes_plaintext }))
    }

    /// Returns the identity in the credentials.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.tls.peer()
    }

    /// Returns whether plaintext connections are allowed too.
    #[must_use]
    pub fn takes_plaintext(&self) -> bool {
        self.takes_plaintext
    }

    /// Fails unless a trusted authority has issued the monitoring token `token`, and it is valid at `now_ms`.
    #[doc(hidden)]
    pub fn verify_monitoring_token(&self, token: &str, now_ms: u64) -> Result<(), InvalidToken> {
        monitoring_token::verify(&self.tls.get().authorities, token, now_ms)
    }

    /// Returns an acceptor for incoming connections whose requests `guard` authorizes.
    #[must_use]
    pub fn acceptor(&self, guard: Arc<dyn Guard>) -> Acceptor {
        Acceptor::new(Arc::clone(&self.tls), guard)
    }

    /// Wraps `connector` so that it uses TLS and connects only to peers of type `to`. Returns it unchanged if
    /// `protection` is `None`.
    pub fn over(protection: Option<&Self>, connector: Arc<dyn Connector>, to: Peer) -> Arc<dyn Connector> {
        match protection {
            None => connector,
            Some(Self { tls, takes_plaintext }) => {
                Arc::new(SecuredConnector::new(connector, Arc::clone(tls), to, *takes_plaintext))
            }
        }
    }
}

/// Omits the credentials.
impl fmt::Debug for Protection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Protection").field("peer", &self.peer()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
