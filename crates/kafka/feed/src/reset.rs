//! The record with which a restarted feed begins in each partition. It tells a consumer to drop the keys that it has.
//!
//! A partition takes nothing of an earlier feed once it has a delivery of a later one. Every relay writes this record before
//! any other, so the record stands exactly between the two feeds. It has a source of its own, and so appears once.

use bytes::Bytes;
use quorate_kafka_catalog::FeedEntry;
use quorate_kafka_keyspace::KafkaClient;

use crate::delivery::{FeedRecord, FeedWriter, LiveFeed};
use crate::{Interruption, json};

/// No shard of Redis keys has this number.
const SOURCE: u32 = u32::MAX;
/// The position of the record, and the first partition's cursor once all partitions have the record.
const RECORD: Bytes = Bytes::from_static(&[1]);
const EVERYWHERE: Bytes = Bytes::from_static(&[2]);

/// Gives the record to each partition that lacks it, if the feed has replaced another.
pub(crate) async fn write(node: &KafkaClient, feed: &FeedEntry) -> Result<(), Interruption> {
    if is_written(node, feed).await? {
        return Ok(());
    }
    let (topic, mut writer) = (LiveFeed::of(node, feed.id).await?, FeedWriter::new(feed, SOURCE));
    let (value, time_ms) = (json::reset(feed.id), node.cluster_time().0);
    writer.write(&topic, &[FeedRecord { position: RECORD, key: None, value, time_ms }]).await?;
    writer.mark(&topic, &EVERYWHERE).await.map(drop)
}

/// Whether all partitions are known to have the record, or need none.
pub(crate) async fn is_written(node: &KafkaClient, feed: &FeedEntry) -> Result<bool, Interruption> {
    Ok(feed.replaces == 0 || LiveFeed::of(node, feed.id).await?.peek(SOURCE).await? == EVERYWHERE)
}
