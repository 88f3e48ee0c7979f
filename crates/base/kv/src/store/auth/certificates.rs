//! Applies the revocations of certificates.

use std::sync::Arc;

use prost::Message;

use super::records;
use super::table::AuthTable;
use crate::auth::certificates::{REVOKED_MAX, RevocationChange, RevokedCertificate};
use crate::error::Error;
use crate::store::Store;

impl AuthTable {
    /// The revoked certificates, in the order of their [ids](RevokedCertificate::id).
    pub fn revoked_certificates(&self) -> &Arc<Vec<RevokedCertificate>> {
        &self.revoked
    }

    fn find_revoked(&self, certificate: &RevokedCertificate) -> Result<usize, usize> {
        self.revoked.binary_search_by(|it| it.id().cmp(&certificate.id()))
    }
}

impl Store {
    pub(super) fn change_revocations(&mut self, change: &RevocationChange) -> Result<(), Error> {
        let RevocationChange { certificates, undoes } = change;
        if !certificates.iter().all(RevokedCertificate::is_valid) {
            return Err(Error::Unsupported("a serial number that is not hexadecimal, or too long"));
        }
        let new = certificates.iter().filter(|it| self.auth.find_revoked(it).is_err());
        if !undoes && self.auth.revoked.len() + new.count() > REVOKED_MAX {
            return Err(Error::Unsupported(
                "more than 4,096 revoked certificates; undo the revocations of expired ones",
            ));
        }
        self.count_change();
        for certificate in certificates {
            self.set_revoked(certificate, !undoes);
        }
        Ok(())
    }

    pub(super) fn set_revoked(&mut self, certificate: &RevokedCertificate, is_revoked: bool) {
        let (key, place) =
            (records::revocation_key(certificate), self.auth.find_revoked(certificate));
        let revoked = Arc::make_mut(&mut Arc::make_mut(&mut self.auth).revoked);
        match place {
            Err(at) if is_revoked => {
                revoked.insert(at, certificate.clone());
                self.pending.set(key, Some(certificate.encode_to_vec().into()));
            }
            Ok(at) if !is_revoked => {
                revoked.remove(at);
                self.pending.set(key, None);
            }
            _ => {}
        }
    }
}
