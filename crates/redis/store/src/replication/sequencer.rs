//! Merges the outboxes of all shards into one sequence, in rounds that have only whole transactions.
//!
//! Safety: a round has all changes of a transaction or none. The changes of a key are in the order of its shard's log, also
//! across a split. A flush or swap is between the same changes as in each shard.
//! Liveness: if the caller reads each shard that is [wanted](Sequencer::wants), every change is in a round. A change waits only
//! for transactions that were committed before it, so the waits have no cycle.
//! Omitted: an order between transactions that write no common key.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};

use super::{Edit, Item};
use crate::capture::{Origin, Page};
use crate::cross_shard::TransactionId;
use crate::slot::{Position, SLOTS, Slot};
use crate::wire::Stored;

/// The changes that were read and are in no round yet.
#[derive(Debug)]
pub struct Sequencer {
    /// Each shard by its first slot. A new shard is added when all earlier changes of its keys are in a round.
    sources: SortedMap<Slot, Source>,
    shared: SortedMap<TransactionId, Progress>,
    /// The shards that have the rest of a transaction for which the oldest change of some shard waits.
    awaited: SortedSet<Slot>,
    /// A shard with more bytes of waiting changes is read only if it is awaited.
    held_bytes_max: usize,
}

/// Why a replica must begin again with a whole file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap(pub &'static str);

#[derive(Debug, Default)]
struct Source {
    /// The number of the first change that was not read.
    next: u64,
    held: VecDeque<Held>,
    bytes: usize,
    /// Whether the outbox had more changes than its last page. That page may end within a transaction.
    has_more: bool,
}

#[derive(Debug)]
struct Held {
    number: u64,
    bytes: usize,
    /// The keys as locks name them, so without their databases.
    keys: [Option<Position>; 2],
    item: Item,
}

/// What is known of a transaction across shards.
#[derive(Debug, Default)]
struct Progress {
    /// Whether `participants` is complete.
    is_decided: bool,
    participants: SortedSet<Slot>,
    applied: SortedSet<Slot>,
}

/// The transactions that must wait. Each has a cause: an incomplete transaction, which may be itself.
type Waiting = SortedMap<Origin, Origin>;

impl Sequencer {
    /// Begins with the given change of each shard. No transaction may cross these positions.
    pub fn new(positions: &[(Slot, u64)], held_bytes_max: usize) -> Self {
        let source = |&(shard, next): &(Slot, u64)| (shard, Source { next, ..Source::default() });
        Sequencer {
            sources: positions.iter().map(source).collect(),
            shared: SortedMap::new(),
            awaited: SortedSet::new(),
            held_bytes_max,
        }
    }

    /// Each known shard, with the number of its first change that is in no round.
    pub fn positions(&self) -> impl Iterator<Item = (Slot, u64)> {
        let first = |source: &Source| source.held.front().map_or(source.next, |it| it.number);
        self.sources.iter().map(move |(shard, source)| (*shard, first(source)))
    }

    /// Whether the caller should read more of a shard.
    pub fn wants(&self, shard: Slot) -> bool {
        self.sources.get(&shard).is_some_and(|it| it.bytes < self.held_bytes_max)
            || self.awaited.contains(&shard)
    }

    /// About how much memory the waiting changes take.
    pub fn held_bytes(&self) -> usize {
        self.sources.values().map(|source| source.bytes).sum()
    }

    /// Takes a page of a shard's outbox. It may repeat changes of earlier pages.
    ///
    /// # Errors
    /// If the outbox has lost changes.
    pub fn add(&mut self, shard: Slot, page: Page) -> Result<(), Gap> {
        let source = self.sources.get_mut(&shard).ok_or(Gap("a shard is not known"))?;
        let outbox = page.outbox.ok_or(Gap("a shard has dropped the replica's changes"))?;
        if outbox.has_overflowed {
            return Err(Gap("a shard has stopped keeping the replica's changes"));
        }
        if page.slots.first != shard || !(outbox.first..=outbox.next).contains(&source.next) {
            return Err(Gap("a shard has lost some of the replica's changes"));
        }
        let known = source.next;
        for (number, bytes) in (outbox.first..).zip(page.changes).filter(|it| it.0 >= known) {
            let held = Held::read(number, bytes).ok_or(Gap("a change is of a later version"))?;
            if let Some(Origin::Shared(id)) = held.item.origin() {
                self.shared.entry(id).or_default().note(shard, &held.item);
            }
            (source.next, source.bytes) = (number + 1, source.bytes + held.bytes);
            source.held.push_back(held);
        }
        source.has_more = source.next < outbox.next;
        Ok(())
    }

