//! Snapshots between replicas: the state that Raft asks for, and the state that it brings.
//!
//! A leader's view of its store is kept for as long as its transfer is in flight, and read a chunk at a time as the
//! follower takes them; writes go on meanwhile. A follower fills a map beside its store, and puts it in the store's place
//! once it has all of it; until then the store serves as it is.
//!
//! Before an [incremental](crate::model::Storage::is_incremental) snapshot, the leader asks what the follower holds, and leaves
//! that out. The follower answers once it has written the chunks of the last transfer. So a transfer that begins again, for any
//! reason and with any leader, is a further round of the same work. An answer that is out of date costs one refused round.
//!
//! From feature level 21 on, the leader also asks before the snapshot of a large state in an engine (`resumption.rs`).
//!
//! A shard's snapshot first waits for its [turn](crate::host::snapshot_turns).

use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_raft::{CHUNKS_IN_FLIGHT_MAX, Chunk, ChunkWanted, Incoming, Raft, Snapshot};

use super::Replica;
use super::resumption::Resumption;
use crate::erased::{AnyExport, AnyPosition};
use crate::host::snapshot_turns::{Class, Destination, Place};
use crate::model::Import;
use crate::repair_rate::RepairTurn;
use crate::wire::decode_snapshot;
use crate::{Context, Notice, ROOT};

/// The feature level from which on followers say what they hold of a resumable snapshot.
const RESUMPTION_LEVEL: u32 = 21;
/// A state that occupies fewer chunks is sent whole, without the round trip of an inquiry.
const RESUMED_CHUNKS_MIN: u64 = 4;
/// The answer of a follower that is still hashing its remnant, or ignores the inquiry. What a remnant holds is empty or longer.
const ASK_AGAIN: &[u8] = &[0];
/// A follower ignores one inquiry for each so many bytes of its last answer. Copies of a long answer would fill a slow link.
const ANSWER_BYTES_PER_IGNORED_INQUIRY: usize = 32 << 10;
/// After how many unanswered inquiries root is sent whole. A new member of an earlier version learns its level from that.
const ROOT_INQUIRIES_MAX: u32 = 8;
/// How many places between chunks are remembered, to go back to: more than Raft has in flight.
const POSITIONS_MAX: usize = CHUNKS_IN_FLIGHT_MAX + 1;
/// The memory of a large snapshot, in chunks: those that are read ahead, in flight, or kept by a position.
const HELD_CHUNKS_MAX: u64 = 64;
/// After so many heartbeats without a new chunk, a snapshot begins again at the end of its line, so that one stuck replica
/// does not stop all repairs. By default, that is as long as Raft lets a follower pause.
const STUCK_HEARTBEATS: u32 = 1200;
/// After how many heartbeats a follower is asked again what it holds.
const INQUIRY_HEARTBEATS: u32 = 4;
/// How many inquiries a follower ignores after it has refused a chunk. Its disk may be full for long.
const INQUIRIES_IGNORED: u32 = 2;

/// The transfers that a replica takes part in.
#[derive(Default)]
pub(crate) struct Transfers {
    outgoing: SortedMap<NodeId, Sending>,
    /// The places of the outgoing snapshots, and of those that wait to begin.
    places: Vec<Queued>,
    incoming: Option<Box<Receiving>>,
    /// The followers that were asked what they hold, until the transfer to them begins.
    inquiries: SortedMap<NodeId, Inquiry>,
    /// The leader that waits to hear what this replica holds.
    inquirer: Option<NodeId>,
    inquiries_to_ignore: u32,
    /// How many of this leader's inquiries have expired since the last answer.
    unanswered: u32,
    resumption: Resumption,
    /// See [`Replica::reused_snapshot_bytes`].
    reused_bytes: u64,
}

/// A snapshot in its line.
struct Queued {
    to: Destination,
    place: Place,
    /// The number of the first chunk that was never sent.
    unsent: u64,
    /// The heartbeats since its turn began, or since its last new chunk.
    idle_heartbeats: u32,
}

