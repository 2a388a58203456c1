use std::path::Path;

use rustls::pki_types::CertificateDer;

use super::AuthorityError;
use super::pem_file::{read_secret, read_text};
use super::pem_sections::{PemSections, Section};

/// Prefix of every authority's name. Authorities created by release 7cf1506 have exactly this name.
pub(super) const NAME_PREFIX: &str = "Cairn authority";
/// Number of hexadecimal digits in an authority's id.
const ID_DIGITS: usize = 16;

/// The public certificate of a certificate authority.
#[derive(Debug, Clone)]
pub struct AuthorityCertificate {
    der: CertificateDer<'static>,
    pem: String,
    subject: Vec<u8>,
    /// The public key, encoded as `SubjectPublicKeyInfo`.
    public_key: Vec<u8>,
}

impl AuthorityCertificate {
    /// Reads the first certificate from an authority's file, or from a file written with [`Self::to_pem`]. Fails if it
    /// is not an authority's certificate.
    pub fn read(path: &Path) -> Result<Self, AuthorityError> {
        let invalid = |why: &str| AuthorityError::Invalid { path: path.display().to_string(), why: why.to_owned() };
        let sections = PemSections::parse(&read_text(path)?).map_err(invalid)?;
        if !sections.keys.is_empty() {
            // The file contains a private key, so check its permissions.
            read_secret(path)?;
        }
        let first = sections.certificates.first().ok_or_else(|| invalid("it contains no certificate"))?;
        Self::of(first).map_err(invalid)?.require_authority().map_err(invalid)
    }

    pub(super) fn of(section: &Section<CertificateDer<'static>>) -> Result<Self, &'static str> {
        let anchor = webpki::anchor_from_trusted_cert(&section.der)
            .map_err(|_| "one of its certificates is damaged; copy the file again")?;
        let public_key = webpki::spki_for_anchor(&anchor).to_vec();
        Ok(Self { der: section.der.clone(), pem: section.pem.clone(), subject: anchor.subject.to_vec(), public_key })
    }

    pub(super) fn require_authority(self) -> Result<Self, &'static str> {
        let why = "it belongs to a daemon or a client; specify the authority.pem that `cairn security init` created";
        if self.subject_contains(NAME_PREFIX) { Ok(self) } else { Err(why) }
    }

    /// Returns a short hash of the public key, which distinguishes authorities.
    #[must_use]
    pub fn id(&self) -> String {
        id_of(&self.public_key)
    }

    /// Returns the certificate as PEM. It contains no secret.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.pem.clone()
    }

    /// Returns the common name, which issued certificates must repeat as their issuer.
    pub(super) fn name(&self) -> String {
        let distinct = distinct_name(&self.public_key);
        if self.subject_contains(&distinct) { distinct } else { NAME_PREFIX.to_owned() }
    }

    pub(super) fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    pub(super) fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    fn subject_contains(&self, text: &str) -> bool {
        self.subject.windows(text.len()).any(|window| window == text.as_bytes())
    }
}

/// Returns the name of a new authority with this public key.
pub(super) fn distinct_name(public_key: &[u8]) -> String {
    format!("{NAME_PREFIX} {}", id_of(public_key))
}

fn id_of(public_key: &[u8]) -> String {
    blake3::hash(public_key).to_hex()[..ID_DIGITS].to_owned()
}