    /// Takes out all changes that need not wait: those of keys and functions, and one [`Item::Databases`] for each flush or swap.
    ///
    /// # Errors
    /// If a flush or swap has changed only some shards.
    pub fn next_round(&mut self) -> Result<Vec<Item>, Gap> {
        let waiting = self.waiting();
        self.shared.retain(|id, _| waiting.contains_key(&Origin::Shared(*id)));
        self.awaited.clear();
        let mut queues = Vec::new();
        for source in self.sources.values_mut().filter(|source| !source.held.is_empty()) {
            queues.push(source.take_ready(&waiting));
            match source.held.front().and_then(|oldest| waiting.get(&oldest.item.origin()?)) {
                Some(Origin::Local { shard, .. }) => self.awaited.extend([*shard]),
                Some(Origin::Shared(id)) => {
                    self.awaited.extend(self.shared.get(id).into_iter().flat_map(Progress::missing))
                }
                Some(Origin::Contents) | None => {}
            }
        }
        for item in queues.iter().flatten() {
            if let Item::Split { shard } = item {
                self.sources.entry(*shard).or_default();
            }
        }
        interleave(queues)
    }

    /// The incomplete transactions, and all that have written one of their keys after them.
    fn waiting(&self) -> Waiting {
        let shared = self.shared.iter().filter(|(_, it)| !it.is_complete());
        let cut_short = self.sources.values().filter(|source| source.has_more);
        let local = cut_short.filter_map(|source| source.held.back()?.item.origin());
        let mut waiting: Waiting = (shared.map(|(id, _)| Origin::Shared(*id)))
            .chain(local.filter(|origin| matches!(origin, Origin::Local { .. })))
            .map(|origin| (origin, origin))
            .collect();
        let mut known = 0;
        while waiting.len() > known {
            known = waiting.len();
            self.sources.values().for_each(|source| source.add_dependants(&mut waiting));
        }
        waiting
    }
}

impl Source {
    /// Adds the transactions that come after a waiting one on some key of this shard.
    fn add_dependants(&self, waiting: &mut Waiting) {
        // The causes for which some keys, any key and all keys wait.
        let (mut of_keys, mut of_any, mut of_all) = (SortedMap::new(), None, None);
        for Held { keys, item, .. } in &self.held {
            let Some(origin) = item.origin() else { continue };
            let is_whole = matches!(item, Item::Databases { .. });
            let earlier = || match is_whole {
                true => of_any,
                false => keys.iter().flatten().find_map(|key| of_keys.get(key).copied()).or(of_all),
            };
            let Some(cause) = waiting.get(&origin).copied().or_else(earlier) else { continue };
            waiting.insert(origin, cause);
            for key in keys.iter().flatten() {
                of_keys.insert(*key, cause);
            }
            of_any = of_any.or(Some(cause));
            of_all = of_all.or(is_whole.then_some(cause));
        }
    }

    fn take_ready(&mut self, waiting: &Waiting) -> VecDeque<Item> {
        let mut ready = VecDeque::new();
        for held in std::mem::take(&mut self.held) {
            // A split waits for all changes before it.
            if held.item.origin().map_or(!self.held.is_empty(), |it| waiting.contains_key(&it)) {
                self.held.push_back(held);
            } else {
                self.bytes -= held.bytes;
                ready.push_back(held.item);
            }
        }
        ready
    }
}

impl Held {
    fn read(number: u64, bytes: Bytes) -> Option<Held> {
        let item = Item::decode(bytes).ok()?;
        let (mut keys, mut bytes) = ([None; 2], size_of::<Held>());
        if let Item::Key { key, edits, .. } = &item {
            keys[0] = Some(Position::before_key(key));
            if let [Edit::Rename { to }] = &edits[..] {
                keys[1] = Some(Position::before_key(to));
            }
            bytes += key.len() + edits.iter().map(Edit::bytes).sum::<usize>();
        }
        if let Item::Functions { catalog, .. } = &item {
            // All catalogs count as one key, so they stay in order.
            (keys[0], bytes) = (Some(Position::START), bytes + catalog.len());
        }
        Some(Held { number, bytes, keys, item })
    }
}

impl Progress {
    fn note(&mut self, shard: Slot, item: &Item) {
        self.participants.insert(shard);
        match item {
            Item::Decided { peers, .. } => {
                self.is_decided = true;
                self.participants.extend(peers.iter().copied());
            }
            Item::Applied { decider, .. } => {
                self.participants.insert(*decider);
                self.applied.insert(shard);
            }
            _ => {}
        }
    }

    fn missing(&self) -> impl Iterator<Item = Slot> {
        self.participants.iter().copied().filter(|shard| !self.applied.contains(shard))
    }

    fn is_complete(&self) -> bool {
        self.is_decided && self.missing().next().is_none()
    }
}

/// Joins the changes of the shards. A flush or swap comes once, when all shards have reached it.
fn interleave(mut queues: Vec<VecDeque<Item>>) -> Result<Vec<Item>, Gap> {
    let mut round = Vec::new();
    loop {
        let (mut reached, mut covered) = (None, 0);
        for queue in &mut queues {
            while let Some(item) = queue.pop_front() {
                match item {
                    Item::Key { .. } | Item::Functions { .. } => round.push(item),
                    Item::Databases { origin, slots, change } => {
                        if reached.get_or_insert(((origin, change), item)).0 == (origin, change) {
                            covered += usize::from(slots.last.number() - slots.first.number()) + 1;
                        }
                        break;
                    }
                    _ => {}
                }
            }
        }
        match reached {
            None => return Ok(round),
            Some((_, item)) if covered == usize::from(SLOTS) => round.push(item),
            Some(_) => return Err(Gap("a flush or swap has changed only some shards")),
        }
    }
}
