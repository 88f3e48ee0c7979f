//! Snapshots between replicas: the state that Raft asks for, and the state that it brings.
//!
//! A leader's view of its store is kept for as long as its transfer is under way, and read a chunk at a time as the
//! follower takes them; writes go on meanwhile. A follower fills a map beside its store, and puts it in the store's place
//! once it has all of it; until then the store serves as it is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{NodeId, Out};
use quorate_engine::EngineError;
use quorate_raft::{Chunk, ChunkWanted, Incoming, Raft, Snapshot};

use super::Replica;
use super::state_machine::{self, Incoming as _, Outgoing as _, StateMachine};
use crate::effects::EffectAdapter;
use crate::node::{Config, Node};
use crate::wire::decode_snapshot;

/// The size of a chunk. Reading one must not hold up anything else for long.
const CHUNK_BYTES: usize = 128 << 10;
/// How many places between chunks are remembered, to go back to: more than Raft has under way.
const MARKS_MAX: usize = 64;

/// The transfers that a replica takes part in.
pub(crate) struct Transfers<S: StateMachine> {
    outgoing: BTreeMap<NodeId, Sending<S>>,
    incoming: Option<Receiving<S>>,
}

impl<S: StateMachine> Default for Transfers<S> {
    fn default() -> Self {
        Transfers { outgoing: BTreeMap::new(), incoming: None }
    }
}

/// A state on its way to a follower.
struct Sending<S: StateMachine> {
    snapshot: Snapshot,
    reader: S::Outgoing,
    marks: VecDeque<<S::Outgoing as state_machine::Outgoing>::Mark>,
}

/// A state that is coming in.
struct Receiving<S: StateMachine> {
    snapshot: Snapshot,
    writer: S::Incoming,
}

impl<S: StateMachine> Sending<S> {
    /// The chunk with this number, if it is the next one or one of the last.
    fn chunk(&mut self, number: u64) -> Result<Option<Chunk>, EngineError> {
        if S::Outgoing::chunk_at(&self.reader.mark()) != number {
            let Some(mark) = self.marks.iter().find(|mark| S::Outgoing::chunk_at(mark) == number)
            else {
                return Ok(None);
            };
            self.reader.rewind(mark.clone());
            self.marks.retain(|mark| S::Outgoing::chunk_at(mark) < number);
        }
        let mark = self.reader.mark();
        let Some(bytes) = self.reader.read()? else { return Ok(None) };
        self.marks.push_back(mark);
        if self.marks.len() > MARKS_MAX {
            self.marks.pop_front();
        }
        Ok(Some(Chunk { number, bytes, is_last: self.reader.is_over() }))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Gives Raft the pieces of states that it wants, and takes those that it brings.
    pub(crate) fn transfer(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        // The followers for which there is no chunk now. The others do not wait for them.
        let mut waiting = BTreeSet::new();
        loop {
            let mut wanted = self.raft().chunks_wanted(&config.raft);
            let next = wanted.find(|wanted| !waiting.contains(&wanted.peer));
            drop(wanted);
            let Some(wanted) = next else { break };
            let peer = wanted.peer;
            if !self.provide(config, wanted, effects, out) {
                waiting.insert(peer);
            }
        }
        while let Some(incoming) = self.with_raft(config, effects, out, |raft, _| raft.take_chunk())
        {
            self.receive(config, incoming, effects, out);
        }
        if !self.transfers.outgoing.is_empty() {
            let wanted: BTreeMap<NodeId, Snapshot> =
                self.raft().transfers().map(|(peer, of)| (peer, of.clone())).collect();
            self.transfers.outgoing.retain(|peer, going| wanted.get(peer) == Some(&going.snapshot));
        }
    }

    /// Whether a state is coming in that is newer than ours. The replica may have caught up by the log meanwhile.
    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        self.transfers.incoming.as_ref().is_some_and(|it| it.snapshot.index > self.applied())
    }

