//! The settings and the state of the continuous backup.

use crate::client::{BoxFuture, Client};
use crate::error::{ClientError, if_implemented};
use crate::proto::shards::{ArchiveRequest, ArchiveResponse};

impl Client {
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
            Ok(if_implemented(self.admin_archive(request).await)?.unwrap_or_default())
        })
    }
}
