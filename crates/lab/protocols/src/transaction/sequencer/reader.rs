//! A node's reads and its watch: they merge the writes of all shards, as far as every shard is settled.

use std::collections::VecDeque;

use quorate_core::{LabMutants, RequestId, SortedMap, SortedSet};

use super::{Event, Group, Message, Response, Revision};

/// How far a read is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Read {
    /// It waits for the current revision. Its client may have named another.
    Asking(Option<Revision>),
    /// It waits until all shards are settled to its revision.
    Settling(Revision),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reader {
    /// For each shard: the node has all its writes up to this revision.
    positions: SortedMap<Group, Revision>,
    events: SortedSet<Event>,
    reads: SortedMap<RequestId, Read>,
    /// The requests that wait for the watch.
    watchers: VecDeque<RequestId>,
    /// The watch has delivered all writes up to this revision.
    delivered: Revision,
    /// The newest revision that the watch has from the sequencer, and whether it waits for a newer one.
    current: Revision,
    is_asking: bool,
}

impl Reader {
    pub(super) fn new(shards: impl Iterator<Item = Group>) -> Self {
        let positions = shards.map(|shard| (shard, Revision::default())).collect();
        Reader { positions, ..Reader::default() }
    }

    pub(super) fn positions(&self) -> &SortedMap<Group, Revision> {
        &self.positions
    }

    pub(super) fn delivered(&self) -> Revision {
        self.delivered
    }

    /// How many requests of clients are open.
    pub(super) fn open(&self) -> usize {
        self.reads.len() + self.watchers.len()
    }

    /// Takes a read. Returns whether it needs the current revision.
    pub(super) fn read(
        &mut self,
        id: RequestId,
        at: Option<Revision>,
        mutants: LabMutants,
    ) -> bool {
        // A shard that settled to a revision of the future would break its word with its next write.
        let trusted = at.filter(|_| mutants.has("trusts_the_clients_revision"));
        self.reads.insert(id, trusted.map_or(Read::Asking(at), Read::Settling));
        trusted.is_none()
    }

    pub(super) fn watch(&mut self, id: RequestId) {
        self.watchers.push_back(id);
    }

    /// A watch that hears nothing cannot tell an idle shard from a deposed leader. So it asks for the current revision from time
    /// to time, and has the shards settle to it.
    pub(super) fn poll(&mut self, mutants: LabMutants) {
        self.is_asking = !self.watchers.is_empty() && !mutants.has("watch_only_listens");
    }

    /// The requests that wait for the current revision.
    pub(super) fn asking(&self) -> impl Iterator<Item = RequestId> {
        let reads = self.reads.iter().filter(|(_, read)| matches!(read, Read::Asking(_)));
        reads.map(|(id, _)| *id).chain(self.watchers.front().copied().filter(|_| self.is_asking))
    }

    /// Takes the current revision for a request. Returns the refusal of a read that names a later one.
    pub(super) fn on_current(&mut self, id: RequestId, current: Revision) -> Option<Response> {
        if self.watchers.front() == Some(&id) {
            (self.current, self.is_asking) = (self.current.max(current), false);
        }
        let &Read::Asking(named) = self.reads.get(&id)? else { return None };
        if named > Some(current) {
            self.reads.remove(&id);
            return Some(Response::FutureRevision);
        }
        self.reads.insert(id, Read::Settling(named.unwrap_or(current)));
        None
    }

    pub(super) fn on_settled(
        &mut self,
        shard: Group,
        after: Revision,
        upto: Revision,
        events: Vec<Event>,
        mutants: LabMutants,
    ) {
        // An answer to an earlier incarnation may begin beyond what this one has.
        let joins = |known: Revision| after <= known || mutants.has("takes_writes_beyond_a_hole");
        if let Some(position) = self.positions.get_mut(&shard).filter(|known| joins(**known)) {
            *position = upto.max(*position);
            self.events.extend(events);
        }
    }

    /// What the node needs of a shard's leader.
    pub(super) fn need(&self, shard: Group) -> Option<Message> {
        let position = *self.positions.get(&shard)?;
        let reads = self.reads.values().filter_map(|read| match read {
            Read::Settling(revision) => Some(*revision),
            Read::Asking(_) => None,
        });
        // The revision of a write comes from the sequencer, so the other shards may settle to it.
        let newest = self.events.last().map_or(self.current, |event| event.0.max(self.current));
        let watch = self.watchers.front().map(|_| newest);
        match reads.chain(watch).max() {
            Some(wanted) if wanted > position => Some(Message::Settle(shard, position, wanted)),
            _ => watch.filter(|it| *it <= self.delivered).map(|_| Message::Follow(shard, position)),
        }
    }

    /// A request that can be answered now.
    pub(super) fn next_answer(&mut self, mutants: LabMutants) -> Option<(RequestId, Response)> {
        let settled = *self.positions.values().min()?;
        let ready = self.reads.iter().find_map(|(id, read)| match *read {
            Read::Settling(revision) if revision <= settled => Some((*id, revision)),
            _ => None,
        });
        let Some((id, revision)) = ready else { return self.release(settled, mutants) };
        self.reads.remove(&id);
        Some((id, Response::Read(revision, self.between(Revision::default(), revision))))
    }

    /// The next answer of the watch: the writes up to the revision to which all shards are settled.
    fn release(&mut self, settled: Revision, mutants: LabMutants) -> Option<(RequestId, Response)> {
        let furthest = *self.positions.values().max()?;
        let mut upto = if mutants.has("follows_the_fastest_shard") { furthest } else { settled };
        if mutants.has("waits_for_the_next_revision") {
            let has_write = |at: &u64| self.events.iter().any(|event| event.0.0 == *at);
            let unbroken = (Revision::EMPTY.0 + 1..).take_while(has_write).last();
            upto = upto.min(unbroken.map_or(Revision::EMPTY, Revision));
        }
        if upto <= self.delivered && !mutants.has("answers_without_progress") {
            return None;
        }
        let id = self.watchers.pop_front()?;
        let after = std::mem::replace(&mut self.delivered, upto);
        self.is_asking = false;
        let events = self.between(after, upto);
        let progress = if mutants.has("reports_progress_early") { furthest } else { upto };
        let is_first = after == Revision::default();
        let answer = if is_first { Response::Created } else { Response::Watched };
        Some((id, answer(events, progress)))
    }

    fn between(&self, after: Revision, upto: Revision) -> Vec<Event> {
        self.events.iter().copied().filter(|event| after < event.0 && event.0 <= upto).collect()
    }
}
