//! The certificates that the cluster refuses.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::{RevokedCertificate, RevokedCertificatesRequest};

impl Client {
    /// Lists the revoked certificates.
    pub fn revoked_certificates(
        &self,
    ) -> BoxFuture<'_, Result<Vec<RevokedCertificate>, ClientError>> {
        Box::pin(async move {
            Ok(self.admin_revoked_certificates(RevokedCertificatesRequest {}).await?.certificates)
        })
    }
}
