//! Roles on all APIs, and all users and roles as one list.

use crate::client::{BoxFuture, Client};
use crate::endpoint::ANSWER_BYTES_MAX;
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{
    ApplyAccessRequest, ApplyAccessResponse, ChangeRoleRequest, ChangeUserResponse,
    DescribeRoleRequest, DescribeRoleResponse, ExportAccessRequest, ExportAccessResponse,
};

impl Client {
    /// Grants or revokes a role's rights on all APIs in one step.
    pub fn change_role(
        &self,
        request: ChangeRoleRequest,
    ) -> BoxFuture<'_, Result<ChangeUserResponse, ClientError>> {
        Box::pin(async move {
            let call = |connection| {
                let mut service =
                    ShardsClient::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
                let request = request.clone();
                async move { service.change_role(request).await }
            };
            self.change(call).await
        })
    }

    /// Lists a role's grants on all APIs, and its groups.
    pub fn describe_role(
        &self,
        request: DescribeRoleRequest,
    ) -> BoxFuture<'_, Result<DescribeRoleResponse, ClientError>> {
        Box::pin(async move {
            let call = |connection| {
                let mut service =
                    ShardsClient::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
                let request = request.clone();
                async move { service.describe_role(request).await }
            };
            self.ask(call).await
        })
    }

    /// Makes users, roles and grants equal to a list in one step, or only tells the difference.
    pub fn apply_access(
        &self,
        request: ApplyAccessRequest,
    ) -> BoxFuture<'_, Result<ApplyAccessResponse, ClientError>> {
        Box::pin(async move {
            let call = |connection| {
                let mut service =
                    ShardsClient::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
                let request = request.clone();
                async move { service.apply_access(request).await }
            };
            self.change(call).await
        })
    }

    /// Lists all users, roles and grants.
    pub fn export_access(
        &self,
        request: ExportAccessRequest,
    ) -> BoxFuture<'_, Result<ExportAccessResponse, ClientError>> {
        Box::pin(async move {
            let call = |connection| {
                let mut service =
                    ShardsClient::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
                async move { service.export_access(request).await }
            };
            self.ask(call).await
        })
    }
}
