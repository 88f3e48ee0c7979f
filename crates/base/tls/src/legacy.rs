//! Accepts certificates that Go accepts and webpki refuses only for their form. `openssl x509 -req` without `-extfile` makes
//! certificates of version 1. `openssl req -x509` makes certificates that may sign others. webpki also ignores the purpose
//! `anyExtendedKeyUsage`.
//!
//! A trusted authority must have signed such a certificate, unless the certificate is a trusted one itself. It must be valid now,
//! and for the purpose that it is used for. Its names are checked elsewhere.
//!
//! Omitted: intermediate authorities, and authorities that may only sign for some names. These certificates stay refused.

use std::time::{Duration, UNIX_EPOCH};

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore,
};

use crate::x509::{self, Parts};

/// 2.5.29.37.0, encoded: any purpose.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

/// What a certificate is used for (RFC 5280, section 4.2.1.12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    fn encoded(self) -> &'static [u8] {
        match self {
            Purpose::Server => &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01],
            Purpose::Client => &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02],
        }
    }
}

/// Whether to accept a certificate that webpki has refused.
pub(crate) fn is_good(
    certificate: &CertificateDer<'_>,
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
    purpose: Purpose,
    now: UnixTime,
) -> bool {
    let Some(parts) = x509::parts(certificate) else { return false };
    let is_for_any =
        parts.purposes.as_ref().is_some_and(|purposes| purposes.contains(&ANY_PURPOSE));
    let is_legacy = parts.version == 1 || parts.is_authority || is_for_any;
    let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
    let is_for_purpose = parts.purposes.as_ref().is_none_or(|purposes| {
        purposes.iter().any(|known| *known == purpose.encoded() || *known == ANY_PURPOSE)
    });
    is_legacy
        && (parts.not_before..=parts.not_after).contains(&now)
        && is_for_purpose
        && is_trusted(&parts, roots, algorithms)
}

fn is_trusted(
    parts: &Parts<'_>,
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    roots.roots.iter().any(|root| {
        let (name, key) = (root.subject.as_ref(), root.subject_public_key_info.as_ref());
        let is_own = (name, key) == (parts.subject, parts.public_key);
        is_own
            || (name == parts.issuer
                && root.name_constraints.is_none()
                && is_signed(key, parts.algorithm, parts.signed, parts.signature, algorithms))
    })
}

fn is_signed(
    key: &[u8],
    algorithm: &[u8],
    message: &[u8],
    signature: &[u8],
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some((key_algorithm, key)) = x509::algorithm_and_bits(key) else { return false };
    algorithms.all.iter().any(|known| {
        known.signature_alg_id().as_ref() == algorithm
            && known.public_key_alg_id().as_ref() == key_algorithm
            && known.verify_signature(key, message, signature).is_ok()
    })
}

/// Checks in TLS 1.2 that a peer has the key of its certificate. webpki cannot read the key of a version 1 certificate.
pub(crate) fn check_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(parts) = version_1(certificate) else {
        return verify_tls12_signature(message, certificate, signature, algorithms);
    };
    let bad = || Error::from(CertificateError::BadSignature);
    let (key_algorithm, key) = x509::algorithm_and_bits(parts.public_key).ok_or_else(bad)?;
    let known = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
    let (_, known) = known.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let is_good = known.iter().any(|known| {
        known.public_key_alg_id().as_ref() == key_algorithm
            && known.verify_signature(key, message, signature.signature()).is_ok()
    });
    if is_good { Ok(HandshakeSignatureValid::assertion()) } else { Err(bad()) }
}

/// The same in TLS 1.3.
pub(crate) fn check_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match version_1(certificate) {
        None => verify_tls13_signature(message, certificate, signature, algorithms),
        Some(parts) => {
            let key = SubjectPublicKeyInfoDer::from(parts.public_key_der);
            verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }
    }
}

fn version_1<'a>(certificate: &'a CertificateDer<'_>) -> Option<Parts<'a>> {
    x509::parts(certificate).filter(|parts| parts.version == 1)
}
