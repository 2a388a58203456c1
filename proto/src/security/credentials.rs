use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::Peer;
use super::pem_file::{SecretFileError, read_secret};
use super::pem_sections::PemSections;

/// A certificate, its secret key, and the authorities whose certificates its holder trusts.
///
/// In a file they stand as PEM: first the own certificate, then those of the authorities; the key anywhere.
#[derive(Clone)]
pub struct Credentials {
    peer: Peer,
    certificate: CertificateDer<'static>,
    key: Arc<PrivateKeyDer<'static>>,
    has_extra_key: bool,
    authorities: Arc<RootCertStore>,
}

/// Credentials that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// Their file cannot be used.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// They are not what they should be.
    #[error("{place} has no usable credentials: {why}")]
    Invalid {
        /// Where they stand.
        place: String,
        /// What is wrong with them.
        why: String,
    },
}

impl Credentials {
    /// The warning for credentials with [`Self::has_extra_key`].
    pub const EXTRA_KEY_WARNING: &'static str = "the credentials contain a second private key, probably an authority's; \
        remove it with `cairn security trust`, and replace that authority if others could read the file";

    /// Reads a file that others cannot read.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        let text = read_secret(path)?;
        Self::parse(&text).map_err(|why| CredentialsError::Invalid { place: path.display().to_string(), why })
    }

    /// Reads the value of an environment variable.
    pub fn of_variable(name: &str, text: &str) -> Result<Self, CredentialsError> {
        Self::parse(text).map_err(|why| CredentialsError::Invalid { place: name.to_owned(), why })
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::of_sections(&PemSections::parse(text)?)
    }

    pub(super) fn of_sections(sections: &PemSections) -> Result<Self, String> {
        let (own, trusted) = sections.certificates.split_first().ok_or("there is no certificate in it")?;
        let key = sections.keys.first().ok_or("there is no secret key in it")?;
        let mut authorities = RootCertStore::empty();
        for authority in trusted {
            authorities.add(authority.der.clone()).map_err(|error| error.to_string())?;
        }
        if authorities.is_empty() {
            return Err("the authority's certificate is missing".to_owned());
        }
        Ok(Self {
            peer: peer_of(&own.der)?,
            certificate: own.der.clone(),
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

    /// Whose they are.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    pub(super) fn certificate(&self) -> CertificateDer<'static> {
        self.certificate.clone()
    }

    pub(super) fn key(&self) -> PrivateKeyDer<'static> {
        self.key.clone_key()
    }

    pub(super) fn authorities(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.authorities)
    }
}

/// Whom a certificate that was checked before, or is one's own, stands for.
pub(super) fn peer_of(certificate: &CertificateDer<'_>) -> Result<Peer, String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|error| error.to_string())?;
    let peer = parsed.valid_dns_names().find_map(Peer::of_name);
    peer.ok_or_else(|| "its certificate is no master's, node's or access key's".to_owned())
}

/// Without the key.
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
    fn credentials_survive_their_file_and_show_no_secret() {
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
        let said = |text: &str| Credentials::parse(text).unwrap_err();
        assert_eq!(said("colour = 1"), "there is no certificate in it");
        assert_eq!(said(certificate), "there is no secret key in it");
        let end = key.find("-----BEGIN CERTIFICATE").unwrap();
        assert_eq!(said(&format!("{certificate}{}", &key[..end])), "the authority's certificate is missing");
        let other = format!("{}{}", authority.to_pem(), authority.to_pem());
        assert_eq!(said(&other), "its certificate is no master's, node's or access key's");
    }
}
