//! How a leader copies its log, and when an entry is committed (§5.3, §5.4). The other side is in `follower`.

use std::collections::VecDeque;

use quorate_core::{NodeId, Out};

use super::backlog::Backlog;
use super::changes::Count;
use super::founding::ASKED_MAX;
use super::log::{Entry, Index, Log, Term};
use super::message::{Append, Message, Outcome};
use super::transfer::Transfer;
use super::{Config, Raft, Record, Role, Timer};

/// Heartbeats wait behind entries that are under way, unless these are more than this part of a full message: on a slow
/// connection, the follower would take its leader for dead.
const PART_WAITED_FOR: usize = 16;

/// A member that waits for founding members asks several times between two looks. After so many without a question it is down.
const LOOKS_UNASKED_MAX: u32 = 2;

/// What an answer of a follower tells of its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recall {
    /// The follower remembers what it has acknowledged.
    Whole,
    /// It was given before the follower restarted.
    Outdated,
    /// The follower lacks an entry that it acknowledged in an earlier run.
    Forgotten,
}

/// A message with entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sent {
    /// The entry before the first, and its term.
    previous: (Index, Term),
    last: Index,
    bytes: usize,
}

/// What a leader knows of one follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// The follower's log agrees with ours up to here, durably.
    matched: Index,
    /// The follower's run in which it said so. What it says of its log in an earlier run is out of date.
    run: u64,
    /// The next entry to send.
    next: Index,
    /// The messages with entries that are under way, oldest first.
    in_flight: VecDeque<Sent>,
    bytes_in_flight: usize,
    /// Whether `next` is a guess, which the one message under way tests; else messages follow each other unanswered.
    is_probing: bool,
    /// While probing: whether the follower has answered a message without entries since, so that the next one asks whether
    /// the probe has arrived.
    doubts_probe: bool,
    /// The newest round of reads it has answered.
    round: u64,
    /// The newest round for which it has stated a promise that is long enough (`lease`).
    pub(super) promised: u64,
    /// Whether its messages leave out the newest round, so that it need not answer (`thrift`).
    pub(super) skips_round: bool,
    /// The newest commit index that it was sent. It is kept only with [`Config::is_thrifty_with_reads`].
    pub(super) told_commit: Index,
    /// Whether it has answered since the last look of [`Raft::check_quorum`].
    has_answered: bool,
    /// Whether it is to get a message at the end of this batch, even one without entries.
    owes_message: bool,
    /// Looks of [`Raft::check_quorum`] since it last answered.
    silence: u32,
    /// How often it has asked what we know of it since it last answered (`founding`).
    asked: u32,
    /// Looks of [`Raft::check_quorum`] since it last asked that, up to the number after which it counts as gone.
    looks_unasked: u32,
    /// Whether its application needs a snapshot, though its log does not.
    needs_snapshot: bool,
    /// Meanwhile: how many more bytes of entries it gets. It cannot apply them, so they stay in its memory.
    room_bytes: usize,
    /// The snapshot that is being sent to it.
    transfer: Option<Box<Transfer>>,
    /// The compacted entries after that snapshot, until the follower has caught up.
    pub(super) backlog: Option<Box<Backlog>>,
}

impl Progress {
    /// A follower of which nothing is known but whether it was heard.
    pub(super) fn new(next: Index, has_answered: bool) -> Self {
        Progress {
            matched: Index(0),
            run: 0,
            next,
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            is_probing: true,
            doubts_probe: false,
            round: 0,
            promised: 0,
            skips_round: false,
            told_commit: Index(0),
            has_answered,
            owes_message: true,
            silence: 0,
            asked: 0,
            looks_unasked: LOOKS_UNASKED_MAX,
            needs_snapshot: false,
            room_bytes: 0,
            transfer: None,
            backlog: None,
        }
    }

    pub(super) fn matched(&self) -> Index {
        self.matched
    }

