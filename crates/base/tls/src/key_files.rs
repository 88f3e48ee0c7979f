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

/// Turns the content of a file into PEM, or says why it cannot.
pub type Decoder = Arc<dyn Fn(Vec<u8>) -> Result<Vec<u8>, String> + Send + Sync>;

/// The decoders for a port whose files may have other formats than PEM.
#[derive(Clone)]
pub struct Decoders {
    /// For the port's certificate and its key.
    pub pair: Decoder,
    /// For the trusted authorities.
    pub authorities: Decoder,
}

/// The trusted certificates of one side.
#[derive(Debug)]
pub(crate) struct Trusted {
    pub(crate) all: Arc<RootCertStore>,
    /// Those that may sign other certificates.
    pub(crate) signers: Arc<RootCertStore>,
    /// When each of the signers expires, in their order; none if that cannot be read.
    pub(crate) signers_expire: Vec<Option<SystemTime>>,
    /// The others, such as one client's self-signed certificate. Each vouches only for itself.
    pub(crate) pinned: Vec<CertificateDer<'static>>,
}

/// Reads a certificate and its key, and sees to it that they belong together. An expired certificate is accepted here:
/// clients will report it, and a node that refused to start would serve no client at all.
pub(crate) fn read_pair(
    files: &PairFiles,
    decoder: Option<&Decoder>,
) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let chain = certificates(&files.cert, "certificate", decoder)?;
    let key = keys::with_public_half(private_key(&files.key, decoder)?, &chain[0]);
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
    decoder: Option<&Decoder>,
) -> Result<Option<Trusted>, TlsError> {
    const WHAT: &str = "certificate of a trusted authority";
    let (mut all, mut signers) = (RootCertStore::empty(), RootCertStore::empty());
    let (mut signers_expire, mut pinned) = (Vec::new(), Vec::new());
    match authorities {
        Authorities::Anyone => return Ok(None),
        Authorities::System => {
            for certificate in rustls_native_certs::load_native_certs().certs {
                let expires = x509::not_after(&certificate);
                if all.add(certificate).is_ok() {
                    signers_expire.push(expires);
                }
            }
            if all.is_empty() {
                return Err(TlsError::NoAuthorities);
            }
            signers.roots.clone_from(&all.roots);
        }
        Authorities::File(path) => {
            for certificate in certificates(path, WHAT, decoder)? {
                all.add(certificate.clone()).map_err(|error| TlsError::Damaged {
                    what: WHAT,
                    path: path.clone(),
                    fault: error.to_string(),
                })?;
                if x509::forbids_signing(&certificate) {
                    pinned.push(certificate);
                } else {
                    signers.roots.extend(all.roots.last().cloned());
                    signers_expire.push(x509::not_after(&certificate));
                }
            }
        }
    }
    Ok(Some(Trusted { all: Arc::new(all), signers: Arc::new(signers), signers_expire, pinned }))
}

/// Reads a file in PEM or DER.
pub(crate) fn read(path: &Path, what: &'static str) -> Result<Vec<u8>, TlsError> {
    let bytes =
        std::fs::read(path).map_err(|source| TlsError::Read { what, path: path.into(), source })?;
    Ok(plain_pem(&bytes).map_or(bytes, String::into_bytes))
}

fn read_pem(
    path: &Path,
    what: &'static str,
    decoder: Option<&Decoder>,
) -> Result<Vec<u8>, TlsError> {
    let bytes = read(path, what)?;
    let Some(decode) = decoder else { return Ok(bytes) };
    decode(bytes).map_err(|why| TlsError::Read {
        what,
        path: path.into(),
        source: std::io::Error::other(why),
    })
}

/// Removes what editors and `cat` put before a `BEGIN` line, because the parser would silently skip that section. Returns `None`
/// if the bytes are no PEM.
fn plain_pem(bytes: &[u8]) -> Option<String> {
    // PEM is ASCII. UTF-16 only adds zero bytes to it, and a byte order mark that is invalid in UTF-8.
    let text =
        String::from_utf8_lossy(bytes).replace(['\0', '\u{feff}', char::REPLACEMENT_CHARACTER], "");
    text.contains("-----BEGIN ").then(|| text.replace("----------BEGIN ", "-----\n-----BEGIN "))
}

/// All certificates of a file: at least one.
pub(crate) fn certificates(
    path: &Path,
    what: &'static str,
    decoder: Option<&Decoder>,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read_pem(path, what, decoder)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| damaged(path, what, &error))?;
    if found.is_empty() {
        return Err(TlsError::NoCertificate { what, path: path.into() });
    }
    Ok(found)
}

pub(crate) fn private_key(
    path: &Path,
    decoder: Option<&Decoder>,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    const WHAT: &str = "key";
    let path: PathBuf = path.into();
    keys::read(&read_pem(&path, WHAT, decoder)?).map_err(|fault| match fault {
        KeyFault::Missing => TlsError::NoKey { path },
        KeyFault::Encrypted => TlsError::EncryptedKey { path },
        KeyFault::Damaged(fault) => TlsError::Damaged { what: WHAT, path, fault },
    })
}

fn damaged(path: &Path, what: &'static str, error: &pem::Error) -> TlsError {
    TlsError::Damaged { what, path: path.into(), fault: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_is_lost_when_files_from_any_editor_are_joined() {
        let pem = include_str!("../tests/openssl/ca.pem");
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        let file = tempfile::NamedTempFile::new().unwrap();
        for form in [windows.as_bytes(), pem.trim_end().as_bytes(), utf16.as_slice()] {
            std::fs::write(&file, [form, pem.as_bytes(), form].concat()).unwrap();
            assert_eq!(certificates(file.path(), "certificate", None).unwrap().len(), 3);
        }
    }
}
