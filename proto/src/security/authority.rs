use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};

use super::authority_certificate::distinct_name;
use super::pem_file::read_secret;
use super::pem_sections::PemSections;
use super::{AuthorityCertificate, AuthorityError, Peer, monitoring_token};

const YEAR: Duration = Duration::from_hours(365 * 24);
/// Validity period of issued credentials. It is long so that no cluster stops because of a forgotten expiry date. To
/// revoke access, disable the access key or replace the authority.
const CREDENTIALS_VALIDITY: Duration = YEAR.saturating_mul(20);
const AUTHORITY_VALIDITY: Duration = YEAR.saturating_mul(30);
/// Certificates are backdated by this much to tolerate clock skew.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_hours(24);

/// The certificate authority of a cluster, including its private key.
#[derive(Debug)]
pub struct Authority {
    certificate: AuthorityCertificate,
    /// PEM certificates that issued credentials trust: this authority's and any others in its file.
    trusted: String,
    key: KeyPair,
}

impl Authority {
    /// Creates an authority with a new private key and a unique name.
    pub fn create() -> Result<Self, AuthorityError> {
        Self::create_named(distinct_name)
    }

    fn create_named(name_of: fn(&[u8]) -> String) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate()?;
        let certificate = authority_parameters(name_of(&key.subject_public_key_info()))?.self_signed(&key)?.pem();
        Self::parse(&format!("{certificate}{}", key.serialize_pem()))
            .map_err(|why| AuthorityError::Invalid { path: "the new certificate".to_owned(), why: why.to_owned() })
    }

    /// Loads an authority from a file written with [`Self::to_pem`].
    pub fn read(path: &Path) -> Result<Self, AuthorityError> {
        Self::parse(&read_secret(path)?)
            .map_err(|why| AuthorityError::Invalid { path: path.display().to_string(), why: why.to_owned() })
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let sections = PemSections::parse(text)?;
        let key = sections.keys.first().ok_or("it contains no private key")?;
        let key = KeyPair::try_from(&key.der).map_err(|_| "its private key is damaged; copy the file again")?;
        let certificates: Vec<_> =
            sections.certificates.iter().map(AuthorityCertificate::of).collect::<Result<_, _>>()?;
        let trusted = certificates.iter().map(AuthorityCertificate::to_pem).collect();
        let own = certificates.into_iter().find(|found| found.public_key() == key.subject_public_key_info());
        let certificate = own.ok_or("none of its certificates matches its private key")?.require_authority()?;
        Ok(Self { certificate, trusted, key })
    }

    /// Returns the authority's certificate.
    #[must_use]
    pub fn certificate(&self) -> &AuthorityCertificate {
        &self.certificate
    }

    /// Returns the trusted certificates and the private key as PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        format!("{}{}", self.trusted, self.key.serialize_pem())
    }

    /// Issues new credentials for `peer` and returns them as PEM.
    pub fn issue(&self, peer: Peer) -> Result<String, AuthorityError> {
        self.issue_at(peer, SystemTime::now())
    }

    /// Issues a token for the metrics and the status page. It expires at `expires_at_ms`, or never if that is 0.
    #[doc(hidden)]
    pub fn issue_monitoring_token(&self, expires_at_ms: u64) -> Result<String, AuthorityError> {
        Ok(monitoring_token::issue(&self.key, expires_at_ms)?)
    }

    fn issue_at(&self, peer: Peer, now: SystemTime) -> Result<String, AuthorityError> {
        let mut parameters = CertificateParams::new(Vec::from_iter(peer.name()))?;
        parameters.distinguished_name.push(DnType::CommonName, peer.name().unwrap_or_default());
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        (parameters.not_before, parameters.not_after) =
            ((now - CLOCK_SKEW_ALLOWANCE).into(), (now + CREDENTIALS_VALIDITY).into());
        // Include both key identifiers, which OpenSSL uses to choose among several authorities.
        (parameters.is_ca, parameters.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        let key = KeyPair::generate()?;
        let issuer = Issuer::new(authority_parameters(self.certificate.name())?, &self.key);
        let certificate = parameters.signed_by(&key, &issuer)?;
        Ok(format!("{}{}{}", certificate.pem(), key.serialize_pem(), self.trusted))
    }

    /// Creates an authority with the fixed name that release 7cf1506 used.
    #[cfg(test)]
    pub(super) fn create_legacy() -> Self {
        Self::create_named(|_| super::authority_certificate::NAME_PREFIX.to_owned()).unwrap()
    }

    /// Issues credentials that have already expired.
    #[cfg(test)]
    pub(super) fn issue_expired(&self, peer: Peer) -> String {
        self.issue_at(peer, SystemTime::now() - CREDENTIALS_VALIDITY - YEAR).unwrap()
    }
}

/// Returns the authority's certificate parameters. `name` must be stable, because issued certificates refer to it.
fn authority_parameters(name: String) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let now = SystemTime::now();
    (parameters.not_before, parameters.not_after) =
        ((now - CLOCK_SKEW_ALLOWANCE).into(), (now + AUTHORITY_VALIDITY).into());
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::Authority;
    use crate::security::{Credentials, Peer, write_secret};

    #[test]
    fn authority_round_trips_through_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("authority.pem");
        let authority = Authority::create().unwrap();
        write_secret(&path, &authority.to_pem()).unwrap();
        let read = Authority::read(&path).unwrap();
        assert_eq!(read.to_pem(), authority.to_pem());
        assert_eq!(Credentials::parse(&read.issue(Peer::Node).unwrap()).unwrap().peer(), Peer::Node);
        let other = dir.path().join("node.pem");
        write_secret(&other, "nothing").unwrap();
        assert!(Authority::read(&other).unwrap_err().to_string().ends_with("it contains no private key"));
    }

    #[test]
    fn node_or_client_credentials_are_rejected_as_authority() {
        let credentials = Authority::create().unwrap().issue(Peer::Administrator).unwrap();
        assert!(Authority::parse(&credentials).unwrap_err().starts_with("it belongs to a daemon or a client"));
    }
}