    /// Whether it is known to lack no more than so many of the entries up to `last`. Of one that never said what it
    /// holds, nothing is known. A backlog counts as too many: a few entries can be gigabytes.
    pub(super) fn lacks_at_most(&self, entries: u64, last: Index) -> bool {
        self.matched > Index(0) && last.0 - self.matched.0 <= entries && self.backlog_bytes() == 0
    }

    /// What an answer that the follower gave in `run` tells of its memory.
    pub(super) fn recall(&mut self, run: u64, outcome: Outcome) -> Recall {
        match outcome {
            _ if run < self.run => Recall::Outdated,
            // Its log only ever changes behind what it has acknowledged in our term: in the same run, this is a straggler.
            Outcome::Conflict { rejected, term, first }
                if run > self.run
                    && (rejected <= self.matched || (term.is_none() && first <= self.matched)) =>
            {
                Recall::Forgotten
            }
            Outcome::Matched(matched) | Outcome::NeedsSnapshot(matched)
                if matched >= self.matched =>
            {
                self.run = run;
                Recall::Whole
            }
            _ => Recall::Whole,
        }
    }

    /// Whether it has acknowledged entries in a run before `run`, and has not confirmed them since.
    pub(super) fn is_from_before(&self, run: u64) -> bool {
        self.run < run && self.matched > Index(0)
    }

    /// The follower has forgotten what it acknowledged before `run`. What it holds is to be found out again.
    pub(super) fn forget(&mut self, run: u64) {
        self.matched = Index(0);
        self.run = run;
    }

    /// Whether it answers, and gets entries from the log as they come.
    pub(super) fn is_streaming(&self) -> bool {
        !self.is_probing && self.silence == 0 && !self.needs_snapshot && self.transfer.is_none()
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// It is to get a message with the newest round.
    pub(super) fn owes_round(&mut self) {
        (self.owes_message, self.skips_round) = (true, false);
    }

    pub(super) fn owes_message(&mut self) {
        self.owes_message = true;
    }

    /// Whether it has answered since the last look of [`Raft::check_quorum`].
    pub(super) fn has_answered(&self) -> bool {
        self.has_answered
    }

    pub(super) fn take_answered(&mut self) -> bool {
        let has_answered = std::mem::take(&mut self.has_answered);
        self.silence = if has_answered { 0 } else { self.silence + 1 };
        self.looks_unasked = (self.looks_unasked + 1).min(LOOKS_UNASKED_MAX);
        has_answered
    }

    /// It asks what we know of it.
    pub(super) fn was_asked(&mut self) {
        self.asked = self.asked.saturating_add(1);
        self.looks_unasked = 0;
    }

    /// Whether it has waited too long for a founding member, and still does (`founding`).
    pub(super) fn waits_in_vain(&self) -> bool {
        self.asked >= ASKED_MAX && self.looks_unasked < LOOKS_UNASKED_MAX
    }

    /// How many looks of [`Raft::check_quorum`] in a row found that it had not answered.
    pub(super) fn silence(&self) -> u32 {
        self.silence
    }

    /// Whether it holds everything up to `last`, and nothing is under way to it.
    pub(super) fn is_level(&self, last: Index) -> bool {
        self.matched == last
            && self.in_flight.is_empty()
            && !self.needs_snapshot
            && self.transfer.is_none()
    }

    /// Whether the follower needs more than its backlog and `log`.
    pub(super) fn lacks_before(&self, log: &Log) -> bool {
        self.lacks_entries_before(log) || self.needs_snapshot
    }

    /// Whether the follower lacks entries before its backlog and `log`.
    pub(super) fn lacks_entries_before(&self, log: &Log) -> bool {
        self.next < self.source(log, self.next).first_index()
    }

    /// Whether its application needs a snapshot, though its log does not.
    pub(super) fn needs_snapshot(&self) -> bool {
        self.needs_snapshot
    }

    /// Whether nothing is being sent that would help: the follower may have come up to the snapshot by itself, while we
    /// compacted what it lacks next.
    pub(super) fn has_no_use_of_its_transfer(&self) -> bool {
        self.transfer
            .as_ref()
            .is_none_or(|transfer| !self.needs_snapshot && transfer.is_outdated(self.matched))
    }

    pub(super) fn transfer(&self) -> Option<&Transfer> {
        self.transfer.as_deref()
    }

    pub(super) fn transfer_mut(&mut self) -> Option<&mut Transfer> {
        self.transfer.as_deref_mut()
    }

    pub(super) fn begin_transfer(&mut self, transfer: Transfer) {
        self.transfer = Some(Box::new(transfer));
    }

    pub(super) fn end_transfer(&mut self) {
        self.transfer = None;
    }

    /// Limits the further entries for a follower whose application needs a snapshot.
    pub(super) fn limit_room(&mut self, bytes_max: usize) {
        self.room_bytes = self.room_bytes.min(bytes_max);
    }

    /// The last entry of the next message; below `next` if it is to carry none.
    fn send_up_to(&self, config: &Config, last: Index, is_term_open: bool) -> Index {
        // Its snapshot waits until the term is open, and the term may need this follower for that.
        let has_no_room = self.needs_snapshot && self.room_bytes == 0 && is_term_open;
        let is_full = has_no_room || self.bytes_in_flight >= config.bytes_in_flight_max;
        if is_full || (self.is_probing && !self.in_flight.is_empty()) {
            return self.next.previous();
        }
        last.min(Index(self.matched.0.saturating_add(config.entries_in_flight_max)))
    }
}

impl Progress {
    /// Takes note of a message with entries. What is under way is never sent again because time has passed: on a slow
    /// connection, copies would keep each other from arriving. It is sent again once the follower says that it lacks it.
    fn sent(&mut self, sent: Sent) {
        if !self.is_probing {
            self.next = sent.last.next();
        }
        self.bytes_in_flight += sent.bytes;
        let entries = (sent.last.0 - sent.previous.0.0) as usize;
        self.room_bytes = self.room_bytes.saturating_sub(sent.bytes + entries * size_of::<Entry>());
        self.in_flight.push_back(sent);
    }

