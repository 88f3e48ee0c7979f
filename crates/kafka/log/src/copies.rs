//! Records of another cluster, which keep their offsets: see [`Command::Copy`](crate::Command::Copy).
//!
//! The end offset is all the state that a copy needs. Batches are appended only where they belong, so a repeated or late entry
//! changes nothing, and two copiers may run at one time.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kafka_wire::batch;

use crate::batch::Batch;
use crate::entry::Append;
use crate::log::{Log, Stamp};
use crate::settings::Settings;
use crate::store::Folder;
use crate::{Refusal, Reply};

/// A stretch of a partition of another cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Stretch {
    /// The source's start offset.
    #[prost(int64, tag = "1")]
    pub start_offset: i64,
    /// Where the stretch begins.
    #[prost(int64, tag = "2")]
    pub base_offset: i64,
    /// What [`batch::copy`] has made of it.
    #[prost(bytes = "bytes", tag = "3")]
    pub batches: Bytes,
}

/// The entry for a stretch.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Copied {
    #[prost(message, required, tag = "1")]
    pub(crate) stretch: Stretch,
    /// The leader's settings, without a batch.
    #[prost(message, required, tag = "2")]
    append: Append,
}

impl Copied {
    pub(crate) fn new(stretch: Stretch, settings: &Settings, next_producer: i64) -> Self {
        let Settings { segment_bytes, segment_ms, .. } = *settings;
        let append = Append { segment_bytes, segment_ms, next_producer, ..Append::default() };
        Copied { stretch, append }
    }
}

impl Stretch {
    /// Its batches; none unless they follow each other from the base offset on, and have no producers.
    pub(crate) fn split(&self) -> Option<Vec<Bytes>> {
        let (mut next, mut batches) = (self.base_offset, Vec::new());
        for batch in batch::split(&self.batches) {
            let (_, bytes) = batch.ok()?;
            let header = Batch::header_of(bytes)?;
            if header.base_offset != next || header.producer_id >= 0 {
                return None;
            }
            next = header.last_offset().checked_add(1)?;
            batches.push(self.batches.slice_ref(bytes));
        }
        Some(batches)
    }
}

impl Log {
    pub(crate) fn copy(
        &mut self,
        Copied { stretch, append }: Copied,
        stamp: Stamp,
        folder: &Arc<Folder>,
        mutants: Mutants,
    ) -> Result<Reply, Refusal> {
        let batches = stretch.split().ok_or(Refusal::InvalidRecord)?;
        // The source has deleted the offsets in between.
        if self.end_offset < stretch.base_offset && stretch.base_offset <= stretch.start_offset {
            self.end_offset = stretch.base_offset;
        }
        if self.end_offset == stretch.base_offset {
            self.trim(Some(stretch.start_offset.clamp(0, self.end_offset)))?;
            for batch in batches {
                self.append(Append { batch, ..append.clone() }, stamp, folder, mutants)?;
            }
        }
        Ok(Reply::Copied { end_offset: self.end_offset })
    }
}
