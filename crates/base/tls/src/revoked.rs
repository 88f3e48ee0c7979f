//! Certificate revocation lists (RFC 5280, section 5).
//!
//! As in etcd, a list is trusted because it is in the operator's file: its signature, issuer and dates are not checked, and a
//! certificate is known by its serial number. So a list that is out of date still refuses its certificates, and no others.
//!
//! The file is checked after each handshake, also a resumed one, and apart from the node's own certificates. While it cannot be
//! used, every new connection is refused: it may have been meant to revoke that one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate_core::lock;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use crate::error::TlsError;
use crate::watched::{Stamp, stamp};
use crate::{key_files, x509};

const WHAT: &str = "certificate revocation list";

/// A file with revocation lists.
pub(crate) struct RevocationFile {
    path: PathBuf,
    /// The last content that could be read.
    last: Mutex<(Stamp, Arc<Revoked>)>,
}

/// The serial numbers of the revoked certificates.
#[derive(Debug, Default)]
struct Revoked(BTreeSet<Vec<u8>>);

impl RevocationFile {
    /// Reads the file, if there is one.
    pub(crate) fn open(path: Option<&Path>) -> Result<Option<Arc<Self>>, TlsError> {
        let Some(path) = path else { return Ok(None) };
        let last = Mutex::new((stamp(path), Arc::new(Revoked::read(path)?)));
        Ok(Some(Arc::new(RevocationFile { path: path.into(), last })))
    }

    /// Checks the certificates that the other side has shown. The error is the reason to refuse it.
    pub(crate) async fn check(
        self: &Arc<Self>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        let this = self.clone();
        let revoked = tokio::task::spawn_blocking(move || this.current()).await;
        let revoked = revoked
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("no certificate is accepted until this is fixed: {error}"))?;
        match chain.iter().any(|certificate| revoked.has(certificate)) {
            true => Err("its certificate is in the revocation list; replace it".into()),
            false => Ok(()),
        }
    }

    fn current(&self) -> Result<Arc<Revoked>, TlsError> {
        let mut last = lock(&self.last);
        // Before the file is read, so that a change meanwhile is seen next time.
        let now = stamp(&self.path);
        if now.is_none() || now != last.0 {
            *last = (now, Arc::new(Revoked::read(&self.path)?));
        }
        Ok(last.1.clone())
    }
}

impl Revoked {
    /// Reads one list in DER, or any number of them in PEM.
    fn read(path: &Path) -> Result<Self, TlsError> {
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
    fn has(&self, certificate: &[u8]) -> bool {
        !self.0.is_empty() && x509::serial(certificate).is_none_or(|serial| self.0.contains(serial))
    }
}