    /// Whether so much is under way that a message behind it would be late.
    fn is_congested(&self, config: &Config) -> bool {
        let chunks = self.transfer().map_or(0, Transfer::bytes_in_flight);
        self.bytes_in_flight + chunks > config.append_bytes_max / PART_WAITED_FOR
    }

    /// The follower holds everything up to `matched`.
    fn arrived(&mut self, matched: Index) {
        self.matched = self.matched.max(matched);
        self.next = self.next.max(matched.next());
        if let Some(backlog) = &mut self.backlog {
            backlog.release(matched);
        }
        while let Some(sent) = self.in_flight.pop_front_if(|sent| sent.last <= matched) {
            self.bytes_in_flight -= sent.bytes;
        }
        match self.in_flight.back() {
            Some(_) if self.is_probing && !self.doubts_probe => {
                self.doubts_probe = true;
                self.owes_message = true;
            }
            // It has the probe. If not, it says so when it gets what follows.
            Some(probe) if self.is_probing => {
                self.next = self.next.max(probe.last.next());
                self.is_probing = false;
            }
            _ => self.is_probing = false,
        }
    }

    /// The entry that a message without others asks about.
    fn asks_about(&self) -> Index {
        let probe = self.in_flight.back().filter(|_| self.is_probing && self.doubts_probe);
        probe.map_or(self.next.previous(), |probe| probe.last)
    }

    /// `index` with its term, for a message that continues after it.
    fn previous_at(&self, log: &Log, index: Index) -> Option<(Index, Term)> {
        Some((index, self.source(log, index).term_at(index)?))
    }

    /// Whether the follower can lack the entry at `index`, as far as we know. If not, its answer is out of date.
    fn may_lack(&self, index: Index) -> bool {
        index > self.matched && (index < self.next || index == self.asks_about())
    }

