//! A backup as it arrives from a node.

use std::time::Duration;

use tonic::{Code, Streaming};

use crate::client::BoxFuture;
use crate::error::ClientError;
use crate::proto::etcdserverpb::SnapshotResponse;

/// A backup that is being received.
pub struct Snapshot {
    pub(crate) pieces: Streaming<SnapshotResponse>,
    pub(crate) endpoint: String,
    pub(crate) timeout: Duration,
}

impl Snapshot {
    /// The next piece; none after the last.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot be awaited")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Option<SnapshotResponse>, ClientError>> {
        Box::pin(async move {
            match tokio::time::timeout(self.timeout, self.pieces.message()).await {
                Ok(Ok(piece)) => Ok(piece),
                Ok(Err(status)) => Err(ClientError::from_status(&self.endpoint, &status)),
                Err(_) => {
                    let message =
                        format!("nothing more came within {} ms", self.timeout.as_millis());
                    Err(ClientError::Refused {
                        endpoint: self.endpoint.clone(),
                        code: Code::DeadlineExceeded,
                        message,
                    })
                }
            }
        })
    }
}
