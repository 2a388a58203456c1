use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::Peer;
use super::pem_file::{SecretFileError, read_secret};
use super::pem_sections::PemSections;

/// A certificate, its private key, and the trusted certificate authorities.
///
/// The file format is PEM: the holder's certificate comes before those of the authorities, and the key may be anywhere.
#[derive(Clone)]
pub struct Credentials {
    peer: Peer,
    /// The holder's certificate, and then those of the authorities.
    chain: Vec<CertificateDer<'static>>,
    key: Arc<PrivateKeyDer<'static>>,
    has_extra_key: bool,
    authorities: Arc<RootCertStore>,
}

/// Error returned when credentials cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The credentials file is unreadable or has unsafe permissions.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The credentials are malformed or incomplete.
    #[error("{place} has no usable credentials: {why}")]
    Invalid {
        /// The file or environment variable that held the credentials.
        place: String,
        /// Description of the problem.
        why: String,
    },
}

impl Credentials {
    /// The warning to log if [`Self::has_extra_key`] returns true.
    pub const EXTRA_KEY_WARNING: &'static str = "the credentials contain a second private key, probably an authority's; \
        remove it with `cairn security trust`, and replace that authority if others could read the file";

    /// Loads credentials from a file. Fails if other users can access the file.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        let text = read_secret(path)?;
        Self::parse(&text).map_err(|why| CredentialsError::Invalid { place: path.display().to_string(), why })
    }

    /// Parses credentials from `text`, the value of the environment variable `name`.
    pub fn of_variable(name: &str, text: &str) -> Result<Self, CredentialsError> {
        Self::parse(text).map_err(|why| CredentialsError::Invalid { place: name.to_owned(), why })
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::from_sections(&PemSections::parse(text)?)
    }

    pub(super) fn from_sections(sections: &PemSections) -> Result<Self, String> {
        let (own, trusted) = sections.certificates.split_first().ok_or("it contains no certificate")?;
        let key = sections.keys.first().ok_or("it contains no private key")?;
        let mut authorities = RootCertStore::empty();
        for authority in trusted {
            authorities.add(authority.der.clone()).map_err(|error| error.to_string())?;
        }
        if authorities.is_empty() {
            return Err("the authority's certificate is missing".to_owned());
        }
        Ok(Self {
            peer: certificate_peer(&own.der)?,
            chain: sections.certificates.iter().map(|section| section.der.clone()).collect(),
            key: Arc::new(key.der.clone_key()),
            has_extra_key: sections.keys.iter().any(|other| other.pem != key.pem),
            authorities: Arc::new(authorities),
        })
    }

    /// Returns whether the text had a second private key, as it does after an authority's file was appended.
    #[must_use]
    pub fn has_extra_key(&self) -> bool {
        self.has_extra_key
    }

    /// Returns the identity in the certificate.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    pub(super) fn certificate(&self) -> CertificateDer<'static> {
        self.chain[0].clone()
    }

    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.clone()
    }

    pub(super) fn key(&self) -> PrivateKeyDer<'static> {
        self.key.clone_key()
    }

    pub(super) fn authorities(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.authorities)
    }
}

/// Returns the identity in a certificate. Does not verify the certificate.
pub(super) fn certificate_peer(certificate: &CertificateDer<'_>) -> Result<Peer, String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|error| error.to_string())?;
    let peer = parsed.valid_dns_names().find_map(Peer::from_dns_name);
    peer.ok_or_else(|| "its certificate was not issued to a master, node, administrator or access key".to_owned())
}

/// Omits the private key.
impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").field("peer", &self.peer).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;
    use crate::security::{Authority, Peer};

    #[test]
    fn credentials_parse_and_debug_omits_key() {
        let text = Authority::create().unwrap().issue(Peer::Master).unwrap();
        let read = Credentials::parse(&text).unwrap();
        assert_eq!(read.peer(), Peer::Master);
        assert_eq!(format!("{read:?}"), "Credentials { peer: Master, .. }");
    }

    #[test]
    fn credentials_parse_error_names_the_missing_part() {
        let authority = Authority::create().unwrap();
        let text = authority.issue(Peer::Node).unwrap();
        let (certificate, key) = text.split_at(text.find("-----BEGIN PRIVATE").unwrap());
        let error_of = |text: &str| Credentials::parse(text).unwrap_err();
        assert_eq!(error_of("colour = 1"), "it contains no certificate");
        assert_eq!(error_of(certificate), "it contains no private key");
        let end = key.find("-----BEGIN CERTIFICATE").unwrap();
        assert_eq!(error_of(&format!("{certificate}{}", &key[..end])), "the authority's certificate is missing");
        let other = format!("{}{}", authority.to_pem(), authority.to_pem());
        assert_eq!(error_of(&other), "its certificate was not issued to a master, node, administrator or access key");
    }
}
