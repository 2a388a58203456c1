use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};

use super::authority_certificate::distinct_name;
use super::pem_file::{SecretFileError, read_secret};
use super::pem_sections::PemSections;
use super::{AuthorityCertificate, Peer};

const YEAR: Duration = Duration::from_hours(365 * 24);
/// What it signs is good for so long: no cluster stops because of a date that nobody remembers. Whoever is not to be let in
/// any more is disabled, or loses the authority.
const CREDENTIALS_LIFE: Duration = YEAR.saturating_mul(20);
const AUTHORITY_LIFE: Duration = YEAR.saturating_mul(30);
/// Clocks may be so far behind.
const BACKDATED: Duration = Duration::from_hours(24);

/// Signs the certificates of one cluster.
#[derive(Debug)]
pub struct Authority {
    certificate: AuthorityCertificate,
    /// PEM of the authorities that issued credentials trust: this one, and others in its file.
    trusted: String,
    key: KeyPair,
}

/// Why nothing was signed.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// Its file cannot be used.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// There is none in the file.
    #[error("{path} has no authority: {why}")]
    Invalid {
        /// The file.
        path: String,
        /// What is wrong with it.
        why: String,
    },
    /// Certificates cannot be made.
    #[error("cannot make a certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

impl Authority {
    /// Creates an authority with a new key and a name that no other has.
    pub fn create() -> Result<Self, AuthorityError> {
        Self::create_named(distinct_name)
    }

    fn create_named(name_of: fn(&[u8]) -> String) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate()?;
        let certificate = authority_parameters(name_of(&key.subject_public_key_info()))?.self_signed(&key)?.pem();
        Self::parse(&format!("{certificate}{}", key.serialize_pem()))
            .map_err(|why| AuthorityError::Invalid { path: "the new certificate".to_owned(), why: why.to_owned() })
    }

    /// Reads the file that [`Self::to_pem`] gave.
    pub fn read(path: &Path) -> Result<Self, AuthorityError> {
        Self::parse(&read_secret(path)?)
            .map_err(|why| AuthorityError::Invalid { path: path.display().to_string(), why: why.to_owned() })
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let sections = PemSections::parse(text)?;
        let key = sections.keys.first().ok_or("there is no secret key in it")?;
        let key = KeyPair::try_from(&key.der).map_err(|_| "its secret key is damaged; copy the file again")?;
        let certificates: Vec<_> =
            sections.certificates.iter().map(AuthorityCertificate::of).collect::<Result<_, _>>()?;
        let trusted = certificates.iter().map(AuthorityCertificate::to_pem).collect();
        let own = certificates.into_iter().find(|found| found.public_key() == key.subject_public_key_info());
        let certificate = own.ok_or("no certificate in it matches its secret key")?.require_authority()?;
        Ok(Self { certificate, trusted, key })
    }

    /// Returns the public part.
    #[must_use]
    pub fn certificate(&self) -> &AuthorityCertificate {
        &self.certificate
    }

    /// Certificate and secret key.
    #[must_use]
    pub fn to_pem(&self) -> String {
        format!("{}{}", self.trusted, self.key.serialize_pem())
    }

    /// New credentials, as they stand in a file.
    pub fn issue(&self, peer: Peer) -> Result<String, AuthorityError> {
        self.issue_at(peer, SystemTime::now())
    }

    fn issue_at(&self, peer: Peer, now: SystemTime) -> Result<String, AuthorityError> {
        let mut parameters = CertificateParams::new(Vec::from_iter(peer.name()))?;
        parameters.distinguished_name.push(DnType::CommonName, peer.name().unwrap_or_default());
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        (parameters.not_before, parameters.not_after) = ((now - BACKDATED).into(), (now + CREDENTIALS_LIFE).into());
        // Both key identifiers: OpenSSL selects among several authorities by them.
        (parameters.is_ca, parameters.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        let key = KeyPair::generate()?;
        let issuer = Issuer::new(authority_parameters(self.certificate.name())?, &self.key);
        let certificate = parameters.signed_by(&key, &issuer)?;
        Ok(format!("{}{}{}", certificate.pem(), key.serialize_pem(), self.trusted))
    }

    /// Creates an authority with the name that earlier versions gave to all.
    #[cfg(test)]
    pub(super) fn create_legacy() -> Self {
        Self::create_named(|_| super::authority_certificate::NAME_PREFIX.to_owned()).unwrap()
    }

    /// Credentials that were good long ago.
    #[cfg(test)]
    pub(super) fn issue_expired(&self, peer: Peer) -> String {
        self.issue_at(peer, SystemTime::now() - CREDENTIALS_LIFE - YEAR).unwrap()
    }
}

/// The same at each use: what is signed refers to the authority by its name.
fn authority_parameters(name: String) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let now = SystemTime::now();
    (parameters.not_before, parameters.not_after) = ((now - BACKDATED).into(), (now + AUTHORITY_LIFE).into());
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::Authority;
    use crate::security::{Credentials, Peer, write_secret};

    #[test]
    fn an_authority_read_from_its_file_signs_as_before() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("authority.pem");
        let authority = Authority::create().unwrap();
        write_secret(&path, &authority.to_pem()).unwrap();
        let read = Authority::read(&path).unwrap();
        assert_eq!(read.to_pem(), authority.to_pem());
        assert_eq!(Credentials::parse(&read.issue(Peer::Node).unwrap()).unwrap().peer(), Peer::Node);
        let other = folder.path().join("node.pem");
        write_secret(&other, "nothing").unwrap();
        assert!(Authority::read(&other).unwrap_err().to_string().ends_with("there is no secret key in it"));
    }

    #[test]
    fn credentials_are_no_authority() {
        let credentials = Authority::create().unwrap().issue(Peer::Administrator).unwrap();
        assert!(Authority::parse(&credentials).unwrap_err().starts_with("it belongs to a daemon or a client"));
    }
}
