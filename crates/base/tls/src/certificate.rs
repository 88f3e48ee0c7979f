//! What a certificate says about itself: the numbers that identify it, its URI, and what it is for.

use std::path::Path;
use std::time::SystemTime;

use sha2::{Digest, Sha256};

use crate::error::TlsError;
use crate::{Certificate, key_files, x509};

/// 1.3.6.1.5.5.7.3.1 and 1.3.6.1.5.5.7.3.2, encoded.
const SERVER_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
const CLIENT_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];

/// Names one certificate, as a revocation list does (RFC 5280, section 4.1.2.2).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateId {
    /// The serial number as OpenSSL prints it: in pairs of upper-case hexadecimal digits.
    pub serial: String,
    /// The SHA-256 of the issuer's name, in the same digits. An empty text stands for all issuers.
    pub issuer: String,
}

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To sign certificates.
    Authority,
    /// Only to accept connections.
    Server,
    /// Only to open connections.
    Client,
    /// To accept and to open connections.
    Peer,
}

impl CertificateId {
    /// The certificates of all issuers with a serial number; none unless it is hexadecimal, with or without colons.
    pub fn of_serial(text: &str) -> Option<Self> {
        let digits = text.strip_prefix("0x").unwrap_or(text).replace(':', "").to_ascii_uppercase();
        if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_hexdigit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0');
        let width = digits.len().max(1).next_multiple_of(2);
        Some(CertificateId { serial: format!("{digits:0>width$}"), issuer: String::new() })
    }

    /// Whether this id names the certificate that has the other id.
    pub fn covers(&self, other: &CertificateId) -> bool {
        self.serial == other.serial && (self.issuer.is_empty() || self.issuer == other.issuer)
    }

    /// The id of the first certificate in a regular file. A pipe can be read only once.
    pub(crate) fn of_file(path: &Path, decoder: Option<&crate::Decoder>) -> Option<Self> {
        let found =
            path.is_file().then(|| key_files::certificates(path, "certificate", decoder))?;
        Some(Certificate(found.ok()?.into_iter().next()?).id())
    }
}

impl Certificate {
    /// The certificates in a PEM file: at least one. It checks no signature.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, TlsError> {
        let found = key_files::certificates(path, "certificate", None)?;
        if found.iter().any(|it| x509::not_after(it).is_none()) {
            let fault = "a certificate is malformed".into();
            return Err(TlsError::Damaged { what: "certificate", path: path.into(), fault });
        }
        Ok(found.into_iter().map(Certificate).collect())
    }

    /// Its issuer and its serial number.
    pub fn id(&self) -> CertificateId {
        let (serial, issuer) = x509::serial_and_issuer(&self.0).unwrap_or_default();
        let serial = CertificateId::of_serial(&hex(serial)).map(|it| it.serial).unwrap_or_default();
        CertificateId { serial, issuer: hex(&Sha256::digest(issuer)) }
    }

    /// The SHA-256 of the whole certificate, to which a token can be bound (RFC 8705).
    pub fn thumbprint(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    /// The URI among its alternative names, such as `spiffe://example.org/shop`, if it has exactly one.
    pub fn uri(&self) -> Option<String> {
        let [uri] = x509::uris(&self.0)?[..] else { return None };
        // An authority may sign any text as a URI. Such a text must not pass for a subject, or for a plain name.
        let uri = str::from_utf8(uri).ok()?;
        let is_scheme = |it: u8| it.is_ascii_alphanumeric() || b"+-.".contains(&it);
        uri.split_once("://")?.0.bytes().all(is_scheme).then(|| uri.to_owned())
    }

    /// When it expires.
    pub fn expiry(&self) -> Option<SystemTime> {
        x509::not_after(&self.0)
    }

    /// What it may be used for.
    pub fn purpose(&self) -> Purpose {
        let Some(parts) = x509::parts(&self.0) else { return Purpose::Peer };
        let allows = |purpose| parts.purposes.as_ref().is_none_or(|it| it.contains(&purpose));
        match (allows(SERVER_AUTH), allows(CLIENT_AUTH)) {
            _ if parts.is_authority => Purpose::Authority,
            (true, true) => Purpose::Peer,
            (_, false) => Purpose::Server,
            (false, true) => Purpose::Client,
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02X}"))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;

    fn certificate(serial: &[u8], uris: &[&str]) -> Certificate {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.serial_number = Some(serial.to_vec().into());
        params
            .subject_alt_names
            .extend(uris.iter().map(|it| SanType::URI((*it).try_into().unwrap())));
        Certificate(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone())
    }

    #[test]
    fn each_way_to_write_a_serial_number_names_the_certificate() {
        let (high, low) = (certificate(&[0x8a, 0x01], &[]).id(), certificate(&[0x0a], &[]).id());
        for (text, id) in [("8A01", &high), ("00:8a:01", &high), ("0x8a01", &high), ("a", &low)] {
            assert!(CertificateId::of_serial(text).unwrap().covers(id), "{text}");
        }
        assert_eq!(low.serial, "0A");
        assert!(!CertificateId { issuer: "00".into(), ..low.clone() }.covers(&low));
        assert!(["", ":", "-1", "shop"].iter().all(|it| CertificateId::of_serial(it).is_none()));
    }

    #[test]
    fn only_one_uri_with_a_scheme_is_a_name() {
        let uri = |uris| certificate(&[1], uris).uri();
        assert_eq!(uri(&["spiffe://a/b"]).as_deref(), Some("spiffe://a/b"));
        for uris in [&[][..], &["root"], &["CN=a://b"], &["spiffe://a/b", "spiffe://a/c"]] {
            assert_eq!(uri(uris), None, "{uris:?}");
        }
    }
}
