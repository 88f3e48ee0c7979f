//! Fetches a long reply to a script's run from another node, in [pages](Step::Page).

use bytes::BytesMut;
use quorate_redis::cross_shard::{Grant, Step};
use quorate_redis::large::LARGE_TOTAL_BYTES_MAX;
use quorate_redis::{Refusal, Reply, Slot, wire};

use crate::Cluster;
use crate::attempt::{Attempt, Stop};

impl<C: Cluster> Attempt<'_, C> {
    /// The reply to a shard's last run, whose encoding has so many bytes.
    pub(crate) async fn fetch_pages(
        &mut self,
        shard: Slot,
        (grant, number): (Grant, u64),
        bytes: usize,
    ) -> Result<Reply, Stop> {
        // The reservation is for the longest reply, and lasts until the attempt ends. A command may have a shorter one anyway.
        if bytes > self.paged_bytes.max(LARGE_TOTAL_BYTES_MAX) {
            if !self.memory.as_mut().is_some_and(|memory| memory.resize(bytes)) {
                return Err(Stop::Reply(Reply::Refused(Refusal::ScriptMemory)));
            }
            self.paged_bytes = bytes;
        }
        let mut encoded = BytesMut::with_capacity(bytes);
        while encoded.len() < bytes {
            let offset = encoded.len() as u64;
            match self.ask(shard, Step::Page { grant, number, offset }).await? {
                Reply::Value(page) if !page.is_empty() => encoded.extend_from_slice(&page),
                _ => return Err(Stop::LockLost),
            }
        }
        let decode = move || wire::decode_reply(encoded.freeze()).ok();
        self.cluster.compute(decode).await.flatten().ok_or(Stop::LockLost)
    }
}
