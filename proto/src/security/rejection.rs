use std::error::Error;
use std::io;
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError};

/// A TLS handshake failed because one end did not accept the other's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// This end does not trust the authority of the peer.
    #[error("the peer's certificate is from an authority that these credentials do not trust")]
    PeerUntrusted,
    /// The peer does not trust the authority of this end.
    #[error("the peer does not trust the authority that signed these credentials")]
    UntrustedByPeer,
    /// A certificate is outside its period of validity.
    #[error("a certificate has expired or is not valid yet; check the clocks of both hosts")]
    OutOfDate,
}

impl Rejection {
    /// Searches the source chain of a connection error for a certificate rejection.
    #[must_use]
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        if let Some(rejection) = error.downcast_ref::<Self>() {
            return Some(*rejection);
        }
        if let Some(tls) = error.downcast_ref::<rustls::Error>() {
            return Self::from_tls_error(tls);
        }
        // `source` of these two wrappers skips the wrapped error.
        if let Some(shared) = error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
            return Self::find(shared.as_ref());
        }
        match error.downcast_ref::<io::Error>() {
            Some(io) => Self::find(io.get_ref()?),
            None => Self::find(error.source()?),
        }
    }

    /// Replaces the TLS library's wording if `error` is a rejection.
    pub(super) fn explain(error: io::Error) -> io::Error {
        Self::find(&error).map_or(error, |rejection| io::Error::new(io::ErrorKind::PermissionDenied, rejection))
    }

    /// Classifies a TLS error. Authorities of 7cf1506 all share one name, so a foreign one appears as a bad signature.
    fn from_tls_error(error: &rustls::Error) -> Option<Self> {
        match error {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                Some(Self::PeerUntrusted)
            }
            rustls::Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
                Some(Self::UntrustedByPeer)
            }
            rustls::Error::AlertReceived(AlertDescription::CertificateExpired)
            | rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
            ) => Some(Self::OutOfDate),
            _ => None,
        }
    }
}
