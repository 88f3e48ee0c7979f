//! How a snapshot gets from a leader to a follower, in chunks (§7).
//!
//! The incarnation of a transfer: a follower lacks entries that the leader has compacted, or says that it needs a snapshot
//! whatever the log holds. The leader asks its application for a state ([`Raft::chunks_wanted`] with no snapshot), which
//! takes a view of it and names it ([`Raft::offer_snapshot`]), and from then on gives the chunks that are asked for
//! ([`Raft::send_chunk`]). The follower passes them on to its application in order, without a gap
//! ([`Raft::take_chunk`]); each that the application has taken ([`Raft::chunk_taken`]) is acknowledged. With the last,
//! the application puts the state in place durably, and says so ([`Raft::installed`]).
//!
//! A few chunks are under way at a time. If no answer comes for two heartbeats, the leader asks which chunks have
//! arrived. The question travels behind them, so those that the answer lacks are lost, and are sent again. Time alone is no
//! reason: on a slow connection, copies would keep each other from arriving. When the connection is lost, so is what was
//! under way.
//!
//! The follower also answers earlier questions and duplicate chunks, and these answers look the same. So only the first answer
//! after a silence counts as the answer to the question. Bursts of answers can still mislead the leader, as when groups share
//! a connection. So its wait doubles after each retransmission. If answers are further apart than the longest wait,
//! duplicates can cause more duplicates.
//!
//! A follower may say that it has no chunk, or fewer than before: it has crashed, the first chunk was lost, or it has
//! compacted its log past the snapshot. Then the transfer restarts under a new number, with a state of that time.
//! It ends with the leader's term, with a follower that is silent for long, and as soon as the follower turns out to have
//! what the log lacks. The application keeps a view for as long as [`Raft::transfers`] names it.
//!
//! Meanwhile the follower gets messages without entries, so that it keeps to its leader. The entries after the snapshot
//! wait in its [backlog](super::backlog).

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{NodeId, Out};

use super::backlog::{Backlog, STALLED_TIMEOUTS_MAX};
use super::log::{Index, Term};
use super::message::{InstallSnapshot, Message, Outcome};
use super::snapshot::Snapshot;
use super::{Config, Raft, Role};

/// After how many heartbeats without an answer the follower is asked what has arrived; and again after twice as
/// many, and so on.
const HEARTBEATS_PATIENT: u32 = 2;
/// The longest pause between two questions, in heartbeats.
const HEARTBEATS_UNASKED_MAX: u32 = 64;
/// How often [`HEARTBEATS_PATIENT`] doubles in one transfer.
const DOUBLINGS_MAX: u32 = 4;
/// How many chunks are under way to one follower, at most, however small they are.
pub const CHUNKS_IN_FLIGHT_MAX: usize = 16;
/// After how many election timeouts without a word from its follower a transfer is given up, if no chunk has arrived.
const SILENCE_MAX: u32 = 10;

/// What a leader wants of its application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkWanted {
    /// For whom.
    pub peer: NodeId,
    /// Of which state; none if the application is to offer one.
    pub snapshot: Option<Snapshot>,
    /// Which chunk of it, counted from 0. None is asked for again that the follower has acknowledged.
    pub number: u64,
}

/// A piece of a state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chunk {
    /// Counted from 0.
    pub number: u64,
    /// The piece.
    pub bytes: Bytes,
    /// Whether it completes the state.
    pub is_last: bool,
}

/// A piece of a state that a leader has sent: always the one after that which came before, or the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    /// Who sent it.
    pub from: NodeId,
    /// What the state stands for.
    pub snapshot: Snapshot,
    /// The piece. With number 0, what came before belongs to a transfer that is no more.
    pub chunk: Chunk,
}

