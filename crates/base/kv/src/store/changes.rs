//! The changes in a store, in their order, for watches.

use std::cmp::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_engine::{AnyView, Engine, EngineError};

use super::layout::{Place, at_or_before, damaged, history_prefix, index_bounds, place_of_index};
use super::map::Map;
use super::range_tombstones::RangeTombstone;
use super::version::{Change, Version};
use super::write::order_of;
use super::{AuthTable, Store};
use crate::error::Error;
use crate::request::{Event, KeyValue, LeaseId, Revision};
use crate::reserved::PrefixCompaction;

/// How much is read in one go. A revision is never parted, so one with more changes is read whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Portion {
    /// The number of changes.
    pub changes: usize,
    /// The size in bytes of their keys and values.
    pub bytes: usize,
}

/// All changes of some revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// In order; those of one revision are all here, or none of them.
    pub events: Vec<Event>,
    /// The last of those revisions, whether it changed a key or not.
    pub upto: Revision,
}

/// Some changes of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageOfChanges {
    /// Each with a number. Those of one revision from all shards are in order if they are sorted by it, and then by key.
    pub events: Vec<(u32, Event)>,
    /// The place at which to go on, if there are more. Within a revision it means something only to this replica.
    pub next: Option<(Revision, u32)>,
}

/// How much a page says of each change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Its key and its revision. No value is read.
    Keys,
    /// The key as the change left it.
    Values,
    /// Also what the key held before.
    PreviousValues,
}

/// A store's past, from its last compaction up to when it was prepared. It may go to another thread.
#[derive(Clone, Debug)]
pub struct PreparedChanges {
    pub(super) view: AnyView,
    /// The revision of the store.
    pub now: Revision,
    /// The revision of the last compaction: a watch can't begin before it.
    pub compacted: Revision,
    /// The last compaction of the reserved prefix. The changes that it drops are left out.
    pub prefix_compaction: PrefixCompaction,
    /// All that was changed after this revision is here, and what was there before. That may be more than the last
    /// compaction promises.
    pub whole_after: Revision,
    /// Users, roles and permissions.
    pub auth: Arc<AuthTable>,
    /// Whether the changes are in shards, and not here.
    pub is_sharded: bool,
    range_tombstones: Vec<RangeTombstone>,
    /// See [`Followers`].
    pub(crate) follower: Option<Arc<()>>,
}

/// Readers of old changes that will ask for the next ones. A compaction keeps these until the readers have them. Otherwise it
/// would cancel a watch that keeps up, which etcd does not do.
#[derive(Debug, Default)]
pub(super) struct Followers(Vec<(Revision, Weak<()>)>);

impl Followers {
    /// Adds a reader that has read up to a revision. It is a follower until the mark is dropped.
    pub(super) fn add(&mut self, now: Revision) -> Arc<()> {
        self.leave();
        let mark = Arc::new(());
        self.0.push((now, Arc::downgrade(&mark)));
        mark
    }

    fn leave(&mut self) {
        self.0.retain(|(_, mark)| mark.strong_count() > 0);
    }

    /// Whether a follower keeps a revision from being collected.
    pub(super) fn keep(&self, revision: Revision) -> bool {
        self.0.iter().any(|(now, mark)| *now <= revision && mark.strong_count() > 0)
    }

    /// The revision up to which all followers have everything; none if there are no followers.
    pub(super) fn have(&mut self) -> Option<Revision> {
        self.leave();
        self.0.iter().map(|(now, _)| *now).min()
    }
}

/// Events in the order in which they are told.
///
/// The tombstones of a deletion that is written later get their places as they are written, and a key that is written again
/// gets its own first. They are told in the order of their keys all the same, as those of any other deletion. Places tell
/// which these are: a gap is before them and behind them, and between any two changes that follow
/// ([`super::write::Step::take_places`]).
#[derive(Default)]
struct Ordered {
    /// Each with the number of gaps before it at its revision.
    events: Vec<(u32, Event)>,
    gaps: Gaps,
}

/// Counts the gaps between the places of each revision.
#[derive(Default)]
pub(super) struct Gaps {
    last: Option<(Place, u32)>,
}

impl Gaps {
    pub(super) fn last_revision(&self) -> Option<Revision> {
        self.last.map(|(place, _)| place.revision)
    }

    /// Counts the gaps before a change, whether it is told or not.
    pub(super) fn pass(&mut self, place: Place) -> u32 {
        let gaps = match self.last {
            Some((last, gaps)) if last.revision == place.revision => {
                gaps + u32::from(place.sub > last.sub.saturating_add(1))
            }
            _ => u32::from(place.sub > 0),
        };
        self.last = Some((place, gaps));
        gaps
    }
}

