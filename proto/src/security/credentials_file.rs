use std::io;
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::pem_file::{read_secret, replace_secret};
use super::pem_sections::PemSections;
use super::{AuthorityCertificate, Credentials, CredentialsError, Protection, current_tls};

/// A credentials file, opened to edit its list of trusted authorities.
pub struct CredentialsFile {
    path: PathBuf,
    certificate: CertificateDer<'static>,
    /// The holder's certificate and private key.
    own_pem: String,
    has_extra_key: bool,
    authorities: Vec<AuthorityCertificate>,
}

impl CredentialsFile {
    /// Reads the file. Fails unless it holds usable credentials.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        let invalid = |why: &str| CredentialsError::Invalid { place: path.display().to_string(), why: why.to_owned() };
        let sections = PemSections::parse(&read_secret(path)?).map_err(invalid)?;
        let credentials = Credentials::from_sections(&sections).map_err(|why| invalid(&why))?;
        // Only the first private key is saved, so check that it matches the certificate.
        Protection::new(&credentials, false)?;
        let authorities: Result<_, _> = sections.certificates[1..].iter().map(AuthorityCertificate::of).collect();
        Ok(Self {
            path: path.to_owned(),
            certificate: credentials.certificate(),
            own_pem: format!("{}{}", sections.certificates[0].pem, sections.keys[0].pem),
            has_extra_key: credentials.has_extra_key(),
            authorities: authorities.map_err(invalid)?,
        })
    }

    /// Returns the authorities that the holder trusts.
    #[must_use]
    pub fn authorities(&self) -> &[AuthorityCertificate] {
        &self.authorities
    }

    /// Returns whether the file contains a second private key, which [`Self::save`] drops.
    #[must_use]
    pub fn has_extra_key(&self) -> bool {
        self.has_extra_key
    }

    /// Adds an authority, unless it is trusted already.
    pub fn trust(&mut self, authority: &AuthorityCertificate) {
        if self.authorities.iter().all(|trusted| trusted.public_key() != authority.public_key()) {
            self.authorities.push(authority.clone());
        }
    }

    /// Removes an authority. Returns false and changes nothing if the holder's own certificate depends on it.
    #[must_use]
    pub fn distrust(&mut self, authority: &AuthorityCertificate) -> bool {
        let mut others = self.authorities.clone();
        others.retain(|trusted| trusted.public_key() != authority.public_key());
        let is_needed = others.is_empty() || self.is_signed_by(authority);
        if !is_needed {
            self.authorities = others;
        }
        !is_needed
    }

    /// Replaces the file atomically, preserving its owner and mode.
    pub fn save(&self) -> io::Result<()> {
        let authorities: String = self.authorities.iter().map(AuthorityCertificate::to_pem).collect();
        replace_secret(&self.path, &format!("{}{authorities}", self.own_pem))
    }

    fn is_signed_by(&self, authority: &AuthorityCertificate) -> bool {
        let verify = || {
            let anchors = [webpki::anchor_from_trusted_cert(authority.der())?];
            let (algorithms, usage) =
                (current_tls::provider().signature_verification_algorithms, webpki::KeyUsage::client_auth());
            let own = webpki::EndEntityCert::try_from(&self.certificate)?;
            own.verify_for_usage(algorithms.all, &anchors, &[], UnixTime::now(), usage, None, None).map(drop)
        };
        verify().is_ok()
    }
}
