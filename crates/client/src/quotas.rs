//! The quotas of users.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{ClientQuota, QuotasRequest, SetQuotaRequest};

impl Client {
    /// Replaces a user's quota. A request without rates removes it.
    pub fn set_quota(&self, request: SetQuotaRequest) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let set = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).set_quota(request).await }
            };
            self.change(set).await.map(|_| ())
        })
    }

    /// Lists the quotas of all users and client ids.
    pub fn quotas(&self) -> BoxFuture<'_, Result<Vec<ClientQuota>, ClientError>> {
        Box::pin(async move {
            let list = |connection| async move {
                ShardsClient::new(connection).quotas(QuotasRequest {}).await
            };
            Ok(self.ask(list).await?.quotas)
        })
    }
}
