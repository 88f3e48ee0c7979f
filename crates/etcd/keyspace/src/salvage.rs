//! A backup from whichever replicas are left, for a cluster or a shard that has lost its majority.
//!
//! Such replicas cannot advance, so each has applied the commits up to another revision. The backup ends before the first commit
//! that one of them may lack. It therefore has each write in all of its shards, or in none. Only if another replica is compacted
//! beyond that revision, the backup ends later, and its [`Gaps`] name the keys that are stale.
//!
//! The reserved prefix is often compacted further. Then only the reserved keys end later, and users' transactions stay whole.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use quorate_core::{GroupId, SortedSet};
use quorate_engine::EngineError;
use quorate_kv::request::{Event, KeyRange, LeaseId, Revision};
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::AuthDump;
use quorate_kv::store::dump::{Dump, Dumped, MEMORY_BYTES};
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::{FIRST_INDEX, ROOT};
use quorate_root::Root;
use quorate_root::backup::{Backup, Contents, Gaps, read_through};

use crate::read::ReadPoint;
use crate::remote::{Fetch, Merged};
use crate::{KeyMap, Ranges};

/// The time to live of a lease that root has ended after the backup's revision. Its keys are still there, and must go.
const ENDED_TTL_SECONDS: i64 = 2;

/// A copy of a shard's keys that a salvage can read.
#[derive(Clone)]
pub struct Source {
    /// The shard.
    pub group: GroupId,
    /// The space that it occupies on this node.
    pub bytes: u64,
    /// It has applied all commits up to this revision.
    applied: Revision,
    compacted: ReadPoint,
    open: Arc<dyn Fn(Wanted) -> Box<dyn Contents> + Send + Sync>,
    /// What `open` reads, if that is the shard's only copy.
    only_copy: Option<Arc<Dump>>,
    /// The ranges in which damage has taken keys, if it goes around damage.
    damaged: Option<Vec<KeyRange>>,
}

/// The versions that are read of a source. It may give more.
struct Wanted {
    keys: KeyRange,
    compacted: ReadPoint,
    upto: Revision,
    memory_bytes: usize,
}

/// The versions of one shard.
struct Part {
    keys: KeyRange,
    contents: Box<dyn Contents>,
    /// Its next change, once that is read.
    next: Option<Event>,
}

/// The leases and users of root, and the versions of all parts in the order of their revisions.
struct Salvaged {
    root: Box<dyn Contents>,
    compacted: ReadPoint,
    upto: Revision,
    unsurveyed: VecDeque<Part>,
    parts: Vec<Part>,
    /// The leases of all versions; none unless root is ahead of some part.
    bound: Option<SortedSet<LeaseId>>,
}

impl Source {
    /// A shard that other members serve, and that keeps as much history as this backup of root.
    pub fn remote(group: GroupId, root: &Backup, fetch: Fetch) -> Self {
        let compacted = ReadPoint {
            revision: root.compact_revision(),
            prefix_compaction: root.prefix_compaction(),
        };
        let open = move |Wanted { keys, compacted, upto, memory_bytes }| -> Box<dyn Contents> {
            Box::new(Merged::of_range(keys, (compacted, upto), memory_bytes, fetch.clone()))
        };
        let (applied, open) = (Revision::LAST, Arc::new(open));
        Source { group, bytes: 0, applied, compacted, open, only_copy: None, damaged: None }
    }

    fn local(group: GroupId, dump: Dump, bytes: u64) -> Self {
        let applied = dump.revision;
        let compacted = ReadPoint {
            revision: dump.compact_revision,
            prefix_compaction: dump.prefix_compaction,
        };
        let open = move |wanted: Wanted| -> Box<dyn Contents> {
            let mut dump = dump.clone().within(wanted.memory_bytes);
            dump.compact_revision = wanted.compacted.revision;
            dump.prefix_compaction = wanted.compacted.prefix_compaction;
            Box::new(dump)
        };
        Source {
            group,
            bytes,
            applied,
            compacted,
            open: Arc::new(open),
            only_copy: None,
            damaged: None,
        }
    }

    /// This source if it is sound, or what is left of an only copy. Don't call this in an event loop.
    pub(crate) fn or_what_is_left(self) -> Option<Self> {
        if self.check().is_ok() {
            return Some(self);
        }
        let (dump, lost) = self.only_copy?.without_damage().ok()??;
        let left = Source { damaged: Some(lost), ..Source::local(self.group, dump, self.bytes) };
        left.check().is_ok().then_some(left)
    }