/// A transfer, as the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Transfer {
    /// Counted within the leader's term.
    number: u64,
    /// What is sent, once the application has offered it.
    snapshot: Option<Snapshot>,
    /// The next chunk to send.
    next: u64,
    /// The chunks before this one were sent once, at least.
    sent: u64,
    /// The last chunk, once it was sent.
    last: Option<u64>,
    /// The follower's application has taken the chunks before this one.
    acknowledged: u64,
    /// The sizes of the chunks from there to `next`.
    in_flight: VecDeque<usize>,
    /// Heartbeats since the last answer.
    waited: u32,
    /// Retransmissions that answers have caused, up to [`DOUBLINGS_MAX`].
    doublings: u32,
    /// Since its last answer, the follower was asked whether it has the chunks that are under way.
    is_asked: bool,
}

impl Transfer {
    fn new(number: u64) -> Self {
        Transfer {
            number,
            snapshot: None,
            next: 0,
            sent: 0,
            last: None,
            acknowledged: 0,
            in_flight: VecDeque::new(),
            waited: 0,
            doublings: 0,
            is_asked: false,
        }
    }

    /// The chunks that are under way count as lost.
    fn send_again(&mut self) {
        self.next = self.acknowledged;
        self.in_flight.clear();
        self.waited = 0;
        self.is_asked = false;
    }

    /// Whether what is sent is older than what `matched` says of the follower.
    pub(super) fn is_outdated(&self, matched: Index) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.index <= matched)
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().sum()
    }

    /// Whether it is time to ask what has arrived.
    fn is_overdue(&mut self) -> bool {
        self.waited += 1;
        let patience = HEARTBEATS_PATIENT << self.doublings;
        let is_time = self.waited >= patience
            && (self.waited.is_power_of_two()
                || self.waited.is_multiple_of(HEARTBEATS_UNASKED_MAX));
        is_time && !self.in_flight.is_empty()
    }

    /// Whether a follower that waits for chunk `next`, and has made no progress, cannot go on with this transfer.
    fn must_restart(&self, next: u64) -> bool {
        if self.waited >= HEARTBEATS_PATIENT {
            next == 0 || next < self.acknowledged
        } else {
            // A lower `next` above 0 may be an old answer that arrives late.
            next == 0 && self.acknowledged > 0
        }
    }

    fn is_ready(&self, config: &Config) -> bool {
        self.last.is_none_or(|last| self.next <= last)
            && self.bytes_in_flight() < config.chunk_bytes_in_flight_max
            && self.in_flight.len() < CHUNKS_IN_FLIGHT_MAX
    }
}

/// A transfer, as the follower knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Receipt {
    from: NodeId,
    /// Its name: the leader's term, and its number therein. Later ones have larger names.
    name: (Term, u64),
    snapshot: Snapshot,
    /// The next chunk that is passed on.
    next: u64,
    /// The application has taken the chunks before this one.
    taken: u64,
    /// Chunks that the application has yet to fetch.
    chunks: VecDeque<Chunk>,
}

