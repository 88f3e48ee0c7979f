//! The records of a change feed. One entry appends them and moves the *cursor* of their source, so they appear exactly once.
//!
//! A cursor is opaque here. A delivery counts only if it begins where the partition's cursor is, and the reply always has the
//! cursor. So a delivery that is repeated, late, or from a second sender changes nothing, and its sender learns where to go on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Mutants, UnixMillis};
use quorate_kafka_wire::batch::set_log_append_time;

use crate::Reply;
use crate::batch::Batch;
use crate::log::{Log, Stamp};
use crate::settings::Settings;
use crate::store::Folder;

/// One source of one feed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Source {
    /// The feed's id. A later feed of a topic has a higher one.
    #[prost(uint64, tag = "1")]
    pub feed: u64,
    /// Tells the feed's sources apart.
    #[prost(uint32, tag = "2")]
    pub number: u32,
}

/// What a source has for a partition between two cursors.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Delivery {
    /// Where the records come from.
    #[prost(message, required, tag = "1")]
    pub source: Source,
    /// The cursor that the partition must have. It is empty at first.
    #[prost(bytes = "bytes", tag = "2")]
    pub from: Bytes,
    /// The cursor that it gets.
    #[prost(bytes = "bytes", tag = "3")]
    pub to: Bytes,
    /// One record batch, or nothing.
    #[prost(bytes = "bytes", tag = "4")]
    pub batch: Bytes,
}

/// The cursors of the latest feed that has written to a partition.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cursors {
    #[prost(uint64, tag = "1")]
    feed: u64,
    #[prost(btree_map = "uint32, bytes", tag = "2")]
    by_source: BTreeMap<u32, Vec<u8>>,
}

/// The entry for a delivery. The other fields are those of an append.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Deliver {
    #[prost(message, required, tag = "1")]
    delivery: Delivery,
    #[prost(uint64, tag = "2")]
    segment_bytes: u64,
    #[prost(uint64, tag = "3")]
    segment_ms: u64,
}

impl Cursors {
    /// The cursor of a source; none if a later feed has taken the topic.
    pub fn of(&self, source: Source) -> Option<Bytes> {
        let own = self.by_source.get(&source.number).filter(|_| source.feed == self.feed);
        (source.feed >= self.feed).then(|| own.cloned().unwrap_or_default().into())
    }

    /// Moves a cursor, and returns whether the delivery's records are to be appended.
    pub fn take(&mut self, Delivery { source, from, to, .. }: &Delivery, mutants: Mutants) -> bool {
        let is_next = |cursor: Bytes| cursor == from || mutants.has("ignores_the_cursor_of_a_feed");
        if !self.of(*source).is_some_and(is_next) {
            return false;
        }
        if source.feed > self.feed {
            *self = Cursors { feed: source.feed, by_source: BTreeMap::new() };
        }
        self.by_source.insert(source.number, to.to_vec());
        true
    }
}

impl Deliver {
    pub(crate) fn new(mut delivery: Delivery, settings: &Settings, now: UnixMillis) -> Self {
        if settings.has_append_time {
            let mut stamped = delivery.batch.to_vec();
            if set_log_append_time(&mut stamped, now.0.try_into().unwrap_or(i64::MAX)).is_ok() {
                delivery.batch = stamped.into();
            }
        }
        Deliver { delivery, segment_bytes: settings.segment_bytes, segment_ms: settings.segment_ms }
    }
}

impl Log {
    /// The id of the latest feed that has written to the partition, or 0.
    pub(crate) fn latest_feed(&self) -> u64 {
        self.cursors.as_ref().map_or(0, |it| it.feed)
    }

    pub(crate) fn cursor(&self, source: Source) -> Reply {
        Reply::Cursor(self.cursors.as_ref().map_or(Some(Bytes::new()), |it| it.of(source)))
    }

    /// A batch that cannot be read moves no cursor.
    pub(crate) fn deliver(
        &mut self,
        Deliver { delivery, segment_bytes, segment_ms }: Deliver,
        stamp: Stamp,
        folder: &Arc<Folder>,
        mutants: Mutants,
    ) -> Reply {
        let header = Batch::header_of(&delivery.batch);
        if (header.is_some() || delivery.batch.is_empty())
            && self.cursors.get_or_insert_default().take(&delivery, mutants)
            && let Some(header) = header
        {
            self.store(delivery.batch, &header, (segment_bytes, segment_ms), stamp, folder);
        }
        self.cursor(delivery.source)
    }
}