    /// The follower lacks what comes before `next`, and so will have refused all that is under way.
    fn probe_from(&mut self, next: Index) {
        self.next = next.max(self.matched.next());
        self.in_flight.clear();
        self.bytes_in_flight = 0;
        self.is_probing = true;
        self.doubts_probe = false;
        self.owes_message = true;
    }
}

impl Raft {
    /// Adds entries to our own log, in records no larger than messages are.
    pub(super) fn append(
        &mut self,
        config: &Config,
        mut entries: Vec<Entry>,
        out: &mut Out<'_, Self>,
    ) {
        self.wake(config, None, out);
        self.stir();
        while !entries.is_empty() {
            let rest = entries.split_off(count_within(&entries, config.append_bytes_max));
            let after = self.log.last_index();
            for entry in &entries {
                let is_own = entry.term == self.term;
                config.assert(entry.term >= self.log.last_term(), "terms rise along the log");
                config.assert(is_own || !self.is_leader(), "a leader appends in its own term");
                self.log.push(entry.clone());
                if let Some(membership) = &entry.membership {
                    self.memberships.push(self.log.last_index(), membership.clone());
                }
            }
            self.persist_entries(after, entries, out);
            entries = rest;
        }
    }

    pub(super) fn persist_entries(
        &mut self,
        after: Index,
        entries: Vec<Entry>,
        out: &mut Out<'_, Self>,
    ) {
        let commit = self.commit_to_write();
        let number = out.persist(Record::Appended { after, entries, commit });
        self.unsynced.push_back((number, self.log.last_index()));
        self.needed.appended(number, self.log.last_index());
    }

    pub(super) fn heartbeat(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        for progress in leader.progress.values_mut() {
            progress.owes_round();
            if progress.is_probing && config.mutants.has("repeats_what_is_unanswered") {
                progress.probe_from(progress.next);
            }
        }
        leader.spares.on_heartbeat(config);
        self.note_heartbeat();
        self.ask_for_chunks_taken(config, out);
        self.open_lease_round(config, out);
        out.arm(Timer::Heartbeat, config.heartbeat_interval..config.heartbeat_interval);
        self.arm_flush(out);
    }

    /// Leader: sends every follower what it lacks, and a message without entries to those that are owed one.
    pub(super) fn replicate(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.look_after_transfers();
        let members = self.memberships.newest();
        let is_only_voter = members.is_only_voter(config.me)
            && self.memberships.committed(self.commit).is_only_voter(config.me);
        let Role::Leader(leader) = &mut self.role else { return };
        let (round, is_term_open) = (leader.reads.round(), self.commit >= leader.opened_at);
        let log = &self.log;
        let (term, boot, memory) = (self.term, self.boot, &self.memory);
        let mut send = |peer: NodeId, previous: (Index, Term), entries, commit, round| {
            let (previous_index, previous_term) = previous;
            let handshake = memory.early_handshake_for(boot, peer);
            let append =
                Append { term, previous_index, previous_term, entries, commit, round, handshake };
            // May overtake our own disk: we count ourselves only once our copy is durable (`on_synced`), and what others
            // hold is theirs to answer for (thesis §10.2.1).
            out.send_early(peer, Message::Append(append));
        };
        for (peer, progress) in &mut leader.progress {
            let round = if progress.skips_round { 0 } else { round };
            if progress.lacks_entries_before(log) {
                // It gets a snapshot. Meanwhile it must keep to us; and if it has what we lack, it says so.
                if std::mem::take(&mut progress.owes_message) {
                    let base = progress.source(log, progress.next).base();
                    send(*peer, (base.index, base.term), Vec::new(), Index(0), round);
                }
                continue;
            }
            let is_spare = leader.spares.nodes.contains(peer);
            if is_spare && !progress.owes_message {
                continue;
            }
            // A member that is being removed must hear of that before it is committed.
            let is_held_back = is_only_voter && members.get(*peer).is_some();
            let newest = if is_spare { self.commit } else { self.log.last_index() };
            let newest = self.withdrawals.limit_for(is_held_back, newest);
            if progress.owes_message && progress.is_congested(config) {
                // A message that need not wait for what is under way ([`Message::is_bulk`]), so that the follower keeps to
                // us, and we learn that it does. It asks for nothing that is under way.
                let oldest = progress.in_flight.front().map(|sent| sent.previous);
                let last_sent = || progress.previous_at(log, progress.next.previous());
                if let Some(previous) = oldest.or_else(last_sent) {
                    send(*peer, previous, Vec::new(), Index(0), round);
                }
            }
            loop {
                let last = progress.send_up_to(config, newest, is_term_open);
                let entries = if last >= progress.next {
                    let unsent = progress.source(log, progress.next).slice(progress.next..=last);
                    unsent[..count_within(unsent, config.append_bytes_max)].to_vec()
                } else if progress.owes_message {
                    Vec::new()
                } else {
                    break;
                };
                let at = if entries.is_empty() {
                    progress.asks_about()
                } else {
                    progress.next.previous()
                };
                let Some(previous) = progress.previous_at(log, at) else { break };
                progress.owes_message = false;
                let last = Index(previous.0.0 + entries.len() as u64);
                if config.is_thrifty_with_reads {
                    progress.told_commit = self.commit.min(last);
                }
                if !entries.is_empty() {
                    let bytes = entries.iter().map(|entry| entry.payload.len()).sum();
                    progress.sent(Sent { previous, last, bytes });
                }
                send(*peer, previous, entries, self.commit, round);
            }
        }
    }

