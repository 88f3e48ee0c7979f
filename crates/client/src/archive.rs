//! The settings and the state of the continuous backup.

use tonic::Code;

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::shards_client::ShardsClient;
use crate::proto::shards::{ArchiveRequest, ArchiveResponse, SetArchiveRequest};

impl Client {
    /// Starts, changes or stops the continuous backup. The node may wait 20 s for the store, so allow a longer timeout.
    pub fn set_archive(
        &self,
        request: SetArchiveRequest,
    ) -> BoxFuture<'_, Result<ArchiveResponse, ClientError>> {
        Box::pin(async move {
            let set = |connection| {
                let request = request.clone();
                async move { ShardsClient::new(connection).set_archive(request).await }
            };
            self.change(set).await
        })
    }

    /// The state of the archive, as one node knows it. It is off at an etcd, and at a node of an earlier release.
    pub fn archive(&self) -> BoxFuture<'_, Result<ArchiveResponse, ClientError>> {
        self.ask_archive(ArchiveRequest { check: false })
    }

    /// The same, after the node has checked the newest point against the store. That may take 50 s, so allow a longer timeout.
    pub fn check_archive(&self) -> BoxFuture<'_, Result<ArchiveResponse, ClientError>> {
        self.ask_archive(ArchiveRequest { check: true })
    }

    fn ask_archive(
        &self,
        request: ArchiveRequest,
    ) -> BoxFuture<'_, Result<ArchiveResponse, ClientError>> {
        Box::pin(async move {
            let call =
                |connection| async move { ShardsClient::new(connection).archive(request).await };
            match self.ask(call).await {
                Err(ClientError::Refused { code: Code::Unimplemented, .. }) => {
                    Ok(ArchiveResponse::default())
                }
                answer => answer,
            }
        })
    }
}
