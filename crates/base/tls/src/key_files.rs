//! Reads the files with certificates, keys and authorities.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error as RustlsError, InconsistentKeys, RootCertStore};

use crate::error::TlsError;
use crate::keys::{self, KeyFault};
use crate::options::{Authorities, PairFiles};
use crate::provider::provider;
use crate::x509;

/// Reads a certificate and its key, and sees to it that they belong together. An expired certificate is accepted here:
/// clients will report it, and a node that refused to start would serve no client at all.
pub(crate) fn read_pair(files: &PairFiles) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let chain = certificates(&files.cert, "certificate")?;
    let key = keys::with_public_half(private_key(&files.key)?, &chain[0]);
    if let Some(ended) = x509::not_after(&chain[0])
        && ended < SystemTime::now()
    {
        tracing::warn!(file = %files.cert.display(), "this certificate has expired, and will be refused; replace it");
    }
    let refused = |error: RustlsError| TlsError::KeyRefused {
        path: files.key.clone(),
        fault: error.to_string(),
    };
    let key = provider().key_provider.load_private_key(key).map_err(refused)?;
    let pair = CertifiedKey::new(chain, key);
    match pair.keys_match() {
        Err(RustlsError::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(TlsError::OtherKey { cert: files.cert.clone(), key: files.key.clone() })
        }
        Err(RustlsError::InvalidCertificate(fault)) if !is_version_1(&pair) => {
            Err(TlsError::Damaged {
                what: "certificate",
                path: files.cert.clone(),
                fault: format!("{fault:?}"),
            })
        }
        // rustls cannot read the key of a version 1 certificate. If the two do not match, handshakes fail.
        _ => Ok(Arc::new(SingleCertAndKey::from(pair))),
    }
}

fn is_version_1(pair: &CertifiedKey) -> bool {
    let parts = pair.cert.first().and_then(|certificate| x509::parts(certificate));
    parts.is_some_and(|parts| parts.version == 1)
}

/// The trusted authorities; none if any signature is accepted.
pub(crate) fn read_authorities(
    authorities: &Authorities,
) -> Result<Option<Arc<RootCertStore>>, TlsError> {
    const WHAT: &str = "certificate of a trusted authority";
    let mut store = RootCertStore::empty();
    match authorities {
        Authorities::Anyone => return Ok(None),
        Authorities::System => {
            store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if store.is_empty() {
                return Err(TlsError::NoAuthorities);
            }
        }
        Authorities::File(path) => {
            for certificate in certificates(path, WHAT)? {
                store.add(certificate).map_err(|error| TlsError::Damaged {
                    what: WHAT,
                    path: path.clone(),
                    fault: error.to_string(),
                })?;
            }
        }
    }
    Ok(Some(Arc::new(store)))
}

pub(crate) fn read(path: &Path, what: &'static str) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { what, path: path.into(), source })
}

/// All certificates of a file: at least one.
fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(path, what)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| damaged(path, what, &error))?;
    if found.is_empty() {
        return Err(TlsError::NoCertificate { what, path: path.into() });
    }
    Ok(found)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    const WHAT: &str = "key";
    let path: PathBuf = path.into();
    keys::read(&read(&path, WHAT)?).map_err(|fault| match fault {
        KeyFault::Missing => TlsError::NoKey { path },
        KeyFault::Encrypted => TlsError::EncryptedKey { path },
        KeyFault::Damaged(fault) => TlsError::Damaged { what: WHAT, path, fault },
    })
}

fn damaged(path: &Path, what: &'static str, error: &pem::Error) -> TlsError {
    TlsError::Damaged { what, path: path.into(), fault: error.to_string() }
}
