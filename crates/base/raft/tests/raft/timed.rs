//! A cluster in virtual time, whose connections have a limited bandwidth, and whose syncs may take time.
//!
//! A connection carries so many bytes a second, and what is sent behind others waits for them. As in the runtime, each pair
//! of members has two: one for messages that may take long, and one for all others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{Input, NodeId, Visible};
use quorate_raft::{Config, Message, Raft, Request, Term, Timer};

use crate::member::{Deeds, Member};

pub(crate) const MEMBERS: u64 = 3;

/// Times are in milliseconds.
pub(crate) type Millis = u64;

#[derive(Default)]
pub(crate) struct Connection {
    /// When the last byte that was sent will have arrived.
    pub(crate) free_at: Millis,
    pub(crate) messages: VecDeque<(Millis, Message)>,
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    pub(crate) now: Millis,
    /// When a member's timer fires.
    due: BTreeMap<(NodeId, Timer), Millis>,
    /// By sender, receiver, and whether it is for messages that may take long.
    pub(crate) connections: BTreeMap<(NodeId, NodeId, bool), Connection>,
    bytes_per_second: u64,
    pub(crate) bytes_sent: usize,
    /// The snapshot transfers that have begun, by term and number.
    pub(crate) transfers: BTreeSet<(Term, u64)>,
    /// A member whose messages and timers wait.
    pub(crate) paused: Option<NodeId>,
    /// A member whose connection for entries and chunks is so many times slower.
    pub(crate) slowed: Option<(NodeId, u64)>,
    /// How long a sync takes at each member.
    pub(crate) sync_times: [Millis; MEMBERS as usize],
    /// When a member's running sync ends, and how many records it has.
    syncs: BTreeMap<NodeId, (Millis, usize)>,
}

impl Cluster {
    pub(crate) fn start(bytes_per_second: u64, set: impl Fn(&mut Config)) -> Self {
        let mut cluster = Cluster { bytes_per_second, ..Cluster::default() };
        for me in (1..=MEMBERS).map(NodeId) {
            let mut config = Config::new(me, (1..=MEMBERS).map(NodeId).collect());
            config.append_bytes_max = 1_000;
            config.bytes_in_flight_max = 8_000;
            set(&mut config);
            cluster.members.push(Member::new(config));
        }
        for id in (1..=MEMBERS).map(NodeId) {
            cluster.act(id, Member::boot);
        }
        cluster.run_until("a leader", 5_000, |cluster| cluster.leader().is_some());
        cluster.run(100);
        cluster
    }

    pub(crate) fn member(&mut self, id: NodeId) -> &mut Member {
        &mut self.members[id.0 as usize - 1]
    }

    pub(crate) fn raft(&self, id: NodeId) -> &Raft {
        self.members[id.0 as usize - 1].raft().expect("it is up")
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leads = |member: &&Member| member.raft().is_some_and(Raft::is_leader);
        self.members.iter().find(leads).map(Member::id)
    }

    pub(crate) fn act(&mut self, id: NodeId, act: impl FnOnce(&mut Member) -> Deeds) {
        let mut deeds = act(self.member(id));
        let (now, sync_time) = (self.now, self.sync_times[id.0 as usize - 1]);
        loop {
            self.carry_out(id, deeds);
            let member = self.member(id);
            deeds = if member.save_arrived() {
                member.install()
            } else if member.is_armed(Timer::Flush) {
                member.fire(Timer::Flush)
            } else if member.unsynced() == 0 {
                return;
            } else if sync_time == 0 {
                member.sync(member.unsynced())
            } else {
                let records = member.unsynced();
                self.syncs.entry(id).or_insert((now + sync_time, records));
                return;
            };
        }
    }

    fn carry_out(&mut self, id: NodeId, deeds: Deeds) {
        for (timer, after) in deeds.armed {
            // Members differ, so that they don't campaign together.
            let spread = (after.end - after.start).as_millis() as Millis * id.0 / (MEMBERS + 1);
            self.due.insert((id, timer), self.now + after.start.as_millis() as Millis + spread);
        }
        for visible in deeds.visible {
            let Visible::Send { to, message } = visible else { continue };
            if !self.member(to).is_up() {
                continue;
            }
            if let Message::InstallSnapshot(install) = &message {
                self.transfers.insert((install.term, install.transfer));
            }
            let slowdown = self.slowed.filter(|(id, _)| *id == to).map_or(1, |(_, times)| times);
            let bytes = message.payload_bytes();
            self.bytes_sent += bytes;
            let connection = self.connections.entry((id, to, message.is_bulk())).or_default();
            let takes = slowdown * bytes as u64 * 1000 / self.bytes_per_second;
            connection.free_at = connection.free_at.max(self.now + 1) + takes;
            connection.messages.push_back((connection.free_at, message));
        }
    }

    /// Lets time pass.
    pub(crate) fn run(&mut self, time: Millis) {
        for _ in 0..time {
            self.now += 1;
            let now = self.now;
            let synced: Vec<_> = self.syncs.extract_if(.., |_, (at, _)| *at <= now).collect();
            for (id, (_, records)) in synced {
                self.act(id, |member| member.sync(records));
            }
            let mut arrived = Vec::new();
            for ((from, to, _), connection) in &mut self.connections {
                while let Some((_, message)) = connection
                    .messages
                    .pop_front_if(|(at, _)| *at <= now && self.paused != Some(*to))
                {
                    arrived.push((*from, *to, message));
                }
            }
            for (from, to, message) in arrived {
                self.act(to, |member| member.input(Input::Deliver { from, message }));
            }
            let due = self
                .due
                .extract_if(.., |(id, _), at| *at <= now && self.paused != Some(*id))
                .map(|(timer, _)| timer);
            for (id, timer) in due.collect::<Vec<_>>() {
                if self.member(id).is_armed(timer) {
                    self.act(id, |member| member.fire(timer));
                }
            }
        }
    }

    /// Returns how long it took.
    pub(crate) fn run_until(
        &mut self,
        what: &str,
        time_max: Millis,
        is_so: impl Fn(&Cluster) -> bool,
    ) -> Millis {
        let began = self.now;
        while !is_so(self) {
            assert!(self.now < began + time_max, "{what}: not within {time_max} ms");
            self.run(1);
        }
        self.now - began
    }

    pub(crate) fn crash(&mut self, id: NodeId) {
        self.member(id).crash(0);
        self.syncs.remove(&id);
        self.due.retain(|(node, _), _| *node != id);
        self.connections.retain(|(from, to, _), _| *from != id && *to != id);
    }

    pub(crate) fn propose(&mut self, to: NodeId, bytes: usize) {
        let request = Request::Propose(vec![7; bytes].into());
        self.act(to, |member| member.ask(request).1);
    }
}
