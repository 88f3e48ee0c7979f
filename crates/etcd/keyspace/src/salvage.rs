//! A backup from the replicas on one node, for a cluster that has lost its majority.
//!
//! No replica can advance then, so each has applied the commits up to another revision. The backup ends before the first commit
//! that one of them lacks. It therefore has each write in all of its shards, or in none.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_engine::{Engine, EngineError, View};
use quorate_kv::request::{Event, KeyRange, LeaseId, Revision};
use quorate_kv::store::AuthDump;
use quorate_kv::store::dump::{Dump, Dumped, MEMORY_BYTES};
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::{FIRST_INDEX, ROOT};
use quorate_root::Root;
use quorate_root::backup::{Backup, Contents};

use crate::{KeyMap, Ranges};

/// The time to live of a lease that root has ended after the backup's revision. Its keys are still there, and must go.
const ENDED_TTL_SECONDS: i64 = 2;

/// The versions of one shard.
#[derive(Clone)]
struct Part<V> {
    keys: KeyRange,
    dump: Dump<V>,
    /// Its next change, once that is read.
    next: Option<Event>,
}

/// The leases and users of root, and the versions of all parts in the order of their revisions.
struct Salvaged<V> {
    root: Box<dyn Contents>,
    compacted: Revision,
    upto: Revision,
    unsurveyed: VecDeque<Part<V>>,
    parts: Vec<Part<V>>,
    /// The leases of all versions; none unless root is ahead of `upto`.
    bound: Option<BTreeSet<LeaseId>>,
}

impl<E: Engine> Ranges<E> {
    /// Has a backup of root read its keys from the replicas on this node alone.
    pub fn salvage(&mut self, backup: Backup, root: &mut Root<E>) -> Backup {
        let (directory, newest) = (root.directory(), backup.revision());
        let (mut parts, mut lost, mut upto) = (Vec::new(), Vec::new(), newest);
        for shard in directory.ranges() {
            let Some(keys) = directory.keys_of(shard.group()) else { continue };
            let Some(dump) = self.dump_of(shard, root) else {
                lost.push(keys);
                continue;
            };
            upto = upto.min(settled(shard, dump.revision, root));
            parts.push(Part { keys, dump, next: None });
        }
        let compacted = parts.iter().map(|part| part.dump.compact_revision);
        let compacted = compacted.fold(backup.compact_revision().min(upto), Revision::max);
        let (upto, memory_bytes) = (upto.max(compacted), MEMORY_BYTES / parts.len().max(1));
        let contents = move |root| -> Box<dyn Contents> {
            let part = |mut part: Part<E::View>| {
                part.dump.compact_revision = compacted;
                Part { dump: part.dump.within(memory_bytes), ..part }
            };
            let unsurveyed = parts.iter().cloned().map(part).collect();
            let bound = (upto < newest).then(BTreeSet::new);
            Box::new(Salvaged { root, compacted, upto, unsurveyed, parts: Vec::new(), bound })
        };
        backup.salvaged(upto, lost, Arc::new(contents))
    }

    /// A dump of a shard's replica, or of its parent's while the shard has none.
    fn dump_of(&mut self, shard: &ShardEntry, root: &mut Root<E>) -> Option<Dump<E::View>> {
        let mut dump = |group| {
            let replica = self.shards.get_mut(group)?;
            let is_usable = replica.applied() >= FIRST_INDEX && replica.why_unusable().is_none();
            is_usable.then(|| replica.state.store.dump())
        };
        dump(shard.group()).or_else(|| match shard.parent()? {
            ROOT => {
                let since = root.store().ledger()?.since();
                let mut own = root.store_mut().dump();
                own.revision = since;
                Some(own)
            }
            parent => dump(parent),
        })
    }
}

/// The last revision before a commit that a shard's state lacks, if that state has applied the commits up to `applied`.
fn settled<E: Engine>(shard: &ShardEntry, applied: Revision, root: &Root<E>) -> Revision {
    let groups = shard.parent().into_iter().chain([shard.group()]);
    let due = groups.filter_map(|group| root.store().ledger()?.commits_of(group.0, applied).next());
    due.map(|(revision, _)| Revision(revision.0 - 1)).min().unwrap_or(Revision::LAST)
}

impl<V: View + Send> Contents for Salvaged<V> {
    fn compact_revision(&self) -> Revision {
        self.compacted
    }

    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        let mut leases = self.root.leases()?;
        let known: BTreeSet<LeaseId> = leases.iter().map(|(id, _)| *id).collect();
        let ended = self.bound.iter().flatten().filter(|id| id.0 != 0 && !known.contains(id));
        leases.extend(ended.map(|id| (*id, ENDED_TTL_SECONDS)));
        Ok(leases)
    }

    fn auth(&self) -> AuthDump {
        self.root.auth()
    }

    fn survey(
        &mut self,
        records_max: usize,
        show: &mut dyn FnMut(&Event),
    ) -> Result<bool, EngineError> {
        let Some(Part { keys, dump, .. }) = self.unsurveyed.front_mut() else { return Ok(false) };
        let mut show_own = |event: &Event| {
            if event.kv.mod_revision <= self.upto && keys.holds(&event.kv.key) {
                if let Some(bound) = &mut self.bound {
                    bound.insert(event.kv.lease);
                }
                show(event);
            }
        };
        if !dump.survey(records_max, &mut show_own)? {
            self.parts.extend(self.unsurveyed.pop_front());
        }
        Ok(true)
    }

    fn next(&mut self, records_max: usize) -> Result<Dumped, EngineError> {
        while let Some(place) = self.parts.iter().position(|part| part.next.is_none()) {
            let part = &mut self.parts[place];
            match part.dump.next(records_max)? {
                Dumped::Change(event) if event.kv.mod_revision <= self.upto => {
                    part.next = Some(event).filter(|event| part.keys.holds(&event.kv.key));
                }
                Dumped::Change(_) | Dumped::All => drop(self.parts.remove(place)),
                Dumped::Nothing => return Ok(Dumped::Nothing),
            }
        }
        let revision = |part: &&mut Part<V>| part.next.as_ref().map(|it| it.kv.mod_revision);
        let oldest = self.parts.iter_mut().min_by_key(revision);
        Ok(oldest.and_then(|part| part.next.take()).map_or(Dumped::All, Dumped::Change))
    }
}
