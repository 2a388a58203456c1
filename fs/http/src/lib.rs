//! The HTTP client of S3 backups and webhooks. It gives the setting `ca_file` one meaning.

mod trust;

use cairn_proto::security::ciphers::provider;
use cairn_proto::text;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The certificates of a `ca_file`: the only authorities to trust, or the server's self-signed certificate.
pub struct CaFile(Vec<CertificateDer<'static>>);

impl CaFile {
    /// Maximum size of the file.
    pub const LIMIT_BYTES: u64 = 1 << 20;

    /// Parses the file's contents. Fails if it has no certificate or a damaged one. The error does not quote the file.
    pub fn parse(contents: &[u8]) -> Result<Self, &'static str> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text::pem_characters(contents)).collect();
        let why = "ca_file has no valid certificate; it must be a PEM file with BEGIN CERTIFICATE";
        found.ok().filter(|found| !found.is_empty()).map(Self).ok_or(why)
    }
}

/// Completes `builder` as a client for `url`, without connecting. Without a `ca_file`, it trusts the system's
/// authorities, and fails if there are none.
pub fn client(builder: ClientBuilder, url: &Url, ca_file: Option<&CaFile>) -> Result<Client, String> {
    // This fails only if the process has its provider already.
    drop(provider().install_default());
    // A proxy from the environment or a redirect would send secrets to an address that the user has not named.
    let builder = builder.no_proxy().redirect(Policy::none());
    let builder = match ca_file {
        Some(CaFile(certificates)) => builder.tls_backend_preconfigured(
            trust::trusting(certificates).map_err(|error| format!("ca_file is unusable: {error}"))?,
        ),
        None if url.scheme() == "http" => builder.tls_certs_only([]),
        None => builder,
    };
    let why = "no certificate of an authority can be loaded; install the package ca-certificates, or set ca_file";
    builder.build().map_err(|_| why.to_owned())
}

#[cfg(test)]
mod tests {
    use cairn_proto::security::Authority;

    use super::{CaFile, Client, client};

    #[test]
    fn ca_file_may_be_joined_from_files_with_marks() {
        let [first, second] = [(); 2].map(|()| Authority::create().unwrap().certificate().to_pem());
        let clean = CaFile::parse(format!("{first}{second}").as_bytes()).unwrap();
        assert_eq!(clean.0.len(), 2);
        let text = format!("\u{feff}{first}\u{feff}{second}").replace('\n', "\r\n");
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for contents in [utf16, [b"# Z\xfcrich\n", text.as_bytes()].concat()] {
            assert_eq!(CaFile::parse(&contents).unwrap().0, clean.0);
        }
        assert!(client(Client::builder(), &"https://localhost".parse().unwrap(), Some(&clean)).is_ok());
        for damaged in ["", "text", &first[..100]] {
            assert!(CaFile::parse(damaged.as_bytes()).is_err(), "{damaged}");
        }
    }
}
