//! The quotas of users.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::{ClientQuota, QuotasRequest, SetQuotaRequest};

impl Client {
    /// Replaces a user's quota. A request without rates removes it.
    pub fn set_quota(&self, request: SetQuotaRequest) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move { self.admin_set_quota(request).await.map(|_| ()) })
    }

    /// Lists the quotas of all users and client ids.
    pub fn quotas(&self) -> BoxFuture<'_, Result<Vec<ClientQuota>, ClientError>> {
        Box::pin(async move { Ok(self.admin_quotas(QuotasRequest {}).await?.quotas) })
    }
}