#[derive(Default)]
struct Inquiry {
    heartbeats: u32,
    held: Option<Bytes>,
}

impl Transfers {
    pub(super) fn beginning(raft: &Raft) -> Self {
        Transfers { resumption: Resumption::beginning(raft), ..Transfers::default() }
    }

    /// Counts the idle heartbeats of snapshots. Forgets the inquiries that may be lost, so that they are repeated.
    pub(super) fn on_heartbeat(&mut self) {
        self.places.iter_mut().for_each(|it| it.idle_heartbeats += u32::from(it.place.has_turn()));
        self.inquiries.values_mut().for_each(|it| it.heartbeats += 1);
        let open = self.inquiries.len();
        self.inquiries.retain(|_, it| it.heartbeats < INQUIRY_HEARTBEATS);
        self.unanswered = self.unanswered.saturating_add(u32::from(self.inquiries.len() < open));
    }
}

/// A state on its way to a follower.
struct Sending {
    snapshot: Snapshot,
    reader: Box<dyn AnyExport>,
    /// The number of the next chunk.
    next: u64,
    /// When that chunk may leave. Root's chunks never wait: a node without root's state serves nothing.
    turn: RepairTurn,
    /// When the bound on moves lets it leave, by the time of [`Peers`](crate::host::Peers).
    not_before: Duration,
    /// The positions before the last chunks.
    positions: VecDeque<AnyPosition>,
}

/// A state that is coming in.
struct Receiving {
    snapshot: Snapshot,
    writer: Box<dyn Import>,
    has_last_chunk: bool,
}

impl Sending {
    fn new(snapshot: Snapshot, reader: Box<dyn AnyExport>) -> Self {
        let (next, turn, not_before, positions) = Default::default();
        Sending { snapshot, reader, next, turn, not_before, positions }
    }

    /// The chunk with this number; none if it is too far back, or beyond the end.
    ///
    /// Chunks that counted as lost may be acknowledged after the reader has gone back for them. The reader then passes them
    /// again. A new transfer would be of a later state, and might never overtake the writes.
    fn chunk(&mut self, number: u64) -> Result<Poll<Option<Chunk>>, EngineError> {
        let back = self.next.saturating_sub(number) as usize;
        let Some(kept) = self.positions.len().checked_sub(back) else {
            return Ok(Poll::Ready(None));
        };
        if let Some(position) = self.positions.drain(kept..).next() {
            self.reader.rewind_any(&position);
            self.next = number;
        }
        while self.reader.is_ready() {
            let position = self.reader.position_any();
            let Some((bytes, is_last)) = self.reader.read()? else { return Ok(Poll::Ready(None)) };
            self.next += 1;
            self.positions.push_back(position);
            if self.positions.len() > POSITIONS_MAX {
                self.positions.pop_front();
            }
            if self.next > number {
                return Ok(Poll::Ready(Some(Chunk { number, bytes, is_last })));
            }
        }
        Ok(Poll::Pending)
    }
}

impl Replica {
    /// Gives Raft the pieces of states that it wants, and takes those that it brings.
    pub(crate) fn transfer(&mut self, cx: &mut Context<'_>) {
        let places = &mut self.transfers.places;
        if let Some(at) = places.iter().position(|it| it.idle_heartbeats >= STUCK_HEARTBEATS) {
            let peer = places.swap_remove(at).to.follower;
            self.with_raft(cx, |raft, _, _| raft.restart_transfer(peer));
        }
        // The followers for which there is no chunk now. The others do not wait for them.
        let mut waiting = SortedSet::new();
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
        while self.prepare_for_chunk(cx)
            && let Some(incoming) = self.with_raft(cx, |raft, _, _| raft.take_chunk())
        {
            self.receive(incoming, cx);
        }
        self.transfers.resumption.discard_if_overtaken(&self.raft, &mut self.state);
        self.answer_inquiry(cx);
        if !self.transfers.outgoing.is_empty() {
            let wanted: SortedMap<NodeId, Snapshot> = self
                .raft()
                .transfers()
                .map(|(peer, of)| (peer, of.clone()))
                .collect::<SortedMap<_, _>>();
            self.transfers.outgoing.retain(|peer, going| wanted.get(peer) == Some(&going.snapshot));
        }
        let Transfers { places, outgoing, .. } = &mut self.transfers;
        let count = places.len();
        places.retain(|it| {
            waiting.contains(&it.to.follower) || outgoing.contains_key(&it.to.follower)
        });
        if places.len() < count {
            cx.advance_snapshot_lines(None);
        }
    }

