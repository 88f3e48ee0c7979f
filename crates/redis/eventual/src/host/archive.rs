//! The eventual keys of one node in the archive: a view as in a backup, and then the records of the node's log.
//!
//! A restore replays each member's records before it merges the members. A merge of the records themselves would keep the hints
//! that a member has deleted, and those would bring keys back whose tombstones are gone.

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_engine::{AnyEngine, Engine, EngineError};
use quorate_eventual::Record;
use quorate_multiraft::Host;
use quorate_multiraft::archive::{ArchivedGroups, LogPosition};
use quorate_multiraft::backup::{Exported, StateInfo};
use quorate_multiraft::model::Digest;
use quorate_multiraft::replay::{DigestProbe, GroupHistory};

use super::EventualHost;
use super::backup::{await_disk, batches, damaged, view_of};
use crate::EVENTUAL;

impl ArchivedGroups for EventualHost {
    fn positions(&self, host: &Host) -> Vec<LogPosition> {
        let usable = self.machine.as_ref().filter(|_| self.is_active).zip(self.export());
        Vec::from_iter(usable.map(|(machine, view)| {
            host.archive.guest_position(view.info.bytes, machine.stats().counters.resets)
        }))
    }

    fn view(&mut self, group: GroupId, host: &Host, _: fn(&[u8]) -> Bytes) -> Option<Exported> {
        let mut view = (group == EVENTUAL).then(|| self.export())??;
        view.info = self.positions(host).pop()?.state;
        Some(view.with_digest(digest_of(self.machine.as_ref()?.engine())))
    }
}

/// Rebuilds one member's keys in an empty scratch engine. Returns a view whose chunks [`restore`](crate::restore) takes.
///
/// # Errors
/// If the base or the records cannot be read, are damaged, or cannot be written.
pub fn replay_archived(
    engine: &mut AnyEngine,
    history: GroupHistory<'_>,
) -> Result<Exported, EngineError> {
    let GroupHistory { base_index: mut index, base, last_index, entries_after, pause, probe } =
        history;
    for batch in batches(base) {
        quorate_eventual::import(engine, batch?)?;
        await_disk(engine, pause)?;
    }
    DigestProbe::pass(probe, index, &mut || digest_of(engine))?;
    while index < last_index {
        for entry in entries_after(index)? {
            let record = Record::decode(entry.payload).map_err(|_| damaged())?;
            engine.write(&mut record.element_changes());
            await_disk(engine, pause)?;
            index = index.next();
            DigestProbe::pass(probe, index, &mut || digest_of(engine))?;
        }
    }
    Ok(view_of(engine, StateInfo::default()))
}

fn digest_of(engine: &AnyEngine) -> Digest {
    let view = engine.view();
    Box::new(move || quorate_eventual::digest(&view))
}
