//! The validity period of an X.509 certificate, which rustls does not expose.

use chrono::{DateTime, TimeDelta, Utc};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;
use x509_cert::time::Time;

/// Remaining validity below which the gateway warns. The alert `CairnS3CertificateExpires` uses the same threshold.
const WARNING_PERIOD: TimeDelta = TimeDelta::days(7);

#[derive(Debug, Clone, Copy)]
pub(super) struct Validity {
    start: DateTime<Utc>,
    pub(super) end: DateTime<Utc>,
}

impl Validity {
    /// Reads the period of a DER certificate. Returns `None` if it is malformed.
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        // Clients accept certificates that break rules of RFC 5280, such as the length of the serial number.
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let validity = certificate.tbs_certificate().validity();
        let time = |time: Time| DateTime::UNIX_EPOCH + time.to_unix_duration();
        Some(Self { start: time(validity.not_before), end: time(validity.not_after) })
    }

    /// Returns the cause and the next step if clients refuse the certificate at `now`, or soon will.
    pub(super) fn warning(self, now: DateTime<Utc>) -> Option<String> {
        let Self { start, end } = self;
        if now > end {
            Some(format!("the certificate expired at {end}, so clients refuse it; renew it"))
        } else if now < start {
            Some(format!("the certificate is not valid before {start}; check this host's clock"))
        } else {
            (end - now < WARNING_PERIOD).then(|| format!("the certificate expires at {end}; renew it"))
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::security::{Authority, Peer};
    use chrono::TimeDelta;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::Validity;

    #[test]
    fn certificate_warns_outside_its_period_and_near_its_end() {
        let pem = Authority::create().unwrap().issue(Peer::Node).unwrap();
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let (validity, day) = (Validity::of(&der).unwrap(), TimeDelta::days(1));
        assert!(validity.warning(validity.start - day).unwrap().contains("not valid before"));
        assert_eq!(validity.warning(validity.start + day), None);
        assert!(validity.warning(validity.end - day).unwrap().contains("expires at"));
        assert!(validity.warning(validity.end + day).unwrap().contains("expired at"));
        assert!((0..der.len()).all(|length| Validity::of(&der[..length]).is_none()));
    }

    #[test]
    fn both_time_formats_are_parsed() {
        for year in [2049, 2126] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, 1, 2);
            parameters.serial_number = Some(vec![1; 24].into());
            let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(Validity::of(certificate.der()).unwrap().end.to_string(), format!("{year}-01-02 00:00:00 UTC"));
        }
    }
}