    /// Whether the snapshot for a follower may begin. Root's never waits: a node without root's state serves nothing.
    fn has_turn(&mut self, peer: NodeId, cx: &mut Context<'_>) -> bool {
        if self.group == ROOT {
            return true;
        }
        let (class, bytes) = self.class_and_memory(peer, cx);
        let (to, places) = (Destination { follower: peer, class }, &mut self.transfers.places);
        // A snapshot that waits changes its line with its class.
        places.retain(|it| it.to.follower != peer || it.to == to || it.place.has_turn());
        if places.iter().all(|it| it.to.follower != peer) {
            let place = cx.line_up(to, self.group, bytes);
            places.push(Queued { to, place, unsent: 0, idle_heartbeats: 0 });
        }
        places.iter().any(|it| it.to.follower == peer && it.place.has_turn())
    }

    /// The class of the snapshot for a follower, and about how many bytes it holds while it is sent.
    fn class_and_memory(&self, peer: NodeId, cx: &Context<'_>) -> (Class, usize) {
        let chunk_bytes = self.config.snapshot_chunk_bytes as u64;
        // An engine's files are compressed, so their size says little about its chunks.
        let chunks_min = if self.state.is_incremental() { 1 } else { CHUNKS_IN_FLIGHT_MAX as u64 };
        // A small state is in memory twice: as it was read, and as chunks.
        let chunks = (2 * self.occupied_bytes() / chunk_bytes).clamp(chunks_min, HELD_CHUNKS_MAX);
        let root = &cx.host.root().members;
        let is_able =
            |it| self.raft.is_active(&self.config.raft, it) && !self.raft.awaits_snapshot(it);
        let class = if cx.host.directory().move_rate(self.group, peer, root).is_some() {
            Class::BoundedMove
        } else if chunks < HELD_CHUNKS_MAX {
            Class::Small
        } else if self.raft.membership().has_majority(is_able) {
            Class::Large
        } else {
            Class::Urgent
        };
        (class, (chunks * chunk_bytes) as usize)
    }

    /// A snapshot whose new chunk waits for a rate limit is not stuck. If it has become a bounded move, it changes to that line.
    fn note_paced(&mut self, peer: NodeId, number: u64, cx: &mut Context<'_>) {
        let (class, bytes) = self.class_and_memory(peer, cx);
        let Some(queued) = self.transfers.places.iter_mut().find(|it| it.to.follower == peer)
        else {
            return;
        };
        if queued.unsent <= number {
            queued.idle_heartbeats = 0;
        }
        if class == Class::BoundedMove && queued.to.class != class {
            queued.to.class = class;
            queued.place = cx.line_up(queued.to, self.group, bytes);
        }
    }

