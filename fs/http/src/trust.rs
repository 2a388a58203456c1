//! Verifies the server's certificate against those of `ca_file`.

use std::error::Error;
use std::sync::Arc;

use cairn_proto::security::ciphers::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// Returns settings that trust only `certificates`, and those that they have issued.
pub(super) fn trusting(certificates: &[CertificateDer<'static>]) -> Result<ClientConfig, Box<dyn Error>> {
    let builder = ClientConfig::builder_with_provider(provider().into()).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(Verifier::new(certificates)?);
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Also accepts a listed certificate that is marked as an authority, as `openssl req -x509` creates them.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(listed: &[CertificateDer<'static>]) -> Result<Self, Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        listed.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), provider().into()).build()?;
        Ok(Self { chains, listed: listed.into() })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // The library has checked the dates before it reports this error.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(cause)))
                if matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
                    && self.listed.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{CertificateDer, ServerCertVerifier, UnixTime, Verifier};

    fn self_signed() -> CertificateDer<'static> {
        let mut parameters = rcgen::CertificateParams::new(["vault".to_owned()]).unwrap();
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        parameters.not_after = rcgen::date_time_ymd(2000, 1, 1);
        parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().into()
    }

    #[test]
    fn self_signed_certificate_must_be_listed_current_and_for_the_endpoint() {
        let listed = self_signed();
        let verifier = Verifier::new(std::slice::from_ref(&listed)).unwrap();
        let accepts = |certificate, name: &'static str, years: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_hours(years * 365 * 24));
            verifier.verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        let unlisted = self_signed();
        assert!(accepts(&listed, "vault", 20));
        assert!(!accepts(&listed, "vault", 40) && !accepts(&listed, "other", 20) && !accepts(&unlisted, "vault", 20));
    }
}
