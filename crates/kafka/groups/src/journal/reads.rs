//! Reads the journal in pages of bounded cost.

use quorate_engine::EngineError;

use super::{Change, Page, ReadJournal, Stored, change_keys, position_in};
use crate::offsets::{offset_in, partition_in};
use crate::store::{OFFSET, Store, decode, take_name};
use crate::{Refusal, Reply};

/// A page ends with the change that reaches this size.
const PAGE_BYTES_MAX: u32 = 64 << 10;
/// The most keys that one read visits. The engine passes over dropped changes until it has compacted its own files.
const VISITS_MAX: usize = 4096;

impl Store {
    pub(crate) fn read_journal(&self, read: &ReadJournal) -> Result<Reply, EngineError> {
        if !self.journal.has_reached(read.from) {
            return Ok(Reply::Refused(Refusal::OFFSET_OUT_OF_RANGE));
        }
        let end = self.journal.progress.end;
        let mut page = Page { changes: Vec::new(), next: end, end };
        let mut room = read.bytes_max.min(PAGE_BYTES_MAX) as usize;
        for (visits, found) in self.table.pass(change_keys(read.from..end)).enumerate() {
            let (key, record) = found?;
            let position = position_in(&key)?;
            if room == 0 || visits == VISITS_MAX {
                page.next = position;
                break;
            }
            if let Some(record) = record {
                room = room.saturating_sub(record.len());
                page.changes.push(change_in(position, &record)?);
            }
        }
        Ok(Reply::Page(page))
    }
}

fn change_in(position: u64, record: &[u8]) -> Result<Change, EngineError> {
    let Stored { key, value, appended_at_ms, happened_at_ms, .. } = decode(record)?;
    let group = take_name(&mut key.get(1..).unwrap_or_default())?;
    let mut change =
        Change { position, appended_at_ms, happened_at_ms, group, ..Change::default() };
    if key.first() == Some(&OFFSET) {
        change.partition = Some(partition_in(&key)?);
        change.offset = value.map(|it| offset_in(&key, &it)).transpose()?;
    } else {
        change.generation = value.map(|it| decode(&it)).transpose()?;
    }
    Ok(change)
}
