//! Members that lost their memory: a wiped disk, an older copy of it, or a log that was set aside because it was damaged.
//!
//! Raft is safe because a member never forgets its votes and acknowledgements. A member that may have forgotten some is
//! *reborn*: it goes on under another `incarnation`, which is a random number. The rule is that **a member votes, campaigns
//! and is counted only under the incarnation that the membership in force names for it**. The entries in its log are still
//! good, but the member counts for nothing until it is taken in again. A leader that hears from a reborn member takes it in
//! by itself ([`Config::readmit_members`]): it names the new incarnation and takes the vote away in one change, brings the
//! member up to date, and gives the vote back in another.
//!
//! *Why that is safe.* Of n voters one, w, was reborn. An entry that was committed with w's forgotten help, or a leader
//! that was elected by w's forgotten vote, has the support of ⌊n/2⌋ of the other n − 1 voters. A majority without w has
//! ⌊n/2⌋ + 1 of these, and a majority of the membership without w has ⌊(n − 1)/2⌋ + 1. Either majority shares a voter with
//! the supporters, and that voter has forgotten nothing. So every leader after the loss has all entries that w helped to
//! commit. So has every member that commits that w votes no more. The entry that gives the vote back is behind all these in
//! the log, because a leader must commit the loss of the vote first. A vote of the old incarnation does not count for a
//! member that knows of the change. A candidate that does not know of it cannot win, now or later, without a member that
//! does.
//!
//! *How a loss is found out.* The world may say so ([`Durable::memory_lost`]). If it doesn't know, the other members may.
//! Each run of a member has a number, its boot, and each member remembers, durably, the highest boot that it has heard of
//! each other. All messages about votes and copies carry a [`Handshake`]: the sender's incarnation and boot, and the boot
//! that it knows of the receiver. A member tells a peer its boot only once the peer, in this run, has told what it knew,
//! and the disk knows that it has ([`KnownIncarnation::told_in`]). So the disk of a member that has forgotten nothing
//! knows, of each peer, the newest run that the peer can have heard of. If the peer has heard of a newer one, that one was
//! forgotten. A member that starts, or is taken in, asks all others what they know of it ([`Message::Hello`]). It gives a
//! peer no vote and no acknowledgement before that peer has told it.
//!
//! It is not enough to compare with the number of the member's own run. A member that was wiped, or given an older copy of
//! its disk, counts its runs again from a lower number. If enough runs are cut short, it comes to count more than it has
//! forgotten: before any peer has told it anything, or when only peers have that had heard of nothing. What the disk knows
//! of a peer doesn't change in that time. It is from before the forgotten run, and so less than that run's number, until
//! the peer tells again. The first number that the peer then tells is that number, or a higher one. Only runs from before
//! the incarnation began are let pass: they were forgotten, and that is known.
//!
//! A leader knows more. It remembers up to where each follower has acknowledged its log, and in which run. A follower that
//! lacks such an entry in a later run has lost the end of its log: a disk that answers a sync and writes nothing does that
//! when the power fails. The follower cannot know, because the end of every log is torn when the power fails. If each
//! member with a torn end counted for nothing, no majority would be left. So only that leader may say so. It no longer
//! counts on the old acknowledgement, sends the entries again, and lets the follower know that a run was forgotten: it
//! claims to have heard of a run that the follower has never had (`tell_forgotten`). One member is told at a time, and only
//! if the others can take it in again. The rest keep their votes meanwhile: they have again what the leader has, and
//! without them no member could lead. So a member may lose its vote after it has caught up. If another loses its memory
//! before the first is taken in again, no majority may be left.
//!
//! A member that speaks for its first incarnation, 0, after a later one was named, was wiped since then, even if no
//! reachable member has heard of a run that it forgot. If 0 were named again, votes and acknowledgements of the first
//! incarnation that are still on their way would count once more. So the leader has that member find out too, and takes it
//! in under the number that it draws then.
//!
//! The log's disk and the application's may fail apart. A state that the application still has is as good as any snapshot,
//! whatever the log forgot: the member begins its log there ([`Durable::applied`]), and counts for nothing until it is
//! taken in again.
//!
//! These losses are found out:
//!
//! - a forgotten run, by the time a member that has heard of that run counts on the member that forgot it;
//! - the lost end of a log, by the time its leader next hears of that log.
//!
//! These are not:
//!
//! - a loss within the last run that is left, once the leader that knew is gone, or if it was a vote: the last writes
//!   before a crash, or a copy of the disk that was taken while the run went on and put back before another began;
//! - a run that no reachable member has heard of, because all that had are down, cut off, or have lost their memory too;
//! - a run that a peer first heard of between sending a message and its arrival, if the message outlives the loss: it
//!   passes for what the peer knows now.
//!
//! An operator who puts back a copy of a disk should say so.

