//! The open connections of users.

use crate::client::{BoxFuture, Client};
use crate::error::{ClientError, if_implemented};
use crate::proto::shards::{ConnectionsRequest, ConnectionsResponse};

impl Client {
    /// Lists a user's open connections on the node that answers; none if it runs an earlier version.
    pub fn user_connections(
        &self,
        user: &str,
    ) -> BoxFuture<'_, Result<Option<ConnectionsResponse>, ClientError>> {
        let request = ConnectionsRequest { user: user.into() };
        Box::pin(async move { if_implemented(self.admin_connections(request).await) })
    }
}
