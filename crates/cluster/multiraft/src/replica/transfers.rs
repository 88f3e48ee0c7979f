//! Snapshots between replicas: the state that Raft asks for, and the state that it brings.
//!
//! A leader's view of its store is kept for as long as its transfer is in flight, and read a chunk at a time as the
//! follower takes them; writes go on meanwhile. A follower fills a map beside its store, and puts it in the store's place
//! once it has all of it; until then the store serves as it is.
//!
//! A follower that [holds](crate::model::Storage::held) a part of the state says so at the first chunk. The leader then begins
//! again, and leaves that part out. If the notice is lost, or the follower refuses a chunk, the whole state is sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::NodeId;
use quorate_engine::EngineError;
use quorate_raft::{Chunk, ChunkWanted, Incoming, Snapshot};

use super::Replica;
use crate::model::{Export, Import, StateMachine};
use crate::wire::decode_snapshot;
use crate::{Context, Notice};

/// The size of a chunk. Reading one must not hold up anything else for long.
const CHUNK_BYTES: usize = 128 << 10;
/// How many places between chunks are remembered, to go back to: more than Raft has in flight.
const POSITIONS_MAX: usize = 64;

/// The transfers that a replica takes part in.
pub(crate) struct Transfers<S: StateMachine> {
    outgoing: BTreeMap<NodeId, Sending<S>>,
    incoming: Option<Receiving<S>>,
    /// What followers hold, until the next transfer to them begins.
    held: BTreeMap<NodeId, u64>,
    /// Whether a chunk was refused since the last snapshot. The reason may be a part that was left out.
    has_refused: bool,
}

impl<S: StateMachine> Default for Transfers<S> {
    fn default() -> Self {
        Transfers {
            outgoing: BTreeMap::new(),
            incoming: None,
            held: BTreeMap::new(),
            has_refused: false,
        }
    }
}

/// A state on its way to a follower.
struct Sending<S: StateMachine> {
    snapshot: Snapshot,
    reader: S::Export,
    /// Whether nothing is left out.
    is_whole: bool,
    /// The number of the next chunk.
    next: u64,
    /// The positions before the last chunks.
    positions: VecDeque<<S::Export as Export>::Position>,
}

/// A state that is coming in.
struct Receiving<S: StateMachine> {
    snapshot: Snapshot,
    writer: S::Import,
}

impl<S: StateMachine> Sending<S> {
    /// The chunk with this number, if it is the next one or one of the last.
    fn chunk(&mut self, number: u64) -> Result<Option<Chunk>, EngineError> {
        let Some(back) = self.next.checked_sub(number) else { return Ok(None) };
        let Some(kept) = self.positions.len().checked_sub(back as usize) else { return Ok(None) };
        if let Some(position) = self.positions.drain(kept..).next() {
            self.reader.rewind(position);
            self.next = number;
        }
        let position = self.reader.position();
        let Some((bytes, is_last)) = self.reader.read()? else { return Ok(None) };
        self.next += 1;
        self.positions.push_back(position);
        if self.positions.len() > POSITIONS_MAX {
            self.positions.pop_front();
        }
        Ok(Some(Chunk { number, bytes, is_last }))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Gives Raft the pieces of states that it wants, and takes those that it brings.
    pub(crate) fn transfer(&mut self, cx: &mut Context<'_>) {
        // The followers for which there is no chunk now. The others do not wait for them.
        let mut waiting = BTreeSet::new();
        loop {
            let mut wanted = self.raft().chunks_wanted(&self.config.raft);
            let next = wanted.find(|wanted| !waiting.contains(&wanted.peer));
            drop(wanted);
            let Some(wanted) = next else { break };
            let peer = wanted.peer;
            if !self.provide(wanted, cx) {
                waiting.insert(peer);
            }
        }
        while let Some(incoming) = self.with_raft(cx, |raft, _, _| raft.take_chunk()) {
            self.receive(incoming, cx);
        }
        if !self.transfers.outgoing.is_empty() {
            let wanted: BTreeMap<NodeId, Snapshot> =
                self.raft().transfers().map(|(peer, of)| (peer, of.clone())).collect();
            self.transfers.outgoing.retain(|peer, going| wanted.get(peer) == Some(&going.snapshot));
        }
    }

    /// Whether a state is coming in that is newer than ours. The replica may have caught up by the log meanwhile.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.transfers.incoming.as_ref().is_some_and(|it| it.snapshot.index > self.applied())
    }

