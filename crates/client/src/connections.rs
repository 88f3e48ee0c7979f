//! The open connections of users.

use tonic::Code;

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{ConnectionsRequest, ConnectionsResponse};

impl Client {
    /// Lists a user's open connections on the node that answers; none if it runs an earlier version.
    pub fn user_connections(
        &self,
        user: &str,
    ) -> BoxFuture<'_, Result<Option<ConnectionsResponse>, ClientError>> {
        let request = ConnectionsRequest { user: user.into() };
        Box::pin(async move {
            let list = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).connections(request).await }
            };
            match self.ask(list).await {
                Err(ClientError::Refused { code: Code::Unimplemented, .. }) => Ok(None),
                answer => answer.map(Some),
            }
        })
    }
}
