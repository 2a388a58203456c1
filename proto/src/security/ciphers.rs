//! The choice of the cipher for all TLS connections.
//!
//! Without AES instructions, as on the Raspberry Pi 4, `ChaCha20` is faster. It is used if either end lacks them.

use rustls::crypto::{CryptoProvider, ring};
use rustls::{CipherSuite, ServerConfig};

const CHACHA20: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Returns the TLS algorithms, with the fastest cipher for this CPU first.
#[doc(hidden)]
pub fn provider() -> CryptoProvider {
    provider_for(has_aes())
}

/// Makes a server without AES instructions choose its own first cipher. Other servers follow the client's order.
#[doc(hidden)]
pub fn set_server_order(config: &mut ServerConfig) {
    config.ignore_client_order = config.crypto_provider().cipher_suites.first().copied().is_some_and(is_chacha20);
}

#[expect(deprecated, reason = "post-quantum key exchange needs a library that is six times as large to compile")]
fn provider_for(has_aes: bool) -> CryptoProvider {
    let mut provider = ring::default_provider();
    if !has_aes {
        provider.cipher_suites.sort_by_key(|suite| !is_chacha20(*suite));
    }
    provider
}

fn is_chacha20(suite: rustls::SupportedCipherSuite) -> bool {
    CHACHA20.contains(&suite.suite())
}

fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::pki_types::PrivateKeyDer;
    use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::{provider_for, set_server_order};

    async fn negotiate(client_has_aes: bool, server_has_aes: bool) -> CipherSuite {
        let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(provider_for(server_has_aes).into());
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let mut server = server.with_single_cert(vec![cert.der().clone()], key).unwrap();
        set_server_order(&mut server);

        let mut roots = RootCertStore::empty();
        roots.add(cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider_for(client_has_aes).into());
        let client = client.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);

        let (here, there) = tokio::io::duplex(64 << 10);
        let connect = TlsConnector::from(Arc::new(client.with_no_client_auth())).connect("a".try_into().unwrap(), here);
        let (connected, _accepted) =
            tokio::try_join!(connect, TlsAcceptor::from(Arc::new(server)).accept(there)).unwrap();
        connected.get_ref().1.negotiated_cipher_suite().unwrap().suite()
    }

    #[tokio::test]
    async fn chacha20_is_used_if_either_end_lacks_aes_instructions() {
        assert_eq!(negotiate(true, true).await, CipherSuite::TLS13_AES_256_GCM_SHA384);
        for (client, server) in [(false, true), (true, false), (false, false)] {
            assert_eq!(negotiate(client, server).await, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);
        }
    }
}
