//! The certificate for HTTPS, reloaded when its files change.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cairn_proto::security::ciphers;
use cairn_proto::text;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use tokio_rustls::TlsAcceptor;

use super::error::GatewayError;
use super::metrics::METRICS;
use super::validity::Validity;

/// Maximum size of a PEM file, far more than a certificate chain has.
const FILE_LIMIT_BYTES: u64 = 1 << 20;
/// Interval between checks of the certificate's validity period.
const VALIDITY_INTERVAL: Duration = Duration::from_hours(1);

/// The TLS configuration for new connections. If changed files are unusable, the previous certificate stays in use,
/// which covers the moment in a renewal when only one of the two files has been replaced.
pub(super) struct ServerTls {
    certificate: PathBuf,
    key: PathBuf,
    latest: Mutex<LoadedTls>,
}

struct LoadedTls {
    acceptor: TlsAcceptor,
    validity: Option<Validity>,
    /// The state of both files at the last attempt to load them.
    seen: [Option<FileStamp>; 2],
}

/// Identifies a version of a file. Unlike the modification time, the change time also covers corrected permissions.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    changed: (i64, i64),
    length: u64,
}

impl FileStamp {
    fn of(file: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok()?;
        Some(Self { inode: metadata.ino(), changed: (metadata.ctime(), metadata.ctime_nsec()), length: metadata.len() })
    }
}

impl ServerTls {
    /// Loads both files. Fails if one is unusable, or if the key does not belong to the certificate.
    pub(super) fn load(certificate: &Path, key: &Path) -> Result<Self, GatewayError> {
        // Stat before reading, so that a change in between triggers a reload.
        let seen = [certificate, key].map(FileStamp::of);
        let (acceptor, validity) = read_acceptor(certificate, key)?;
        let latest = Mutex::new(LoadedTls { acceptor, validity, seen });
        Ok(Self { certificate: certificate.to_owned(), key: key.to_owned(), latest })
    }

    /// Returns the acceptor for a new connection, reloading the files if they changed.
    pub(super) fn acceptor(&self) -> TlsAcceptor {
        let mut latest = self.latest.lock();
        let seen = [self.certificate.as_path(), &self.key].map(FileStamp::of);
        if seen != latest.seen {
            latest.seen = seen;
            match read_acceptor(&self.certificate, &self.key) {
                Ok((acceptor, validity)) => {
                    tracing::info!(file = %self.certificate.display(), "reloaded the certificate for new connections");
                    *latest = LoadedTls { acceptor, validity, seen };
                    self.report_validity(validity);
                }
                Err(error) => tracing::warn!(%error, "cannot reload the certificate; keeping the previous one"),
            }
        }
        latest.acceptor.clone()
    }

    /// Reports the certificate's validity now and periodically. Never returns.
    pub(super) async fn watch_validity(self: Arc<Self>) {
        loop {
            // An idle gateway must notice a renewal too.
            self.acceptor();
            self.report_validity(self.latest.lock().validity);
            tokio::time::sleep(VALIDITY_INTERVAL).await;
        }
    }

    /// Updates the metric and logs any warning. The certificate stays in use, because this host's clock may be wrong.
    fn report_validity(&self, validity: Option<Validity>) {
        METRICS.certificate_expiry.set(validity.map_or(0, |validity| validity.end.timestamp()));
        if let Some(warning) = validity_warning(validity) {
            tracing::warn!(file = %self.certificate.display(), "{warning}");
        }
    }
}

fn validity_warning(validity: Option<Validity>) -> Option<String> {
    match validity {
        Some(validity) => validity.warning(SystemTime::now().into()),
        None => Some("the certificate is malformed, so its validity period is unknown; replace it".to_owned()),
    }
}

/// Returns the cause and the next step if clients refuse the certificate in `file`, or soon will. Blocks the thread.
#[must_use]
pub fn certificate_warning(file: &Path) -> Option<String> {
    let malformed = |_| "it has no valid CERTIFICATE section; use a PEM file".to_owned();
    match read(file).and_then(|text| CertificateDer::from_pem_slice(&text).map_err(malformed)) {
        Ok(certificate) => validity_warning(Validity::of(&certificate)),
        Err(why) => Some(why),
    }
}

