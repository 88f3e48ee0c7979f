//! The certificates that the cluster refuses.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{
    RevokeCertificatesRequest, RevokeCertificatesResponse, RevokedCertificate,
    RevokedCertificatesRequest,
};

impl Client {
    /// Revokes certificates, or takes that back. The change is in force on the members that the answer does not name.
    pub fn revoke_certificates(
        &self,
        request: RevokeCertificatesRequest,
    ) -> BoxFuture<'_, Result<RevokeCertificatesResponse, ClientError>> {
        Box::pin(async move {
            let call = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).revoke_certificates(request).await }
            };
            self.change(call).await
        })
    }

    /// Lists the revoked certificates.
    pub fn revoked_certificates(
        &self,
    ) -> BoxFuture<'_, Result<Vec<RevokedCertificate>, ClientError>> {
        Box::pin(async move {
            let call = |connection| async move {
                ShardsClient::new(connection)
                    .revoked_certificates(RevokedCertificatesRequest {})
                    .await
            };
            Ok(self.ask(call).await?.certificates)
        })
    }
}