    /// Reads all of it. Don't call this in an event loop.
    ///
    /// # Errors
    /// What could not be read.
    pub fn check(&self) -> Result<(), EngineError> {
        let (compacted, upto) = (self.compacted, self.applied);
        read_through((self.open)(Wanted {
            keys: KeyRange::all(),
            compacted,
            upto,
            memory_bytes: MEMORY_BYTES,
        }))
    }
}

impl Ranges {
    /// Views of the usable replicas on this node.
    pub fn sources(&mut self) -> Vec<Source> {
        let groups: Vec<GroupId> = self.shards.infos(None).map(|info| info.group).collect();
        let source = |group| {
            let replica = self.shards.get_mut(group)?;
            let is_usable = replica.applied() >= FIRST_INDEX && replica.why_unusable().is_none();
            is_usable.then(|| {
                let dump = replica.state.store.dump();
                let only_copy = replica.is_only_copy().then(|| Arc::new(dump.clone()));
                Source { only_copy, ..Source::local(group, dump, replica.occupied_bytes()) }
            })
        };
        groups.into_iter().filter_map(source).collect()
    }
}

/// Has a backup of root read the keys of each shard from the newest of these sources.
pub fn salvage(backup: Backup, root: &mut Root, sources: &[Source]) -> Backup {
    let (directory, newest) = (root.directory(), backup.revision());
    let (mut parts, mut lost) = (Vec::new(), Vec::new());
    for shard in directory.ranges() {
        let Some(keys) = directory.keys_of(shard.group()) else { continue };
        match source_of(shard, root, sources) {
            Some(source) => parts.push((keys, settled(shard, source.applied, root), source)),
            None => lost.push(keys),
        }
    }
    let upto = parts.iter().map(|(_, settled, _)| *settled).fold(newest, Revision::min);
    let compacted = parts.iter().map(|(.., source)| source.compacted.revision);
    let compacted = compacted.fold(backup.compact_revision().min(upto), Revision::max);
    let of_prefix = parts.iter().filter(|(keys, ..)| reserved::meets(keys));
    let prefix_compaction =
        of_prefix.map(|(.., source)| source.compacted.prefix_compaction).max().unwrap_or_default();
    let upto = upto.max(compacted);
    let end = prefix_compaction.of_all_keys(upto);
    let compacted = ReadPoint { revision: compacted, prefix_compaction };
    let memory_bytes = MEMORY_BYTES / parts.len().max(1);
    let stale = parts.iter().filter(|(_, settled, _)| *settled < end);
    let stale = stale.filter_map(|(keys, settled, _)| {
        let keys = if *settled < upto { keys.clone() } else { keys.within(&reserved::keys())? };
        Some((keys, *settled))
    });
    let stale = stale.collect();
    let is_behind = upto < newest || parts.iter().any(|(_, settled, _)| *settled < end);
    let damaged = parts.iter().filter_map(|(keys, _, source)| {
        Some(Vec::from_iter(source.damaged.as_ref()?.iter().filter_map(|it| it.within(keys))))
    });
    let damaged = damaged.reduce(|all, more| [all, more].concat());
    let gaps = Gaps { lost, stale, missing: (upto < newest).then_some((upto, newest)), damaged };
    let contents = move |root| -> Box<dyn Contents> {
        let part = |(keys, _, source): &(KeyRange, Revision, Source)| {
            let wanted = Wanted { keys: keys.clone(), compacted, upto: end, memory_bytes };
            Part { keys: keys.clone(), contents: (source.open)(wanted), next: None }
        };
        let unsurveyed = parts.iter().map(part).collect();
        let bound = is_behind.then(SortedSet::new);
        Box::new(Salvaged { root, compacted, upto, unsurveyed, parts: Vec::new(), bound })
    };
    backup.salvaged(end, gaps, Arc::new(contents))
}

/// The newest source of a shard. While the shard has none, that of its parent, or of a group that its recovery keeps.
fn source_of(shard: &ShardEntry, root: &mut Root, sources: &[Source]) -> Option<Source> {
    let newest =
        |group| sources.iter().filter(|it| it.group == group).max_by_key(|it| it.applied).cloned();
    shard.all_groups().filter_map(newest).max_by_key(|it| it.group).or_else(|| {
        match shard.parent()? {
            ROOT => {
                let since = root.store().ledger()?.since();
                let mut own = root.store_mut().dump();
                own.revision = since;
                Some(Source::local(ROOT, own, 0))
            }
            parent => newest(parent),
        }
    })
}

