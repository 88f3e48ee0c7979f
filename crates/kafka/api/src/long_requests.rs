//! Serves the requests that are too long to be held in memory whole.
//!
//! After a stall, a producer puts a batch for each partition into one request of up to 100 MiB. Such a request is read and
//! appended in *parts*, one after the other, so it succeeds with any memory budget. A batch that is too large by itself is
//! skipped, and gets an error. If the connection ends meanwhile, the earlier parts are written: no reply promises otherwise.

mod fields;

use std::future::ready;
use std::mem::take;
use std::sync::Arc;

use quorate_frontend::memory::MEMORY_WITHIN;
use quorate_kafka_wire::ApiKey;
use quorate_kafka_wire::messages::{
    CopiedPartitionResult, CopyRecordsResponse, PartitionProduceData, PartitionProduceResponse,
    ProduceRequest, ProduceResponse, TopicProduceData, TopicProduceResponse,
};

use crate::apis::{self, Replying};
use crate::context::{Context, ITEM_BYTES, Reply, Session};
use crate::errors::{Close, Refused};
use crate::produce;
use crate::sizes::BatchLimit;
pub(crate) use fields::FieldStream;

/// The longest request that is read whole, and the longest part of several batches. A small budget lowers both.
const WHOLE_BYTES_MAX: usize = 32 << 20;
const PART_BYTES_MAX: usize = 16 << 20;

/// A Produce request that is being read.
struct PartedProduce<'a> {
    cx: Context,
    fields: FieldStream<'a>,
    /// The batches that were read, and are not sent yet.
    part: ProduceRequest,
    /// For how many further bytes the part has memory.
    room_bytes: usize,
    response: ProduceResponse,
}

/// Whether a request of this length is served here.
pub(crate) fn is_long(session: &Session, length: usize) -> bool {
    length > WHOLE_BYTES_MAX.min(session.service.request_memory.bytes() / 2)
}

/// Reads a long request, and begins it. The connection must have no other request in flight.
pub(crate) async fn begin(
    session: &Arc<Session>,
    mut fields: FieldStream<'_>,
) -> Result<Replying, Close> {
    let header = fields.header().await?;
    let (api, length) = (apis::find(&header)?, fields.left_bytes());
    session.confirm().await?;
    let mut cx = Context::new(session.clone(), header);
    cx.await_quota(api.key, length).await?;
    // The time of this request is mostly a wait for its bytes.
    cx.timer = None;
    let limit = BatchLimit::of(&cx, &cx.node().cached_catalog());
    if api.key == ApiKey::Produce {
        let (part, response) = (ProduceRequest::default(), ProduceResponse::default());
        let reply = PartedProduce { cx, fields, part, room_bytes: 0, response }.run(limit).await;
        return Ok(Box::pin(ready(Ok::<_, Close>(reply?))));
    }
    // `quorate topic follow` sends a large batch in a request of its own, so a copy needs no parts.
    match limit.check(length) {
        Err(refused) if length > session.service.request_memory.bytes() => {
            let reply = refuse_copy(cx, fields, refused).await;
            Ok(Box::pin(ready(Ok::<_, Close>(reply?))))
        }
        _ => {
            let body = fields.bytes(length).await?;
            (api.begin)(cx, body).await
        }
    }
}

impl PartedProduce<'_> {
    async fn run(mut self, limit: BatchLimit) -> Result<Option<Reply>, Close> {
        self.part.transactional_id = self.fields.string().await?;
        self.part.acks = self.fields.i16().await?;
        self.part.timeout_ms = self.fields.i32().await?;
        for _ in 0..self.fields.count().await? {
            let name = self.fields.string().await?.unwrap_or_default();
            let partitions = self.fields.count().await?;
            let held = self.cx.reply_memory().bytes();
            self.cx.reserve(held.max(self.fields.items() * ITEM_BYTES))?;
            for _ in 0..partitions {
                let index = self.fields.i32().await?;
                let length = self.fields.length().await?;
                match limit.check(length) {
                    Ok(()) => self.read_batch(&name, index, length).await?,
                    Err(refused) => {
                        self.append_part().await?;
                        self.fields.skip(length).await?;
                        self.refuse_batch(&name, index, refused);
                    }
                }
                self.fields.skip_tags().await?;
            }
            self.fields.skip_tags().await?;
        }
        self.fields.skip(self.fields.left_bytes()).await?;
        self.append_part().await?;
        // Clients expect each topic once.
        self.response.responses.dedup_by(|later, earlier| {
            let is_same = later.name == earlier.name;
            if is_same {
                earlier.partition_responses.append(&mut later.partition_responses);
            }
            is_same
        });
        produce::reply(self.cx, self.part.acks, self.response).await
    }

    async fn read_batch(&mut self, name: &str, index: i32, length: usize) -> Result<(), Close> {
        if length > self.room_bytes {
            // The request holds no memory while it waits for more, so no two requests wait for each other.
            self.append_part().await?;
            let pool_bytes = self.fields.memory.pool().bytes();
            self.room_bytes = length.max(PART_BYTES_MAX.min(pool_bytes / 8));
            // The records are copied into entries. Raft's window does not bound the frames of a single long entry.
            let copies = if length > PART_BYTES_MAX { 4 } else { 2 };
            let bytes = pool_bytes.min(copies * self.room_bytes);
            self.fields.memory.wait_for(bytes, MEMORY_WITHIN).await?;
        }
        self.room_bytes -= length;
        let data = PartitionProduceData { index, records: Some(self.fields.bytes(length).await?) };
        let topics = &mut self.part.topic_data;
        match topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partition_data.push(data),
            None => topics.push(TopicProduceData { name: name.into(), partition_data: vec![data] }),
        }
        Ok(())
    }

    /// Sends the part to its partitions, awaits their answers, and frees its memory.
    async fn append_part(&mut self) -> Result<(), Close> {
        let topic_data = take(&mut self.part.topic_data);
        if !topic_data.is_empty() {
            self.cx.session.confirm().await?;
            let part = ProduceRequest { topic_data, ..self.part.clone() };
            let sent = produce::send_all(&self.cx, part).await;
            sent.finish(&self.cx, &mut self.response).await;
        }
        self.room_bytes = 0;
        self.fields.memory.shrink_to(0);
        Ok(())
    }

    fn refuse_batch(&mut self, name: &str, index: i32, refused: Refused) {
        let (error_code, error_message) = self.cx.report(Some(refused));
        self.cx.audit("Produce", name).finish(error_code);
        let answer =
            PartitionProduceResponse { index, error_code, error_message, ..Default::default() };
        let topic = TopicProduceResponse { name: name.into(), partition_responses: vec![answer] };
        self.response.responses.push(topic);
    }
}

async fn refuse_copy(
    cx: Context,
    mut fields: FieldStream<'_>,
    refused: Refused,
) -> Result<Option<Reply>, Close> {
    let _timeout_ms = fields.i32().await?;
    let count = fields.count().await?;
    fields.skip(fields.left_bytes()).await?;
    cx.admit_items(count)?;
    let (error_code, error_message) = cx.report(Some(refused));
    let result = CopiedPartitionResult { error_code, error_message, end_offset: -1 };
    cx.reply(&CopyRecordsResponse { partitions: vec![result; count] })
}