use std::hash::{Hash, Hasher};

use quorate_core::{NodeId, Out, SortedMap};

use super::log::{Index, Term};
use super::membership::Standing;
use super::message::{Message, Outcome};
use super::replication::{Progress, Recall};
use super::{Config, Durable, Raft, Record, Role};

/// How many runs a leader adds to those that it has heard of when it tells a follower that it has forgotten something: more
/// than the follower can begin before it is told, or one of them would pass for the run that the leader speaks of.
const RUNS_FORGOTTEN: u64 = 1 << 16;

/// How often a newcomer repeats its greeting: for sixty election timeouts. Each greeting wakes its group, so they must end.
/// A peer that is down for longer says hello when it starts.
const GREETINGS_MAX: u32 = 120;

/// What one member tells another about memories: its own, and what it remembers of the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Handshake {
    /// The incarnation that the sender speaks for.
    pub incarnation: u64,
    /// The sender's run; 0 as long as the receiver has not told, in that run, what it knows of the sender.
    pub boot: u64,
    /// The highest run of the receiver that the sender has heard of; 0 if none.
    pub known: u64,
}

/// What a member remembers of another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct KnownIncarnation {
    /// The incarnation it had when it was last heard of.
    pub incarnation: u64,
    /// Its newest run.
    pub boot: u64,
    /// The newest run of our own in which it has told us what it knew of us: none that it can have heard of is newer.
    pub told_in: u64,
}

/// What a member that starts with `durable` remembers, its run, and the record that says which run that is.
pub(super) fn start(
    config: &Config,
    durable: &Durable,
    out: &mut Out<'_, Raft>,
) -> (Memory, u64, Record) {
    let known = durable.known.clone();
    if durable.memory_lost && !config.mutants.has("votes_after_memory_loss") {
        let (incarnation, boot) = draw_incarnation(durable.boot, out);
        let memory = Memory { incarnation, born: boot, known, ..Memory::default() };
        return (memory, boot, Record::Reborn { incarnation, boot });
    }
    let (incarnation, born, boot) = (durable.incarnation, durable.born, durable.boot + 1);
    (Memory { incarnation, born, known, ..Memory::default() }, boot, Record::Booted { boot, born })
}

/// An incarnation that no member ever had, and a run that is not one of those forgotten: more than `boot`, by a leap at
/// random.
fn draw_incarnation(boot: u64, out: &mut Out<'_, Raft>) -> (u64, u64) {
    let mut draw = || u64::from(out.choose(1 << 31));
    let incarnation = (draw() << 31 | draw()).max(1);
    (incarnation, boot + 2 + draw())
}

/// What a member knows of its own memory and of the others'.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Memory {
    pub(super) incarnation: u64,
    /// The run in which that incarnation began; 0 for the first.
    pub(super) born: u64,
    pub(super) known: SortedMap<NodeId, KnownIncarnation>,
    /// The newest record that somebody has told us, until it is durable.
    unsynced: Option<u64>,
    /// How often this member will still greet, as a newcomer, the peers that have not answered.
    greetings_left: u32,
}

impl Hash for Memory {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Memory { incarnation, born, known, unsynced, greetings_left } = self;
        NodeId::hash_each(known, state);
        (incarnation, born, unsynced, greetings_left).hash(state);
    }
}

impl Memory {
    fn of(&self, peer: NodeId) -> KnownIncarnation {
        self.known.get(&peer).copied().unwrap_or_default()
    }

    /// Whether `peer` has ever told us what it knew of us.
    pub(super) fn was_told_by(&self, peer: NodeId) -> bool {
        self.of(peer).told_in > 0
    }

    /// Whether `peer` has told us what it knew of us since this incarnation began.
    fn has_answered(&self, peer: NodeId) -> bool {
        self.was_told_by(peer) && self.of(peer).told_in >= self.born
    }

    /// What is told to `peer`, in the run `boot`, with all that is about votes and copies, and waits for the disk.
    fn handshake_for(&self, boot: u64, peer: NodeId) -> Handshake {
        let KnownIncarnation { boot: known, told_in, .. } = self.of(peer);
        Handshake {
            incarnation: self.incarnation,
            boot: if told_in == boot { boot } else { 0 },
            known,
        }
    }

    /// What is told to `peer` with what doesn't wait: our run only if the disk knows that `peer` may hear of it.
    pub(super) fn early_handshake_for(&self, boot: u64, peer: NodeId) -> Handshake {
        let handshake = self.handshake_for(boot, peer);
        if self.is_durable() { handshake } else { Handshake { boot: 0, ..handshake } }
    }

    /// Whether all that we were told is durable.
    pub(super) fn is_durable(&self) -> bool {
        self.unsynced.is_none()
    }

