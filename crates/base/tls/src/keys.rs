//! Reads private keys in the forms that users have.
//!
//! As in Go, the label does not decide the format: after `BEGIN PRIVATE KEY` may come PKCS#1, PKCS#8 or SEC1.

use der::asn1::{AnyRef, BitStringRef, OctetStringRef};
use der::{Encode, Tag};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::x509::{self, PUBLIC_HALF};

/// Why no key could be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeyFault {
    Missing,
    Encrypted,
    Damaged(String),
}

/// Reads the first private key of a file.
pub(crate) fn read(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, KeyFault> {
    let text = String::from_utf8_lossy(bytes);
    let is_label = |line: &str, begin: &str| {
        let label = line.trim().strip_prefix(begin).and_then(|label| label.strip_suffix("-----"));
        label.is_some_and(|label| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY"))
    };
    let mut lines = text.lines().skip_while(|line| !is_label(line, "-----BEGIN "));
    let label = lines.next().ok_or(KeyFault::Missing)?;
    let lines: Vec<&str> = lines.take_while(|line| !is_label(line, "-----END ")).collect();
    if label.contains("ENCRYPTED") || lines.iter().any(|line| line.contains("ENCRYPTED")) {
        return Err(KeyFault::Encrypted);
    }
    // A line with a colon is a header.
    let body = lines.into_iter().filter(|line| !line.contains(':')).collect::<Vec<_>>().join("\n");
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n");
    let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes());
    let der = der.map_err(|error| KeyFault::Damaged(error.to_string()))?;
    let der = der.secret_pkcs8_der().to_vec();
    PrivateKeyDer::try_from(der).map_err(|fault| KeyFault::Damaged(fault.into()))
}

/// Adds the public half to an ECDSA key that lacks it, since *ring* requires it. The certificate has it.
pub(crate) fn with_public_half(
    key: PrivateKeyDer<'static>,
    certificate: &[u8],
) -> PrivateKeyDer<'static> {
    let complete = x509::secret_alone(key.secret_der()).and_then(|secret| {
        let (_, public) = x509::algorithm_and_bits(x509::parts(certificate)?.public_key)?;
        sec1(secret, public).ok()
    });
    complete.map_or(key, |complete| PrivateKeyDer::Sec1(complete.into()))
}

/// Encodes an `ECPrivateKey` of version 1 (RFC 5915).
fn sec1(secret: &[u8], public: &[u8]) -> der::Result<Vec<u8>> {
    let public = BitStringRef::from_bytes(public)?.to_der()?;
    let fields = [
        1u8.to_der()?,
        OctetStringRef::new(secret)?.to_der()?,
        AnyRef::new(PUBLIC_HALF, &public)?.to_der()?,
    ];
    AnyRef::new(Tag::Sequence, &fields.concat())?.to_der()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_key_is_told_from_one_with_a_password() {
        assert_eq!(read(b"-----BEGIN CERTIFICATE-----\n"), Err(KeyFault::Missing));
        let encrypted = include_bytes!("../tests/openssl/encrypted.key");
        assert_eq!(read(encrypted), Err(KeyFault::Encrypted));
        let damaged = b"-----BEGIN PRIVATE KEY-----\n!!!\n-----END PRIVATE KEY-----\n";
        assert!(matches!(read(damaged), Err(KeyFault::Damaged(_))));
    }
}
