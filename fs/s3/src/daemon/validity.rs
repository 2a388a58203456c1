//! The validity period of an X.509 certificate, which rustls does not expose.

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};

/// Remaining validity below which the gateway warns. The alert `CairnS3CertificateExpires` uses the same threshold.
const WARNING_PERIOD: TimeDelta = TimeDelta::days(7);
/// The fields before the validity in a version 3 certificate: version, serial number, algorithm and issuer.
const PRECEDING_FIELDS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub(super) struct Validity {
    start: DateTime<Utc>,
    pub(super) end: DateTime<Utc>,
}

impl Validity {
    /// Reads the period of a DER certificate. Returns `None` if it is malformed.
    pub(super) fn of(mut certificate: &[u8]) -> Option<Self> {
        let mut fields = next_value(&mut next_value(&mut certificate)?)?;
        for _ in 0..PRECEDING_FIELDS {
            next_value(&mut fields)?;
        }
        let mut times = next_value(&mut fields)?;
        Some(Self { start: parse_time(next_value(&mut times)?)?, end: parse_time(next_value(&mut times)?)? })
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

/// Removes the first DER value from `input`, and returns its contents.
fn next_value<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match input.split_off(..2)?[1] {
        short @ ..0x80 => usize::from(short),
        long => {
            let mut digits = input.split_off(..usize::from(long - 0x80))?.iter();
            digits.try_fold(0_usize, |length, digit| Some(length.checked_mul(256)? + usize::from(*digit)))?
        }
    };
    input.split_off(..length)
}

/// Parses a time. A year of two digits is between 1950 and 2049.
fn parse_time(text: &[u8]) -> Option<DateTime<Utc>> {
    let text = str::from_utf8(text).ok()?;
    let century = match (text.len() == "YYMMDDhhmmssZ".len(), text < "50") {
        (true, true) => "20",
        (true, false) => "19",
        (false, _) => "",
    };
    Some(NaiveDateTime::parse_from_str(&format!("{century}{text}"), "%Y%m%d%H%M%SZ").ok()?.and_utc())
}

#[cfg(test)]
mod tests {
    use cairn_proto::security::{Authority, Peer};
    use chrono::TimeDelta;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::{Validity, parse_time};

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
        for (text, year) in [("490102030405Z", 2049), ("500102030405Z", 1950), ("21260102030405Z", 2126)] {
            assert_eq!(parse_time(text.as_bytes()).unwrap().to_string(), format!("{year}-01-02 03:04:05 UTC"));
        }
    }
}