    /// The records up to and including `upto` are durable.
    pub(super) fn on_synced(&mut self, upto: u64) {
        self.unsynced.take_if(|number| *number <= upto);
    }

    /// Whether `peer`, which has heard of our run `known`, can only have heard of it in a run that we have forgotten. What
    /// was before this incarnation began was forgotten, and is known to be.
    fn has_forgotten(&self, config: &Config, boot: u64, peer: NodeId, known: u64) -> bool {
        let told_in = self.of(peer).told_in;
        if config.mutants.has("counts_past_forgotten_runs") {
            return known > boot || (known == boot && told_in != boot);
        }
        known > self.newest_run_known_to(peer)
    }

    /// The newest of our runs that `peer` can have heard of, unless we have forgotten something.
    fn newest_run_known_to(&self, peer: NodeId) -> u64 {
        self.of(peer).told_in.max(self.born)
    }
}

impl Raft {
    /// The incarnation of its memory that this member speaks for.
    pub fn incarnation(&self) -> u64 {
        self.memory.incarnation
    }

    /// The newest run of another member that this one has heard of; 0 if none.
    pub fn known_boot(&self, peer: NodeId) -> u64 {
        self.memory.of(peer).boot
    }

    /// Leader: the last entry that a member has acknowledged in this term; 0 if none. None if this member doesn't lead, or
    /// sends the other nothing.
    pub fn acknowledged(&self, peer: NodeId) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.get(&peer).map(Progress::matched)
    }

    /// Leader: whether it may still tell a follower, which is in its run `run`, that it has lost the end of its log. The
    /// follower would lose its vote then, even if it has caught up.
    pub fn may_yet_tell(&self, peer: NodeId, run: u64) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.changes.is_forgetful(peer)
            || leader.progress.get(&peer).is_some_and(|progress| progress.is_from_before(run))
    }

    /// The newest run of this member that `peer` can have heard of, unless this member has forgotten something.
    pub fn newest_run_known_to(&self, peer: NodeId) -> u64 {
        self.memory.newest_run_known_to(peer)
    }

    /// Whether this member would be reborn if `peer` said that it has heard of its run `known`.
    pub fn would_be_reborn(&self, peer: NodeId, known: u64) -> bool {
        known > self.memory.newest_run_known_to(peer)
    }

    /// Whether this member has a vote, as far as it knows, and speaks under the incarnation that the members know.
    pub fn counts(&self, config: &Config) -> bool {
        self.committed_membership().get(config.me).is_some_and(|member| {
            member.standing == Standing::Voter && member.incarnation == self.memory.incarnation
        })
    }

    pub(super) fn handshake_for(&self, peer: NodeId) -> Handshake {
        self.memory.handshake_for(self.boot, peer)
    }

    /// Asks everybody what they know of us.
    pub(super) fn say_hello(&self, config: &Config, out: &mut Out<'_, Self>) {
        for peer in self.memberships.newest().nodes() {
            if peer != config.me {
                out.send(peer, Message::Hello { handshake: self.handshake_for(peer) });
            }
        }
    }

    /// Greets all peers when this member is taken in, or gets its first snapshot. It may have known none of them at its start.
    /// A follower may remember a run that this member has forgotten. If that came out only in an election, this member would
    /// lose its vote when the group needs it.
    pub(super) fn greet_as_newcomer(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.say_hello(config, out);
        self.memory.greetings_left = GREETINGS_MAX;
        self.arm_retry(config, out);
    }

    /// Has a member that has just restarted go on greeting the peers that have not answered its incarnation, as a newcomer does.
    /// For groups to which a member may return under its old name.
    pub fn resume_greetings(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let mut peers = self.memberships.newest().nodes().into_iter();
        if self.boot > 1 && peers.any(|peer| peer != config.me && !self.memory.has_answered(peer)) {
            self.memory.greetings_left = GREETINGS_MAX;
            self.arm_retry(config, out);
        }
    }

    /// A newcomer asks again the peers that have not answered, also in its sleep.
    pub(super) fn greet_again(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Some(left) = std::mem::take(&mut self.memory.greetings_left).checked_sub(1) else {
            return;
        };
        for peer in self.memberships.newest().nodes() {
            if peer != config.me && !self.memory.has_answered(peer) {
                out.send(peer, Message::Hello { handshake: self.handshake_for(peer) });
                self.memory.greetings_left = left;
                self.arm_retry(config, out);
            }
        }
    }

    pub(super) fn on_hello(
        &mut self,
        config: &Config,
        from: NodeId,
        handshake: Handshake,
        out: &mut Out<'_, Self>,
    ) {
        // It asks what we know, or doesn't know us yet. One that waits for founding members tells them by itself: two that
        // wait would answer each other for ever.
        if (handshake.boot == 0 || handshake.known < self.boot) && !self.awaits_founders(config) {
            out.send(from, Message::Hello { handshake: self.handshake_for(from) });
        }
        if handshake.boot == 0 {
            self.on_asked(config, from);
        }
    }

    /// Takes note of what `from` says about memories, before anything else that it says. Whether it makes sense.
    pub(super) fn take_handshake(
        &mut self,
        config: &Config,
        from: NodeId,
        handshake: Handshake,
        out: &mut Out<'_, Self>,
    ) -> bool {
        let Handshake { incarnation, boot, known } = handshake;
        // Runs are counted, like terms, and leaps are short: an honest one never comes near.
        if boot.max(known) >= Term::END.0 {
            return false;
        }
        if self.memory.has_forgotten(config, self.boot, from, known) {
            self.be_reborn(config, known, out);
        }
        let known = self.memory.of(from);
        let newest =
            if boot > known.boot { KnownIncarnation { incarnation, boot, ..known } } else { known };
        let newest = KnownIncarnation { told_in: self.boot, ..newest };
        if newest != known {
            self.memory.known.insert(from, newest);
            let forgets = config.mutants.has("forgets_whom_it_met");
            let noted = if forgets {
                KnownIncarnation { incarnation: 0, boot: 0, ..newest }
            } else {
                newest
            };
            let number = out.persist(Record::Known { peer: from, known: noted });
            let is_told = newest.told_in != known.told_in;
            if is_told && !config.mutants.has("tells_its_run_early") {
                self.memory.unsynced = Some(number);
            }
            if known.told_in == 0 {
                self.on_first_told(config, out);
            }
        }
        true
    }

    /// There was a run, `known`, that this one knows nothing of.
    fn be_reborn(&mut self, config: &Config, known: u64, out: &mut Out<'_, Self>) {
        if config.mutants.has("votes_after_memory_loss") {
            return;
        }
        let (incarnation, boot) = draw_incarnation(known.max(self.boot), out);
        self.memory.incarnation = incarnation;
        self.memory.born = boot;
        self.stands_in = false;
        self.boot = boot;
        self.unsynced_run = Some(out.persist(Record::Reborn { incarnation, boot }));
        // Our proposals bear the number of a run that is over; submitted again, they would pass for others.
        self.proposals.give_up_all(|id, response| out.reply(id, response));
        self.reads.ask_again();
        // A run that we know nothing of may have made one (`lease`).
        self.promise(config, out);
        if self.is_leader() || self.is_candidate() {
            self.follow(config, self.term, None, out);
        }
    }

    /// Whether an acknowledgement in `term`, which `from` gave in its run `run`, is to be looked at. A leader that learns
    /// from it that the follower has forgotten an earlier one no longer counts on that.
    pub(super) fn is_up_to_date(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        run: u64,
        outcome: Outcome,
        out: &mut Out<'_, Self>,
    ) -> bool {
        let Role::Leader(leader) = &mut self.role else { return true };
        if term != self.term || config.mutants.has("believes_old_acknowledgements") {
            return true;
        }
        let Some(progress) = leader.progress.get_mut(&from) else { return true };
        match progress.recall(run, outcome) {
            Recall::Whole => true,
            Recall::Outdated => false,
            Recall::Forgotten => {
                progress.forget(run);
                leader.changes.has_forgotten(from);
                self.readmit(config, out);
                true
            }
        }
    }

    /// Leader: a member speaks for its first incarnation, in its run `boot`, and the membership names a later one. Nobody has
    /// told the member of a run that it has forgotten, so we do, once for each of its runs. Every message that we send it
    /// repeats that.
    pub(super) fn find_out_first_incarnation(
        &mut self,
        from: NodeId,
        boot: u64,
        out: &mut Out<'_, Self>,
    ) {
        if self.memory.of(from).boot <= boot {
            self.tell_forgotten(from, out);
        }
    }

    /// Leader: has a follower find out that it has forgotten something.
    pub(super) fn tell_forgotten(&mut self, node: NodeId, out: &mut Out<'_, Self>) {
        let known = self.memory.of(node);
        let known = KnownIncarnation { boot: known.boot + RUNS_FORGOTTEN, ..known };
        self.memory.known.insert(node, known);
        out.persist(Record::Known { peer: node, known });
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&node)
        {
            progress.owes_message();
        }
        self.arm_flush(out);
    }

    /// Whether what `from` says counts: its incarnation is the one that the membership in force names. One that is not named
    /// counts for nothing anyway.
    pub(super) fn speaks_for_itself(
        &self,
        config: &Config,
        from: NodeId,
        handshake: Handshake,
    ) -> bool {
        self.memberships
            .newest()
            .get(from)
            .is_none_or(|member| member.incarnation == handshake.incarnation)
            || config.mutants.has("counts_other_lives")
    }
}