/// Builds an acceptor from both files. The PEM parser's errors are replaced, because they quote the file.
fn read_acceptor(certificate: &Path, key: &Path) -> Result<(TlsAcceptor, Option<Validity>), GatewayError> {
    let bad_certificate = |why| GatewayError::Tls { setting: "tls_certificate", path: certificate.to_owned(), why };
    let bad_key = |why| GatewayError::Tls { setting: "tls_key", path: key.to_owned(), why };
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(&read(certificate).map_err(bad_certificate)?).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain =
        chain.ok_or_else(|| bad_certificate("it has no valid CERTIFICATE section; use a PEM file".to_owned()))?;
    let validity = Validity::of(&chain[0]);
    let private_key = PrivateKeyDer::from_pem_slice(&read(key).map_err(bad_key)?)
        .map_err(|_| bad_key("it has no valid PRIVATE KEY section; use a PEM file without a passphrase".to_owned()))?;

    let provider = Arc::new(ciphers::provider());
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13, &TLS12]);
    let builder = builder.expect("the provider has cipher suites for both versions").with_no_client_auth();
    let mut config = builder.with_single_cert(chain, private_key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            bad_key(format!("it is not the key of the first certificate in {}", certificate.display()))
        }
        rustls::Error::InvalidCertificate(_) => bad_certificate(format!("{error}; use an X.509 version 3 certificate")),
        _ => bad_key(format!("{error}; use an ECDSA key, an Ed25519 key, or an RSA key of 2048 to 4096 bits")),
    })?;
    ciphers::set_server_order(&mut config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((Arc::new(config).into(), validity))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    text::read_bytes(path, FILE_LIMIT_BYTES)
        .map(|bytes| text::pem_characters(&bytes))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    use cairn_proto::security::{Authority, Peer};

    use super::ServerTls;

    /// Returns a certificate chain together with its private key.
    fn new_pem() -> String {
        Authority::create().unwrap().issue(Peer::Node).unwrap()
    }

    fn replace(path: &Path, text: &str) {
        fs::write(path.with_extension("new"), text).unwrap();
        fs::rename(path.with_extension("new"), path).unwrap();
    }

    #[test]
    fn previous_certificate_serves_until_both_files_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| directory.path().join(name));
        let (old, new) = (new_pem(), new_pem());
        replace(&certificate, &old);
        replace(&key, &old);
        let tls = ServerTls::load(&certificate, &key).unwrap();
        let first = tls.acceptor();
        replace(&certificate, &new);
        assert!(Arc::ptr_eq(first.config(), tls.acceptor().config()));
        replace(&key, &new);
        let second = tls.acceptor();
        assert!(!Arc::ptr_eq(first.config(), second.config()));
        assert!(Arc::ptr_eq(second.config(), tls.acceptor().config()), "unchanged files must not be loaded again");
    }

    #[test]
    fn byte_order_marks_and_utf_16_are_accepted() {
        let (file, text) = (tempfile::NamedTempFile::new().unwrap(), format!("\u{feff}{}", new_pem()));
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            fs::write(&file, bytes).unwrap();
            assert!(ServerTls::load(file.path(), file.path()).is_ok());
        }
    }

    #[test]
    fn errors_name_the_setting_and_do_not_quote_the_key() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| directory.path().join(name));
        let error = || ServerTls::load(&certificate, &key).err().unwrap().to_string();
        assert!(error().contains("tls_certificate") && error().contains("No such file"), "{}", error());
        replace(&certificate, "text");
        assert!(error().contains("no valid CERTIFICATE section"), "{}", error());
        replace(&certificate, &new_pem());
        replace(&key, &new_pem().replace('\n', " "));
        assert!(error().ends_with("no valid PRIVATE KEY section; use a PEM file without a passphrase"), "{}", error());
        replace(&key, &new_pem());
        assert!(error().contains("tls_key") && error().contains("not the key of the first certificate"), "{}", error());
    }
}