/// The last revision before a commit that a shard's state may lack, if that state has applied the commits up to `applied`.
fn settled(shard: &ShardEntry, applied: Revision, root: &Root) -> Revision {
    let Some(ledger) = root.store().ledger() else { return Revision::LAST };
    let groups = shard.parent().into_iter().chain([shard.group()]);
    let behind = groups.filter(|group| ledger.last(group.0) > Some(applied));
    let settled = behind.filter_map(|group| match applied < ledger.floor() {
        // The ledger forgets a commit below its floor once any replica has applied it.
        true => Some(applied),
        false => ledger.commits_of(group.0, applied).next().map(|(due, _)| Revision(due.0 - 1)),
    });
    settled.min().unwrap_or(Revision::LAST)
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source")
            .field("group", &self.group)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

/// Two sources are equal if one is a clone of the other.
impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.open, &other.open)
    }
}

impl Eq for Source {}

impl Contents for Salvaged {
    fn compact_revision(&self) -> Revision {
        self.compacted.revision
    }

    fn prefix_compaction(&self) -> PrefixCompaction {
        self.compacted.prefix_compaction
    }

    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        let mut leases = self.root.leases()?;
        let known: SortedSet<LeaseId> = leases.iter().map(|(id, _)| *id).collect();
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
        let Some(Part { keys, contents, .. }) = self.unsurveyed.front_mut() else {
            return Ok(false);
        };
        let mut show_own = |event: &Event| {
            let upto = self.compacted.prefix_compaction.of_key(&event.kv.key, self.upto);
            if event.kv.mod_revision <= upto && keys.holds(&event.kv.key) {
                if let Some(bound) = &mut self.bound {
                    bound.insert(event.kv.lease);
                }
                show(event);
            }
        };
        if !contents.survey(records_max, &mut show_own)? {
            self.parts.extend(self.unsurveyed.pop_front());
        }
        Ok(true)
    }

    fn next(&mut self, records_max: usize) -> Result<Dumped, EngineError> {
        let of_prefix = self.compacted.prefix_compaction;
        while let Some(place) = self.parts.iter().position(|part| part.next.is_none()) {
            let part = &mut self.parts[place];
            match part.contents.next(records_max)? {
                Dumped::Change(event)
                    if event.kv.mod_revision <= of_prefix.of_all_keys(self.upto) =>
                {
                    let upto = of_prefix.of_key(&event.kv.key, self.upto);
                    part.next = Some(event).filter(|event| {
                        event.kv.mod_revision <= upto && part.keys.holds(&event.kv.key)
                    });
                }
                Dumped::Change(_) | Dumped::All => drop(self.parts.remove(place)),
                Dumped::Nothing => return Ok(Dumped::Nothing),
            }
        }
        let revision = |part: &&mut Part| part.next.as_ref().map(|it| it.kv.mod_revision);
        let oldest = self.parts.iter_mut().min_by_key(revision);
        Ok(oldest.and_then(|part| part.next.take()).map_or(Dumped::All, Dumped::Change))
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::error::Error;
    use quorate_kv::request::{Command, PutRequest};
    use quorate_kv::store::Store;

    use super::*;

    #[test]
    fn only_reserved_keys_end_at_a_later_compaction_of_their_prefix() -> Result<(), Error> {
        let mut store = Store::in_memory();
        for key in ["user", reserved::PREFIX].repeat(3) {
            let (key, value, lease) = (key.into(), "value".into(), LeaseId(0));
            let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
            store.apply(&Command::Put(PutRequest {
                key,
                value,
                lease,
                prev_kv,
                ignore_value,
                ignore_lease,
            }))?;
        }
        store.apply(&Command::CompactPrefix(Revision(5)))?;
        let part = Part { keys: KeyRange::all(), contents: Box::new(store.dump()), next: None };
        let mut salvaged = Salvaged {
            root: Box::new(store.dump()),
            compacted: Source::local(ROOT, store.dump(), 0).compacted,
            upto: Revision(3),
            unsurveyed: [part].into(),
            parts: Vec::new(),
            bound: None,
        };
        let (mut shown, mut revisions) = (0, Vec::new());
        while salvaged.survey(9, &mut |_| shown += 1)? {}
        while let Dumped::Change(event) = salvaged.next(9)? {
            revisions.push(event.kv.mod_revision.0);
        }
        assert_eq!((shown, revisions), (2, vec![2, 5]));
        Ok(())
    }
}