impl Ordered {
    fn finish(mut self) -> Vec<Event> {
        if self.events.iter().any(|(gaps, _)| *gaps > 0) {
            self.events.stable_sort_by(|(gaps, event), (other_gaps, other)| {
                let place = (event.kv.mod_revision, gaps);
                let by_key =
                    if *gaps > 0 { event.kv.key.cmp(&other.kv.key) } else { Ordering::Equal };
                place.cmp(&(other.kv.mod_revision, other_gaps)).then(by_key)
            });
        }
        self.events.into_iter().map(|(_, event)| event).collect()
    }
}

impl Store {
    /// The store's past as it is now. What was applied and not committed is committed. What comes next is kept until the
    /// answer is dropped, whatever is compacted.
    pub fn prepare_changes(&mut self) -> PreparedChanges {
        self.commit();
        let follower = Some(self.followers.add(self.meta.revision));
        PreparedChanges { follower, ..self.committed_changes() }
    }

    /// Some changes of a shard in the order of their places, from one on and up to a revision: about as many as the portion has
    /// room for, even if that parts a revision. All that was applied must be committed. The page ends before the revision of
    /// [`Store::first_unwritten_deletion`]. Changes of keys that are not wanted are left out, and count for the portion.
    /// So are the changes that `prefix_compaction` drops, which is the last one that the reader knows of.
    ///
    /// # Errors
    /// `Compacted`, and `Storage` if the engine could not be read.
    pub fn page_of_changes(
        &self,
        (revision, sub): (Revision, u32),
        upto: Revision,
        prefix_compaction: PrefixCompaction,
        portion: Portion,
        detail: Detail,
        is_wanted: &dyn Fn(&Bytes) -> bool,
    ) -> Result<PageOfChanges, Error> {
        if revision < self.meta.compacted
            || revision.max(prefix_compaction.0) < self.prefix_compaction().0
        {
            return Err(Error::Compacted);
        }
        let (mut page, mut bytes) = (PageOfChanges::default(), 0);
        let unwritten = self.first_unwritten_deletion().filter(|at| *at <= upto);
        page.next = unwritten.map(|at| (at, 0));
        let upto = unwritten.map_or(upto, |at| Revision(at.0 - 1));
        if revision > upto {
            return Ok(page);
        }
        let prefix_compaction = prefix_compaction.max(self.prefix_compaction());
        let past = PreparedChanges { prefix_compaction, ..self.committed_changes() };
        let map = Map::new(&past.view);
        let noted = map.scan(index_bounds(Place { revision, sub }, Place::last(upto)));
        for (passed, pair) in noted.enumerate() {
            let (raw, record) = pair?;
            let place = place_of_index(&raw)?;
            if passed >= portion.changes.max(1) || bytes >= portion.bytes.max(1) {
                page.next = Some((place.revision, place.sub));
                break;
            }
            let change = Change::decode(&record, place)?;
            let event = match detail {
                _ if !is_wanted(&change.key) => None,
                Detail::Keys => {
                    let kv = without_version(change.key, place);
                    Some(Event { is_deletion: change.is_deletion, kv, prev_kv: None })
                }
                _ => past.event(map, change, place, detail == Detail::PreviousValues)?,
            };
            if let Some(event) = event {
                bytes += event.bytes();
                let sub = Change::number_in(&record)?.unwrap_or(place.sub);
                page.events.push((order_of(sub), event));
            }
        }
        Ok(page)
    }

    /// The store's past as it is now, if all that was applied is committed.
    pub fn committed_changes(&self) -> PreparedChanges {
        PreparedChanges {
            view: self.engine.view(),
            now: self.meta.revision,
            compacted: self.meta.compacted,
            prefix_compaction: self.prefix_compaction(),
            whole_after: match self.ledger {
                Some(_) => self.kept_revision(),
                None => self.meta.collecting,
            },
            auth: self.auth.clone(),
            is_sharded: self.ledger.is_some(),
            range_tombstones: self.range_tombstones.clone(),
            follower: None,
        }
    }
}