    /// A follower holds a part of the state that is on its way to it.
    pub(crate) fn on_held(&mut self, peer: NodeId, held: u64, cx: &mut Context<'_>) {
        if self.transfers.outgoing.get(&peer).is_some_and(|going| going.is_whole) {
            self.transfers.held.insert(peer, held);
            self.with_raft(cx, |raft, _, _| raft.restart_transfer(peer));
            self.transfer(cx);
        }
    }

    /// Whether a snapshot may build on the present state.
    fn may_keep_state(&self) -> bool {
        !self.transfers.has_refused
            && (self.failed.is_none() || self.config.mutants().has("builds_on_a_damaged_state"))
    }

    /// Gives one piece that was wanted. Returns whether it could.
    fn provide(&mut self, wanted: ChunkWanted, cx: &mut Context<'_>) -> bool {
        let ChunkWanted { peer, snapshot, number } = wanted;
        if snapshot.is_none() {
            return self.offer(peer, cx);
        }
        match self.transfers.outgoing.get_mut(&peer).map_or(Ok(None), |going| going.chunk(number)) {
            Ok(Some(chunk)) => {
                self.with_raft(cx, |raft, _, out| raft.send_chunk(peer, chunk, out));
                true
            }
            Ok(None) => {
                // A late acknowledgement can lead past the chunks that were read again.
                self.with_raft(cx, |raft, _, _| raft.restart_transfer(peer));
                false
            }
            Err(error) => {
                self.fail(error, cx);
                false
            }
        }
    }

    /// Takes a view of the state as it is, for a transfer that begins.
    fn offer(&mut self, peer: NodeId, cx: &mut Context<'_>) -> bool {
        if self.applied() < self.raft().commit() {
            // The engine could not be read for a while. The member's log may begin behind that state, which would then be sent
            // in vain again and again.
            return false;
        }
        let Some(snapshot) = self.applied_snapshot() else { return false };
        let held = self.transfers.held.remove(&peer);
        let export = match held {
            Some(held) => self.state.export_beyond(held, CHUNK_BYTES),
            None => self.state.export(CHUNK_BYTES),
        };
        match export {
            Ok(reader) => {
                let going = Sending {
                    snapshot: snapshot.clone(),
                    reader,
                    is_whole: held.is_none(),
                    next: 0,
                    positions: VecDeque::new(),
                };
                self.transfers.outgoing.insert(peer, going);
                self.with_raft(cx, |raft, _, _| raft.offer_snapshot(peer, snapshot));
                true
            }
            Err(error) => {
                self.fail(error, cx);
                false
            }
        }
    }

    /// Takes one piece that has come.
    fn receive(&mut self, incoming: Incoming, cx: &mut Context<'_>) {
        let Incoming { from, snapshot, chunk } = incoming;
        match self.take_in(snapshot, &chunk) {
            Some(Taken::Piece) => {
                if chunk.number == 0
                    && self.may_keep_state()
                    && let held @ 1.. = self.state.held()
                {
                    cx.host.notify(from, Notice::Holds { group: self.group, held });
                }
                self.with_raft(cx, |raft, _, out| raft.chunk_taken(out));
            }
            Some(Taken::All(snapshot)) => {
                self.transfers.has_refused = false;
                self.installed(snapshot, cx);
            }
            Some(Taken::Unread(error)) => {
                self.with_raft(cx, |raft, _, out| raft.chunk_refused(out));
                if !self.config.mutants().has("uses_a_store_that_it_could_not_read") {
                    self.give_up_state(error, cx);
                }
            }
            None => {
                (self.transfers.incoming, self.transfers.has_refused) = (None, true);
                self.with_raft(cx, |raft, _, out| raft.chunk_refused(out));
            }
        }
    }

    /// Adds a piece to the map that is being filled; the last one puts it in the store's place. None if nothing can be
    /// made of it.
    fn take_in(&mut self, snapshot: Snapshot, chunk: &Chunk) -> Option<Taken> {
        if chunk.number == 0 {
            let writer = if self.may_keep_state() {
                self.state.import_beyond()
            } else {
                self.state.import()
            }?;
            self.transfers.incoming = Some(Receiving { snapshot: snapshot.clone(), writer });
        }
        let receiving = self.transfers.incoming.as_mut().filter(|r| r.snapshot == snapshot)?;
        if !receiving.writer.add(&chunk.bytes).map_err(|why| self.halt(why)).ok()? {
            return None;
        }
        if !chunk.is_last {
            return Some(Taken::Piece);
        }
        let Receiving { writer, .. } = self.transfers.incoming.take()?;
        // What the state says of itself must be what the leader said of it: it is what a restart goes by.
        if decode_snapshot(writer.marker()?).ok()? != snapshot {
            return None;
        }
        match self.state.install(writer) {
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
