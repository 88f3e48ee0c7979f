//! Certificate revocation lists (RFC 5280, section 5).
//!
//! As in etcd, a list is trusted because it is in the operator's file: its signature, issuer and dates are not checked, and a
//! certificate is known by its serial number. So a list that is out of date still refuses its certificates, and no others.

use std::collections::BTreeSet;
use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use crate::error::TlsError;
use crate::{key_files, x509};

const WHAT: &str = "certificate revocation list";

/// The serial numbers of the revoked certificates.
#[derive(Debug, Default)]
pub(crate) struct Revoked(BTreeSet<Vec<u8>>);

impl Revoked {
    /// Reads one list in DER, or any number of them in PEM. Without a file, nothing is revoked.
    pub(crate) fn read(path: Option<&Path>) -> Result<Self, TlsError> {
        let Some(path) = path else { return Ok(Revoked::default()) };
        let damaged = |fault: String| TlsError::Damaged { what: WHAT, path: path.into(), fault };
        let bytes = key_files::read(path, WHAT)?;
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
        let mut lists = lists.map_err(|error| damaged(error.to_string()))?;
        if lists.is_empty() {
            lists.push(bytes.into());
        }
        let mut revoked = Revoked::default();
        for list in &lists {
            let serials = x509::revoked_serials(list);
            let serials =
                serials.ok_or_else(|| damaged("write it with openssl ca -gencrl".into()))?;
            revoked.0.extend(serials.into_iter().map(Vec::from));
        }
        Ok(revoked)
    }

    /// Whether a certificate is revoked. One without a readable serial number may be.
    pub(crate) fn has(&self, certificate: &[u8]) -> bool {
        !self.0.is_empty() && x509::serial(certificate).is_none_or(|serial| self.0.contains(serial))
    }
}
