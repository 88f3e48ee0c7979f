//! One user's rights on all APIs.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{
    ChangeUserRequest, ChangeUserResponse, CheckUserRequest, CheckUserResponse,
    DescribeUserRequest, DescribeUserResponse,
};

impl Client {
    /// Grants or revokes rights, or deletes a user, on all APIs in one step.
    pub fn change_user(
        &self,
        request: ChangeUserRequest,
    ) -> BoxFuture<'_, Result<ChangeUserResponse, ClientError>> {
        Box::pin(async move {
            let change = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).change_user(request).await }
            };
            self.change(change).await
        })
    }

    /// Lists a user's rights on all APIs.
    pub fn describe_user(
        &self,
        request: DescribeUserRequest,
    ) -> BoxFuture<'_, Result<DescribeUserResponse, ClientError>> {
        Box::pin(async move {
            let describe = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).describe_user(request).await }
            };
            self.ask(describe).await
        })
    }

    /// Says whether a user's request would be allowed, and by which grants.
    pub fn check_user(
        &self,
        request: CheckUserRequest,
    ) -> BoxFuture<'_, Result<CheckUserResponse, ClientError>> {
        Box::pin(async move {
            let check = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).check_user(request).await }
            };
            self.ask(check).await
        })
    }
}