    pub(super) fn on_appended(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        round: u64,
        outcome: Outcome,
        out: &mut Out<'_, Self>,
    ) {
        if term > self.term {
            self.follow(config, term, None, out);
            return;
        }
        let last = self.log.last_index();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        // `Stale` answers a message of an earlier term that this node led, too. It confirms no round of this term.
        let is_of_earlier_term = term < self.term
            || (outcome == Outcome::Stale
                && !config.mutants.has("counts_answers_to_earlier_terms"));
        if is_of_earlier_term {
            return;
        }
        progress.has_answered = true;
        progress.silence = 0;
        progress.asked = 0;
        progress.looks_unasked = LOOKS_UNASKED_MAX;
        progress.round = progress.round.max(round);
        match outcome {
            Outcome::Matched(matched) | Outcome::NeedsSnapshot(matched) if matched <= last => {
                progress.arrived(matched);
                let needs_snapshot = matches!(outcome, Outcome::NeedsSnapshot(_));
                if needs_snapshot && !progress.needs_snapshot {
                    // What we send it is for its log, and may be older than what its application had.
                    progress.end_transfer();
                    progress.room_bytes = config.backlog_bytes_max;
                }
                progress.needs_snapshot = needs_snapshot;
                if (progress.next <= last && !leader.spares.nodes.contains(&from))
                    || progress.owes_message
                    || progress.needs_snapshot
                    || progress.transfer.is_some()
                {
                    self.arm_flush(out);
                }
                self.advance_commit(config, out);
                self.hand_over(config, out);
            }
            Outcome::Conflict { rejected, term, first } if progress.may_lack(rejected) => {
                // §5.3: all we hold of the follower's term there, and before, may match. If we hold nothing of that
                // term, none of its entries of that term can. If its log is shorter, all it has may match.
                let guess = match term {
                    Some(term) => {
                        let last = self.log.last_index_up_to_term(term);
                        let is_held = self.log.term_at(last) == Some(term);
                        if is_held { last.next() } else { last.next().min(first) }
                    }
                    None => first,
                };
                progress.probe_from(guess.min(rejected));
                self.arm_flush(out);
                if config.mutants.has("yields_to_conflicts") && rejected > self.commit {
                    self.truncate_after(config, rejected.previous());
                }
            }
            Outcome::Conflict { .. } => {}
            Outcome::ChunksTaken { transfer, next } => self.on_chunks_taken(from, transfer, next),
            Outcome::Matched(_) | Outcome::NeedsSnapshot(_) | Outcome::Stale => self.nonsense += 1,
        }
        self.confirm_reads(config, out);
    }