    /// Gives one piece that was wanted. Returns whether it could.
    fn provide(
        &mut self,
        config: &Config,
        wanted: ChunkWanted,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) -> bool {
        let ChunkWanted { peer, snapshot, number } = wanted;
        if snapshot.is_none() {
            return self.offer(config, peer, effects, out);
        }
        match self.transfers.outgoing.get_mut(&peer).map_or(Ok(None), |going| going.chunk(number)) {
            Ok(Some(chunk)) => {
                self.with_raft(config, effects, out, |raft, out| raft.send_chunk(peer, chunk, out));
                true
            }
            Ok(None) => {
                // A late acknowledgement can lead past the chunks that were read again.
                self.with_raft(config, effects, out, |raft, _| raft.restart_transfer(peer));
                false
            }
            Err(error) => {
                self.fail(config, error, effects, out);
                false
            }
        }
    }

    /// Takes a view of the state as it is, for a transfer that begins.
    fn offer(
        &mut self,
        config: &Config,
        peer: NodeId,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) -> bool {
        if self.applied() < self.raft().commit() {
            // The engine could not be read for a while. The member's log may begin behind that state, which would then be sent
            // in vain again and again.
            return false;
        }
        let Some(snapshot) = self.applied_snapshot() else { return false };
        match self.store.outgoing(CHUNK_BYTES) {
            Ok(reader) => {
                let going = Sending { snapshot: snapshot.clone(), reader, marks: VecDeque::new() };
                self.transfers.outgoing.insert(peer, going);
                self.with_raft(config, effects, out, |raft, _| raft.offer_snapshot(peer, snapshot));
                true
            }
            Err(error) => {
                self.fail(config, error, effects, out);
                false
            }
        }
    }

    /// Takes one piece that has come.
    fn receive(
        &mut self,
        config: &Config,
        incoming: Incoming,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        let Incoming { snapshot, chunk, .. } = incoming;
        match self.take_in(config, snapshot, &chunk) {
            Some(Taken::Piece) => {
                self.with_raft(config, effects, out, |raft, out| raft.chunk_taken(out));
            }
            Some(Taken::All(snapshot)) => {
                self.installed(config, snapshot, effects, out);
            }
            Some(Taken::Unread(error)) => {
                self.with_raft(config, effects, out, |raft, out| raft.chunk_refused(out));
                if !config.mutants().has("uses_a_store_that_it_could_not_read") {
                    self.give_up_state(config, error, effects, out);
                }
            }
            None => {
                self.transfers.incoming = None;
                self.with_raft(config, effects, out, |raft, out| raft.chunk_refused(out));
            }
        }
    }

    /// The store has become a state that stands for this much of the log.
    pub(crate) fn installed(
        &mut self,
        config: &Config,
        snapshot: Snapshot,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        let index = snapshot.index;
        let installed = |raft: &mut Raft, out: &mut Out<'_, Raft>| {
            raft.installed(&config.raft, snapshot, out);
        };
        self.with_raft(config, effects, out, installed);
        self.resume_after(index, out);
    }

    /// Adds a piece to the map that is being filled; the last one puts it in the store's place. None if nothing can be
    /// made of it.
    fn take_in(&mut self, config: &Config, snapshot: Snapshot, chunk: &Chunk) -> Option<Taken> {
        if chunk.number == 0 {
            let writer = self.store.incoming()?;
            self.transfers.incoming = Some(Receiving { snapshot: snapshot.clone(), writer });
        }
        let receiving = self.transfers.incoming.as_mut().filter(|r| r.snapshot == snapshot)?;
        if !receiving.writer.add(&chunk.bytes) {
            return None;
        }
        let level = receiving.writer.level()?;
        if !self.check_level(config, level) {
            return None;
        }
        if !chunk.is_last {
            return Some(Taken::Piece);
        }
        let Receiving { writer, .. } = self.transfers.incoming.take()?;
        // What the state says of itself must be what the leader said of it: it is what a restart goes by.
        if decode_snapshot(writer.applied()?).ok()? != snapshot {
            return None;
        }
        match self.store.adopt(writer) {
            Ok(is_adopted) => is_adopted.then_some(Taken::All(snapshot)),
            Err(error) => Some(Taken::Unread(error)),
        }
    }
}

/// What came of a piece.
enum Taken {
    /// It is in the map that is being filled.
    Piece,
    /// That map is complete, and is the store now.
    All(Snapshot),
    /// That map has taken the place of the store's, and could not be read then.
    Unread(EngineError),
}