impl PreparedChanges {
    /// The changes from the revision `from` on, but none after `upto`: all, or as many whole revisions as the portion
    /// has room for, and at least one. `from` must be the last compaction or come after it, or after `whole_after`.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn read(
        &self,
        from: Revision,
        upto: Revision,
        portion: Portion,
        prev_kv: bool,
    ) -> Result<Changes, EngineError> {
        self.read_wanted(from, upto, portion, prev_kv, &|_| true)
    }

    /// As [`PreparedChanges::read`], but only of the keys that are wanted. The values of the others are not read. Their changes
    /// count for the portion all the same.
    pub(crate) fn read_wanted(
        &self,
        from: Revision,
        upto: Revision,
        portion: Portion,
        prev_kv: bool,
        is_wanted: &dyn Fn(&Bytes) -> bool,
    ) -> Result<Changes, EngineError> {
        let map = Map::new(&self.view);
        let upto = upto.min(self.now);
        let mut events = Ordered::default();
        let (mut changes, mut bytes) = (0, 0);
        for found in self.noted(from, upto) {
            let (place, change) = found?;
            if let Some(last) = events.gaps.last_revision()
                && last < place.revision
                && (changes >= portion.changes || bytes >= portion.bytes)
            {
                let upto = Revision(place.revision.0 - 1);
                return Ok(Changes { events: events.finish(), upto });
            }
            let gaps = events.gaps.pass(place);
            changes += 1;
            if !is_wanted(&change.key) {
                bytes += change.key.len();
                continue;
            }
            if place.revision <= self.whole_after && change.ended_within(place.revision) {
                // What it ended is garbage, and may be gone or not: no watch gets it.
                events.events.retain(|(_, event)| event.kv.key != change.key);
            }
            let Some(event) = self.event(map, change, place, prev_kv)? else { continue };
            bytes += event.bytes();
            events.events.push((gaps, event));
        }
        Ok(Changes { events: events.finish(), upto })
    }

    /// The changes of some revisions in order, those of deletions that are not all written included.
    fn noted(
        &self,
        from: Revision,
        upto: Revision,
    ) -> impl Iterator<Item = Result<(Place, Change), EngineError>> + '_ {
        let map = Map::new(&self.view).hidden_by(&self.range_tombstones);
        let mut unwritten = self
            .range_tombstones
            .iter()
            .filter(move |tombstone| (from..=upto).contains(&tombstone.place.revision))
            .peekable();
        let mut written = map.scan(index_bounds(Place::first(from), Place::last(upto))).peekable();
        let mut hidden: Option<Box<dyn Iterator<Item = _> + '_>> = None;
        std::iter::from_fn(move || {
            loop {
                if let Some(change) = hidden.as_mut().and_then(Iterator::next) {
                    return Some(change);
                }
                let next = match written.peek() {
                    Some(Ok((raw, _))) => match place_of_index(raw) {
                        Ok(place) => Some(place),
                        Err(error) => return Some(Err(error)),
                    },
                    Some(Err(error)) => return Some(Err(error.clone())),
                    None => None,
                };
                let is_next =
                    |tombstone: &&RangeTombstone| next.is_none_or(|at| tombstone.next <= at);
                let Some(tombstone) = unwritten.next_if(is_next) else {
                    let place = next?;
                    let (_, record) = written.next()?.ok()?;
                    return Some(Change::decode(&record, place).map(|change| (place, change)));
                };
                hidden = Some(Box::new(tombstone.hidden(map).map(move |hidden| {
                    let (key, version) = hidden?;
                    let ended = Some((version.place, version.size(&key)));
                    Ok((tombstone.next, Change { key, is_deletion: true, ended }))
                })));
            }
        })
    }

    fn event(
        &self,
        map: Map<'_>,
        change: Change,
        place: Place,
        prev_kv: bool,
    ) -> Result<Option<Event>, EngineError> {
        let kept = map.hidden_by(&self.range_tombstones).kept_change(
            self.prefix_compaction,
            change,
            place,
        )?;
        let Some(Change { key, is_deletion, ended }) = kept else { return Ok(None) };
        // What ended at the compacted revision itself may be gone already.
        let ended = ended.filter(|_| prev_kv && place.revision > self.whole_after);
        let prev_kv = match ended {
            Some((before, _)) => {
                let version = version(map, &key, before)?.ok_or_else(|| no_version(&key))?;
                Some(version.into_key_value(key.clone(), false))
            }
            None => None,
        };
        let kv = if is_deletion {
            without_version(key, place)
        } else {
            match version(map, &key, place)? {
                Some(version) => version.into_key_value(key, false),
                None if place.revision <= self.whole_after => return Ok(None),
                None => return Err(no_version(&key)),
            }
        };
        Ok(Some(Event { is_deletion, kv, prev_kv }))
    }
}

/// Says which key was changed at which revision, and nothing else.
pub(super) fn without_version(key: Bytes, place: Place) -> KeyValue {
    KeyValue {
        key,
        create_revision: Revision(0),
        mod_revision: place.revision,
        version: 0,
        value: Bytes::new(),
        lease: LeaseId(0),
    }
}

/// What a write at a place left behind: the newest version of its key, or one that was superseded since.
fn version(map: Map<'_>, key: &[u8], at: Place) -> Result<Option<Version>, EngineError> {
    if let Some(newest) = map.live(key)?.filter(|newest| newest.place == at) {
        return Ok(Some(newest));
    }
    let mut prefix = Vec::new();
    history_prefix(key, &mut prefix);
    map.get(&at_or_before(&prefix, at))?.map(Version::decode).transpose()
}

fn no_version(key: &[u8]) -> EngineError {
    damaged(format!("the key {key:?}"), "the index notes a change that left no version")
}
