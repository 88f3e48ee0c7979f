//! The cryptography: *ring*, and [`p521`](crate::p521) for one curve.

use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms, ring};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::SigningKey;
use tokio_rustls::rustls::{Error, ProtocolVersion, SignatureScheme};

use crate::options::CipherSuites;
use crate::p521;

/// The provider with all cipher suites.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let ring = ring::default_provider();
        let signature_verification_algorithms = with_p521(ring.signature_verification_algorithms);
        Arc::new(CryptoProvider { signature_verification_algorithms, key_provider: &Keys, ..ring })
    });
    PROVIDER.clone()
}

/// The provider with some cipher suites of TLS 1.2, and all of TLS 1.3, as in Go.
pub(crate) fn provider_with(suites: &CipherSuites) -> Arc<CryptoProvider> {
    if suites.is_all() {
        return provider();
    }
    let mut provider = CryptoProvider::clone(&provider());
    provider.cipher_suites.retain(|suite| {
        suite.version().version == ProtocolVersion::TLSv1_3 || suites.has(suite.suite())
    });
    Arc::new(provider)
}

/// Adds the curve to the algorithms. rustls needs lists that are never freed, so this may run only once.
fn with_p521(known: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    let all = [known.all, &p521::ALGORITHMS].concat();
    let mut mapping = known.mapping.to_vec();
    for (scheme, algorithms) in &mut mapping {
        // In TLS 1.2 a scheme names only the hash, so it allows any curve. TLS 1.3 uses only the first algorithm.
        let added = match *scheme {
            SignatureScheme::ECDSA_NISTP384_SHA384 => &p521::ALGORITHMS[1..2],
            SignatureScheme::ECDSA_NISTP256_SHA256 => &p521::ALGORITHMS[2..],
            _ => continue,
        };
        *algorithms = Vec::leak([*algorithms, added].concat());
    }
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, &p521::ALGORITHMS[..1]));
    WebPkiSupportedAlgorithms { all: Vec::leak(all), mapping: Vec::leak(mapping) }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        match p521::key(&key) {
            Some(key) => Ok(key),
            None => ring::default_provider().key_provider.load_private_key(key),
        }
    }
}