impl Raft {
    /// Leader: the next chunk that the application must give, for each member that can take one. Call it after each step,
    /// until there is none.
    pub fn chunks_wanted(&self, config: &Config) -> impl Iterator<Item = ChunkWanted> {
        let leader = match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        };
        // Until our term is open, followers may know more to be committed than we do, and one whose state is damaged needs
        // one that is newer than ours. One whose log ends before ours begins does not; and our term may have to wait for
        // it, so it must not have to wait for our term.
        let is_open = leader.is_some_and(|leader| self.commit >= leader.opened_at);
        let waits_for_all = config.mutants.has("offers_no_snapshot_before_its_term_opens");
        let progress = leader.into_iter().flat_map(|leader| &leader.progress);
        progress.filter_map(move |(peer, progress)| {
            let transfer = progress.transfer()?;
            let may_begin = is_open || (progress.lacks_entries_before(&self.log) && !waits_for_all);
            (may_begin && transfer.is_ready(config)).then(|| ChunkWanted {
                peer: *peer,
                snapshot: transfer.snapshot.clone(),
                number: transfer.next,
            })
        })
    }

    /// Leader: the application has taken a view of its state, and will give chunks of it to the transfer to `peer`.
    pub fn offer_snapshot(&mut self, config: &Config, peer: NodeId, snapshot: Snapshot) {
        config.assert(snapshot.index <= self.commit, "an offered snapshot is committed");
        config
            .assert(snapshot.index >= self.log.base().index, "an offered snapshot reaches the log");
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&peer) else { return };
        let Some(transfer) = progress.transfer_mut() else { return };
        let backlog = Backlog::after(snapshot.index);
        *transfer = Transfer { snapshot: Some(snapshot), ..Transfer::new(transfer.number) };
        progress.backlog = Some(Box::new(backlog));
    }

    /// Leader: sends a chunk that was wanted.
    pub fn send_chunk(&mut self, peer: NodeId, chunk: Chunk, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let transfer = leader.progress.get_mut(&peer).and_then(|progress| progress.transfer_mut());
        let Some(transfer) = transfer else { return };
        let Some(snapshot) = &transfer.snapshot else { return };
        if chunk.number != transfer.next {
            return;
        }
        transfer.next += 1;
        transfer.sent = transfer.sent.max(transfer.next);
        transfer.last = chunk.is_last.then_some(chunk.number).or(transfer.last);
        transfer.in_flight.push_back(chunk.bytes.len());
        let Chunk { number, bytes, is_last } = chunk;
        let handshake = self.memory.early_handshake_for(self.boot, peer);
        let install = InstallSnapshot {
            term: self.term,
            transfer: transfer.number,
            snapshot: snapshot.clone(),
            number,
            bytes,
            is_last,
            handshake,
        };
        // What is committed stays so, whatever our own disk has yet to do.
        out.send_early(peer, Message::InstallSnapshot(install));
    }

    /// Leader, at each heartbeat: asks the followers that have not answered for a while which chunks they have.
    pub(super) fn ask_for_chunks_taken(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        for (peer, progress) in &mut leader.progress {
            let Some(transfer) = progress.transfer_mut() else { continue };
            let Some(snapshot) = transfer.snapshot.clone().filter(|_| transfer.is_overdue()) else {
                continue;
            };
            if config.mutants.has("repeats_what_is_unanswered") {
                transfer.send_again();
                continue;
            }
            transfer.is_asked = true;
            let question = InstallSnapshot {
                term: self.term,
                transfer: transfer.number,
                snapshot,
                // The follower cannot take a chunk so far ahead, and answers which one it waits for.
                number: transfer.sent + 1,
                bytes: Bytes::new(),
                is_last: false,
                handshake: self.memory.early_handshake_for(self.boot, *peer),
            };
            // As in `send_chunk`.
            out.send_early(*peer, Message::InstallSnapshot(question));
        }
    }

    /// Leader: the transfers that are under way; the application's other views can go.
    pub fn transfers(&self) -> impl Iterator<Item = (NodeId, &Snapshot)> + '_ {
        let leader = match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        };
        let progress = leader.into_iter().flat_map(|leader| &leader.progress);
        progress
            .filter_map(|(peer, progress)| Some((*peer, progress.transfer()?.snapshot.as_ref()?)))
    }

    /// Leader: whether a follower needs a snapshot, whether or not the application has offered one yet.
    pub fn awaits_snapshot(&self, peer: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.get(&peer).is_some_and(|progress| progress.transfer().is_some())
    }

    /// Leader: begins the transfers that are needed, and drops those that are not, or whose follower is silent.
    pub(super) fn look_after_transfers(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        for progress in leader.progress.values_mut() {
            let has_chunks = progress.chunks_acknowledged() > 0;
            let silence_max = if has_chunks { STALLED_TIMEOUTS_MAX } else { SILENCE_MAX };
            if !progress.lacks_before(&self.log) {
                progress.end_transfer();
                if progress.matched() >= self.commit {
                    progress.backlog = None;
                }
            } else if progress.silence() > silence_max {
                progress.abandon_catch_up();
            } else if progress.silence() == 0 && progress.has_no_use_of_its_transfer() {
                leader.transfers += 1;
                progress.begin_transfer(Transfer::new(leader.transfers));
            }
        }
    }

    /// Leader: the follower's application has taken the chunks before `next`; 0 says that it knows nothing of them.
    pub(super) fn on_chunks_taken(&mut self, from: NodeId, number: u64, next: u64) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        let Some(transfer) = progress.transfer_mut().filter(|t| t.number == number) else { return };
        if next > transfer.last.unwrap_or(transfer.sent) {
            // The last one is never taken on its own: it is installed.
            self.nonsense += 1;
        } else if next > transfer.next {
            // Chunks that we count as lost have arrived after all.
            transfer.next = next;
            transfer.acknowledged = next;
            transfer.in_flight.clear();
        } else if next > transfer.acknowledged {
            transfer.in_flight.drain(..(next - transfer.acknowledged) as usize);
            transfer.acknowledged = next;
        } else if transfer.must_restart(next) {
            self.restart_transfer(from);
            return;
        } else if next == transfer.acknowledged && transfer.is_asked {
            transfer.send_again();
            transfer.doublings = DOUBLINGS_MAX.min(transfer.doublings + 1);
        }
        (transfer.waited, transfer.is_asked) = (0, false);
    }

    /// Leader: begins the transfer to `peer` again, with a new state. The application calls this if it cannot give a chunk
    /// that is wanted.
    pub fn restart_transfer(&mut self, peer: NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(transfer) = leader.progress.get_mut(&peer).and_then(|p| p.transfer_mut()) {
            // With the old number, the follower would join chunks of two states.
            leader.transfers += 1;
            *transfer = Transfer::new(leader.transfers);
        }
    }

    /// Leader: what was under way on a connection is lost with it.
    pub(super) fn on_lost_follower(&mut self, peer: NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(transfer) = leader.progress.get_mut(&peer).and_then(|p| p.transfer_mut()) {
            transfer.send_again();
        }
    }

    pub(super) fn on_install_snapshot(
        &mut self,
        config: &Config,
        from: NodeId,
        install: InstallSnapshot,
        out: &mut Out<'_, Self>,
    ) {
        if install.term < self.term {
            self.answer(from, Outcome::Stale, out);
            return;
        }
        if self.is_leader() && install.term == self.term {
            // Two leaders in one term, as in `on_append`.
            self.nonsense += 1;
            return;
        }
        let state = &install.snapshot;
        if !state.is_possible() || state.term > install.term || state.index >= Index::END {
            self.nonsense += 1;
            return;
        }
        self.hear_leader(config, from, install.term, out);
        let InstallSnapshot { term, transfer, snapshot, number, bytes, is_last, .. } = install;
        if !self.needs_snapshot {
            // What is committed here, the leader has as well (§5.4.3); and so it is if our log agrees with its state.
            if self.log.term_at(snapshot.index) == Some(snapshot.term) {
                self.commit_to(config, snapshot.index, out);
            }
            if snapshot.index <= self.commit {
                self.end_of_transfer();
                self.acknowledge(from, self.commit, out);
                return;
            }
        } else if snapshot.index < self.log.base().index {
            // The entries behind that state are gone here. We may have installed it before, and the leader missed our answer.
            self.tell_chunks_taken(from, transfer, 0, out);
            return;
        }
        let name = (term, transfer);
        // The checks above are about this chunk's snapshot, but the first chunk's is the one that will be installed.
        let is_of_another =
            |receipt: &Receipt| receipt.name == name && receipt.snapshot != snapshot;
        if self.contradicts_committed(&snapshot) || self.receipt.as_ref().is_some_and(is_of_another)
        {
            self.nonsense += 1;
            return;
        }
        if self.receipt.as_ref().is_some_and(|receipt| receipt.name > name) {
            return;
        }
        if self.receipt.as_ref().is_none_or(|receipt| receipt.name != name) {
            self.receipt = (number == 0).then(|| Receipt {
                from,
                name,
                snapshot,
                next: 0,
                taken: 0,
                chunks: VecDeque::new(),
            });
        }
        match &mut self.receipt {
            Some(receipt) if number == receipt.next => {
                receipt.next += 1;
                receipt.chunks.push_back(Chunk { number, bytes, is_last });
            }
            Some(receipt) => {
                let next = receipt.taken;
                self.tell_chunks_taken(from, transfer, next, out);
            }
            None => self.tell_chunks_taken(from, transfer, 0, out),
        }
    }

    fn tell_chunks_taken(&self, leader: NodeId, transfer: u64, next: u64, out: &mut Out<'_, Self>) {
        self.answer(leader, Outcome::ChunksTaken { transfer, next }, out);
    }

    /// Follower: the next chunk for the application. To be asked after each step, until there is nothing.
    pub fn take_chunk(&mut self) -> Option<Incoming> {
        let receipt = self.receipt.as_mut()?;
        let chunk = receipt.chunks.pop_front()?;
        Some(Incoming { from: receipt.from, snapshot: receipt.snapshot.clone(), chunk })
    }

    /// Follower: whether a snapshot that is arriving may still be installed. An application asks this if other steps have come
    /// since the last chunk did: the log may have passed the snapshot, or this member may have become a candidate.
    pub fn may_install(&self, snapshot: &Snapshot) -> bool {
        let is_arriving = |it: &Receipt| it.snapshot == *snapshot && it.name.0 == self.term;
        let oldest = if self.needs_snapshot { self.log.base().index } else { self.commit.next() };
        self.receipt.as_ref().is_some_and(is_arriving)
            && matches!(self.role, Role::Follower { .. })
            && snapshot.index >= oldest
            && !self.contradicts_committed(snapshot)
    }

    /// Follower: the application has taken one more chunk of those that it fetched. It need not be durable: after a
    /// crash, the transfer begins again. The last one is not for here, but for [`Raft::installed`].
    pub fn chunk_taken(&mut self, out: &mut Out<'_, Self>) {
        let Some(receipt) = &mut self.receipt else { return };
        receipt.taken = (receipt.taken + 1).min(receipt.next);
        let Receipt { from, name: (term, transfer), taken, .. } = *receipt;
        if term == self.term {
            self.tell_chunks_taken(from, transfer, taken, out);
        }
    }

    /// Follower: the application can't make anything of what it was given. The transfer begins again.
    pub fn chunk_refused(&mut self, out: &mut Out<'_, Self>) {
        let Some(Receipt { from, name: (term, transfer), .. }) = self.receipt.take() else {
            return;
        };
        if term == self.term {
            self.tell_chunks_taken(from, transfer, 0, out);
        }
    }

    /// Follower: nothing more is expected of the transfer. Returns the leader that waits for its end.
    pub(super) fn end_of_transfer(&mut self) -> Option<NodeId> {
        let Receipt { from, name: (term, _), .. } = self.receipt.take()?;
        (term == self.term).then_some(from)
    }

    /// The application's state is damaged, while log and votes are well: a snapshot is needed, however long the log is.
    /// Until one is installed, this member helps others to commit and elects them, and does not lead.
    pub fn request_snapshot(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.needs_snapshot = true;
        self.wake(config, None, out);
        if !matches!(self.role, Role::Follower { .. }) {
            self.follow(config, self.term, None, out);
        }
    }

    /// Whether the application waits for a snapshot.
    pub fn needs_snapshot(&self) -> bool {
        self.needs_snapshot
    }
}