    pub(super) fn on_synced(&mut self, config: &Config, upto: u64, out: &mut Out<'_, Self>) {
        while let Some((_, last)) = self.unsynced.front().filter(|(number, _)| *number <= upto) {
            self.durable = self.durable.max(*last);
            self.unsynced.pop_front();
        }
        self.unsynced_run.take_if(|number| *number <= upto);
        self.memory.on_synced(upto);
        self.withdrawals.on_synced(upto);
        self.release(upto, out);
        self.on_vote_synced(config, upto, out);
        self.advance_commit(config, out);
    }

    /// Leader: tells all followers the commit index at the end of this batch. Otherwise only those learn it before the next
    /// message whose own proposals were committed.
    pub fn spread_commit(&mut self, out: &mut Out<'_, Self>) {
        self.stir();
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.values_mut().for_each(Progress::owes_message);
            self.arm_flush(out);
        }
    }

    /// Leader: commits what a majority holds durably.
    pub(super) fn advance_commit(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.are_commits_paused {
            return;
        }
        let Role::Leader(leader) = &self.role else { return };
        let own = if config.mutants.has("counts_itself_before_durable") {
            self.log.last_index()
        } else {
            self.durable
        };
        let membership = self.counted(config, Count::Copies);
        let index = membership.reached_by_majority(|node| {
            if node == config.me {
                own
            } else {
                leader.progress.get(&node).map_or(Index(0), Progress::matched)
            }
        });
        config.assert(index <= self.log.last_index(), "a match lies within the leader's log");
        // §5.4.2: an entry of an older term is never counted; a later leader may still overwrite it.
        if self.log.term_at(index) == Some(self.term) || config.mutants.has("counts_older_term") {
            config.assert(index >= leader.opened_at, "a leader counts only entries of its term");
            self.commit_to(config, index, out);
        }
    }

    /// Keeps this member from advancing the commit index as a leader. For Raft, that is like late acknowledgements.
    pub fn pause_commits(&mut self) {
        self.are_commits_paused = true;
    }

    /// Ends the [pause](Raft::pause_commits), and commits what a majority has stored meanwhile.
    pub fn resume_commits(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.are_commits_paused = false;
        self.advance_commit(config, out);
    }

    pub(super) fn commit_to(&mut self, config: &Config, index: Index, out: &mut Out<'_, Self>) {
        if index <= self.commit {
            return;
        }
        config.assert(index <= self.log.last_index(), "the commit index lies within the log");
        let previous = self.commit;
        self.commit = index;
        if let Role::Leader(leader) = &mut self.role {
            // The members whose proposals these are answer them once they know; reads may wait for our first entry.
            for at in previous.0 + 1..=index.0 {
                if let Some(origin) = self.log.get(Index(at)).and_then(|entry| entry.origin)
                    && let Some(progress) = leader.progress.get_mut(&origin.node)
                {
                    progress.owes_message = true;
                    if !self.is_flush_armed {
                        self.is_flush_armed = true;
                        out.arm_now(Timer::Flush);
                    }
                }
            }
            if previous < leader.opened_at && index >= leader.opened_at {
                // A member with proposals in doubt from an earlier term may submit them again once it knows.
                leader.progress.values_mut().for_each(Progress::owes_message);
                self.arm_flush(out);
            }
        }
        self.settle_committed(config, previous, out);
        self.memberships.settle(self.commit);
        self.proceed_with_changes(config, out);
    }
}

/// How many of the first entries have payloads of at most `bytes_max` together; at least one, if there is any.
fn count_within(entries: &[Entry], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.payload.len();
        bytes <= bytes_max
    };
    entries.iter().take_while(fits).count().max(1).min(entries.len())
}