    /// Whether a state is coming in that is newer than ours. The replica may have caught up by the log meanwhile.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.transfers.incoming.as_ref().is_some_and(|it| it.snapshot.index > self.applied())
    }

    /// Deletes what earlier transfers have left. Returns false while a transfer needs it.
    pub(crate) fn drop_partial_imports(&mut self) -> bool {
        if self.raft.needs_snapshot() || self.is_receiving_snapshot() {
            return false;
        }
        self.transfers.incoming = None;
        self.transfers.resumption.discard(&mut self.state);
        true
    }

    /// How many bytes of the installed snapshots did not travel, because earlier transfers had brought them.
    pub fn reused_snapshot_bytes(&self) -> u64 {
        self.transfers.reused_bytes
    }

    /// A leader asks what this replica holds.
    pub fn on_inquiry(&mut self, leader: NodeId, cx: &mut Context<'_>) {
        let is_ignored = self.transfers.inquiries_to_ignore > 0;
        match self.transfers.inquiries_to_ignore.checked_sub(1) {
            Some(fewer) => self.transfers.inquiries_to_ignore = fewer,
            None => self.transfers.inquirer = Some(leader),
        }
        self.transfer(cx);
        if (is_ignored || self.transfers.inquirer.is_some()) && self.state.is_resumable() {
            let held = Bytes::from_static(ASK_AGAIN);
            cx.host.notify(leader, Notice::Holds { group: self.group, held });
        }
    }

    /// A follower says what it holds.
    pub fn on_held(&mut self, peer: NodeId, held: Bytes, cx: &mut Context<'_>) {
        self.transfers.unanswered = 0;
        if self.state.is_resumable() && held == ASK_AGAIN {
            return;
        }
        if let Some(inquiry) = self.transfers.inquiries.get_mut(&peer) {
            inquiry.held = Some(held);
            self.transfer(cx);
        }
    }

    fn answer_inquiry(&mut self, cx: &mut Context<'_>) {
        let Some(leader) = self.transfers.inquirer else { return };
        if self.state.is_resumable() {
            let Transfers { resumption, incoming, .. } = &mut self.transfers;
            let import = incoming.as_mut().map(|it| &mut it.writer);
            let chunk_bytes = self.config.snapshot_chunk_bytes;
            let Some(held) = resumption.held(&mut self.state, import, chunk_bytes) else {
                return cx.arm_transfers(self.group);
            };
            self.transfers.inquirer = None;
            self.transfers.inquiries_to_ignore =
                (held.len() / ANSWER_BYTES_PER_IGNORED_INQUIRY) as u32;
            cx.host.notify(leader, Notice::Holds { group: self.group, held });
        } else if self.transfers.incoming.as_mut().is_none_or(|it| it.writer.is_settled()) {
            self.transfers.inquirer = None;
            // A late inquiry of a former leader does not show that the group can do without this state.
            if self.raft.leader(&self.config.raft) == Some(leader)
                && let Some(why) = self.state.yield_to_snapshot()
            {
                self.give_up_state(why, cx);
            }
            cx.host.notify(leader, Notice::Holds { group: self.group, held: self.state.held() });
        } else {
            cx.arm_transfers(self.group);
        }
    }

    /// What a follower holds; none until it has said so.
    fn inquire(&mut self, peer: NodeId, cx: &mut Context<'_>) -> Option<Bytes> {
        let bytes_min = RESUMED_CHUNKS_MIN * self.config.snapshot_chunk_bytes as u64;
        let may_resume = self.state.is_resumable()
            && cx.host.root().level >= RESUMPTION_LEVEL
            && self.occupied_bytes() >= bytes_min
            && (self.group != ROOT || self.transfers.unanswered < ROOT_INQUIRIES_MAX);
        if !self.state.is_incremental() && !may_resume {
            self.transfers.unanswered = 0;
            self.transfers.inquiries.remove(&peer);
            return Some(Bytes::new());
        }
        let inquiry = self.transfers.inquiries.entry(peer).or_insert_with(|| {
            cx.host.notify(peer, Notice::WhatIsHeld { group: self.group });
            Inquiry::default()
        });
        inquiry.held.as_ref()?;
        self.transfers.inquiries.remove(&peer)?.held
    }

    /// Gives one piece that was wanted. Returns whether it could.
    fn provide(&mut self, wanted: ChunkWanted, cx: &mut Context<'_>) -> bool {
        let ChunkWanted { peer, snapshot, number } = wanted;
        if snapshot.is_none() {
            return self.offer(peer, cx);
        }
        let now = cx.host.peers().now();
        let is_due = |it: &Sending| cx.host.repair_rate.is_due(it.turn) && it.not_before <= now;
        if !self.transfers.outgoing.get(&peer).is_none_or(is_due) {
            self.note_paced(peer, number, cx);
            cx.arm_transfers(self.group);
            return false;
        }
        let going = self.transfers.outgoing.get_mut(&peer);
        match going.map_or(Ok(Poll::Ready(None)), |going| going.chunk(number)) {
            Ok(Poll::Pending) => {
                cx.arm_transfers(self.group);
                false
            }
            Ok(Poll::Ready(Some(chunk))) => {
                if self.group != ROOT
                    && let Some(going) = self.transfers.outgoing.get_mut(&peer)
                {
                    going.turn = cx.host.repair_rate.spend(chunk.bytes.len());
                    let root = &cx.host.root().members;
                    if let Some(rate) = cx.host.directory().move_rate(self.group, peer, root) {
                        // Time moves in ticks, so a copy may make up for one tick, but for no longer pause.
                        let from =
                            going.not_before.max(now.saturating_sub(self.config.tick_interval));
                        let micros = chunk.bytes.len() as u64 * 1_000_000 / rate;
                        going.not_before = from + Duration::from_micros(micros);
                    }
                }
                let is_new = |it: &&mut Queued| it.to.follower == peer && it.unsent <= number;
                if let Some(queued) = self.transfers.places.iter_mut().find(is_new) {
                    (queued.unsent, queued.idle_heartbeats) = (number + 1, 0);
                }
                self.with_raft(cx, |raft, _, out| raft.send_chunk(peer, chunk, out));
                true
            }
            Ok(Poll::Ready(None)) => {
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
        if self.transfers.outgoing.remove(&peer).is_some() {
            // A transfer that fails again and again must not keep its turn.
            self.transfers.places.retain(|it| it.to.follower != peer);
        }
        if self.applied() < self.raft().commit() && !self.is_throttled {
            // The engine could not be read for a while. The member's log may begin behind that state, which would then be sent
            // in vain again and again. A throttled state does advance, but may lag for as long as its clients write.
            return false;
        }
        let Some(snapshot) = self.applied_snapshot() else { return false };
        if !self.has_turn(peer, cx) {
            return false;
        }
        let Some(held) = self.inquire(peer, cx) else { return false };
        match self.state.export_any(Some(held), self.config.snapshot_chunk_bytes) {
            Ok(reader) => {
                self.transfers.outgoing.insert(peer, Sending::new(snapshot.clone(), reader));
                self.with_raft(cx, |raft, config, _| raft.offer_snapshot(config, peer, snapshot));
                true
            }
            Err(error) => {
                self.fail(error, cx);
                false
            }
        }
    }

    /// Installs a state that has arrived whole. Returns whether the next chunk can be taken without a wait for the disk.
    fn prepare_for_chunk(&mut self, cx: &mut Context<'_>) -> bool {
        if self.transfers.incoming.is_some()
            && !self.raft.needs_snapshot()
            && !self.is_receiving_snapshot()
        {
            // The log has overtaken the import, which would keep its files.
            self.transfers.incoming = None;
        }
        let Some(Receiving { writer, has_last_chunk, .. }) = self.transfers.incoming.as_deref_mut()
        else {
            return true;
        };
        let is_ready = if *has_last_chunk { writer.is_settled() } else { writer.is_ready() };
        if !is_ready {
            cx.arm_transfers(self.group);
        } else if let Some(whole) =
            self.transfers.incoming.take_if(|it| it.has_last_chunk).map(|it| *it)
        {
            self.install(whole, cx);
        }
        is_ready
    }

    /// Takes one piece that has come.
    fn receive(&mut self, Incoming { snapshot, chunk, .. }: Incoming, cx: &mut Context<'_>) {
        match self.take_in(snapshot, &chunk) {
            Some(()) if chunk.is_last => {}
            Some(()) => self.with_raft(cx, |raft, _, out| raft.chunk_taken(out)),
            None => self.refuse(cx),
        }
    }

    /// Adds a piece to the map that is being filled. None if nothing can be made of it.
    fn take_in(&mut self, snapshot: Snapshot, chunk: &Chunk) -> Option<()> {
        if chunk.number == 0 {
            self.transfers.inquiries_to_ignore = 0;
            let (snapshot, mut writer) = (snapshot.clone(), self.state.import_any_beyond()?);
            self.transfers.resumption.remnant().into_iter().for_each(|it| writer.reuse(it));
            self.transfers.incoming =
                Some(Box::new(Receiving { snapshot, writer, has_last_chunk: false }));
        }
        let receiving = self.transfers.incoming.as_mut().filter(|r| r.snapshot == snapshot)?;
        receiving.has_last_chunk = chunk.is_last;
        self.transfers.resumption.note_chunk(&self.raft);
        receiving.writer.add(&chunk.bytes).map_err(|why| self.halt(why)).ok()?.then_some(())
    }

    /// Puts a complete map in the store's place.
    fn install(&mut self, Receiving { snapshot, writer, .. }: Receiving, cx: &mut Context<'_>) {
        // What the state says of itself must be what the leader said of it: it is what a restart goes by.
        let said = writer.marker().and_then(|marker| decode_snapshot(marker).ok());
        // Only an incremental import outlasts the step of its last chunk.
        let is_wanted = !self.state.is_incremental() || self.raft.may_install(&snapshot);
        if said.as_ref() != Some(&snapshot) || !is_wanted {
            return self.refuse(cx);
        }
        let reused_bytes = writer.reused_bytes();
        let is_installed = self.state.install_any(writer);
        self.transfers.resumption.discard(&mut self.state);
        match is_installed {
            Ok(true) => {
                self.transfers.inquirer = None;
                self.transfers.reused_bytes += reused_bytes;
                self.installed(snapshot, cx);
            }
            Ok(false) => self.refuse(cx),
            // The map has taken the place of the store's, and could not be read then.
            Err(error) => {
                self.with_raft(cx, |raft, _, out| raft.chunk_refused(out));
                if !self.config.mutants().has("uses_a_store_that_it_could_not_read") {
                    self.give_up_state(error, cx);
                }
            }
        }
    }

    /// The remnant goes too: it may be what the disk has no room beside, or what cannot be read.
    fn refuse(&mut self, cx: &mut Context<'_>) {
        self.transfers.resumption.discard(&mut self.state);
        (self.transfers.incoming, self.transfers.inquiries_to_ignore) = (None, INQUIRIES_IGNORED);
        self.with_raft(cx, |raft, _, out| raft.chunk_refused(out));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_raft::{Index, Membership, Term};

    use super::*;
    use crate::model::Export;

    /// Ten chunks of one byte. After a rewind it is not ready at first, like an export that reads in the background.
    #[derive(Default)]
    struct Digits {
        next: u8,
        is_reading: bool,
    }

    impl Export for Digits {
        type Position = u8;

        fn position(&self) -> u8 {
            self.next
        }

        fn rewind(&mut self, next: u8) {
            *self = Digits { next, is_reading: true };
        }

        fn is_ready(&mut self) -> bool {
            !std::mem::take(&mut self.is_reading)
        }

        fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
            self.next += 1;
            Ok((self.next <= 10).then(|| (vec![self.next - 1].into(), self.next == 10)))
        }
    }

    #[test]
    fn a_transfer_goes_on_if_chunks_are_acknowledged_while_they_are_read_again() {
        let membership = Arc::new(Membership::of_voters([NodeId(1)]));
        let snapshot = Snapshot { index: Index(1), term: Term(1), membership };
        let mut sending = Sending::new(snapshot, Box::new(Digits::default()));
        let mut digit = |number| sending.chunk(number).unwrap().map(|it| Some(it?.bytes[0]));
        (0..6).for_each(|number| assert_eq!(digit(number), Poll::Ready(Some(number as u8))));
        assert_eq!(digit(2), Poll::Pending);
        assert_eq!(digit(6), Poll::Ready(Some(6)));
        assert_eq!([digit(4), digit(4)], [Poll::Pending, Poll::Ready(Some(4))]);
        assert_eq!(digit(10), Poll::Ready(None));
    }
}
