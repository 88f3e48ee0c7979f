//! Nodes with many groups, in one process: what they say while nothing is asked of them, and what becomes of groups whose
//! leader is gone.
//!
//! Messages take a millisecond, disks nothing, and time is virtual.

mod busy;
mod changing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_core::{GroupId, Host, Input, Mutants, NodeId, RequestId, Visible, World};
use quorate_duties::event_loops::Drain;
use quorate_keyspaces::KEYSPACES;
use quorate_node::root_calls::{GetMembers, TransferLeadership};
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{Config, Durable, Envelope, Node, Record, Timer};
use quorate_raft as raft;

const NODES: u64 = 5;
const MESSAGE_TAKES: Duration = Duration::from_millis(1);

/// What stands around one host.
#[derive(Default)]
struct Process {
    now: Duration,
    dice: u64,
    due: BTreeMap<Timer, Duration>,
    queue: BTreeSet<(Duration, Timer)>,
    at_end: BTreeSet<Timer>,
    sent: Vec<(NodeId, Envelope)>,
    answers: BTreeMap<RequestId, NodeResponse>,
}

impl Process {
    fn roll(&mut self) -> u64 {
        self.dice =
            self.dice.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        self.dice >> 33
    }
}

impl World<Node> for Process {
    fn persist(&mut self, _: Record) {}
    fn emit(&mut self, visible: Visible<Node>) {
        match visible {
            Visible::Send { to, message } => self.sent.push((to, message)),
            Visible::Reply { id, response } => {
                self.answers.insert(id, response);
            }
        }
    }
    fn arm(&mut self, timer: Timer, after: Range<Duration>) {
        self.disarm(timer);
        if after.end.is_zero() {
            self.at_end.insert(timer);
            return;
        }
        let spread = (after.end.saturating_sub(after.start)).as_micros().max(1) as u64;
        let at = self.now + after.start + Duration::from_micros(self.roll() % spread);
        self.due.insert(timer, at);
        self.queue.insert((at, timer));
    }
    fn disarm(&mut self, timer: Timer) {
        self.at_end.remove(&timer);
        if let Some(at) = self.due.remove(&timer) {
            self.queue.remove(&(at, timer));
        }
    }
    fn choose(&mut self, bound: u32) -> u32 {
        self.roll() as u32 % bound
    }
    fn release(&mut self, _: u64) {}
}

struct Running {
    config: Config,
    host: Host<Node>,
    process: Process,
}

/// What the nodes have sent.
#[derive(Clone, Copy, Debug, Default)]
struct Sent {
    envelopes: u64,
    messages: u64,
}

struct Cluster {
    now: Duration,
    nodes: BTreeMap<NodeId, Running>,
    letters: BTreeMap<(Duration, u64), (NodeId, NodeId, Envelope)>,
    sent: Sent,
    /// What the first of these nodes sends to the second is lost.
    cut: Option<(NodeId, NodeId)>,
    /// A node that sends heartbeats, and nothing for its groups, as if it had no replicas.
    hollow: Option<NodeId>,
}

impl Cluster {
    fn start(groups: u32, mutants: Mutants) -> Self {
        Self::start_with(groups, &|config| config.raft.mutants = mutants)
    }

    fn start_with(groups: u32, configure: &dyn Fn(&mut Config)) -> Self {
        let groups: Vec<GroupId> = (1..=groups).map(GroupId).collect();
        let mut cluster = Cluster {
            now: Duration::ZERO,
            nodes: BTreeMap::new(),
            letters: BTreeMap::new(),
            sent: Sent::default(),
            cut: None,
            hollow: None,
        };
        for me in (1..=NODES).map(NodeId) {
            let mut raft = raft::Config::new(me, (1..=NODES).map(NodeId).collect());
            raft.sleeps_after = Some(4);
            raft.is_thrifty_with_reads = true;
            let mut config = Config::new(KEYSPACES, groups.clone(), raft);
            configure(&mut config);
            let mut process = Process { dice: me.0, ..Process::default() };
            let host = Host::boot(&config, Durable::in_memory(&groups), 0, &mut process);
            cluster.nodes.insert(me, Running { config, host, process });
            cluster.finish(me);
        }
        cluster
    }

    fn step(&mut self, node: NodeId, input: Input<Node>) {
        let Some(Running { config, host, process }) = self.nodes.get_mut(&node) else { return };
        process.now = self.now;
        host.step(config, input, process);
        self.finish(node);
    }

    /// The end of a turn.
    fn finish(&mut self, node: NodeId) {
        let Some(Running { config, host, process }) = self.nodes.get_mut(&node) else { return };
        loop {
            while let Some(timer) = process.at_end.pop_first() {
                host.step(config, Input::Fire(timer), process);
            }
            if host.persisted() == host.durable() {
                break;
            }
            host.synced(config, host.persisted(), process);
        }
        for (to, envelope) in process.sent.drain(..).filter(|(to, _)| self.cut != Some((node, *to)))
        {
            let envelope = if self.hollow == Some(node) { Envelope::default() } else { envelope };
            self.sent.envelopes += 1;
            self.sent.messages += envelope.messages.len() as u64;
            let key = (self.now + MESSAGE_TAKES, self.sent.envelopes);
            self.letters.insert(key, (node, to, envelope));
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let letter = self.letters.keys().next().map(|(at, _)| *at);
            let timers = self.nodes.iter().filter_map(|(node, it)| {
                it.process.queue.first().map(|(at, timer)| (*at, *node, *timer))
            });
            let timer = timers.min();
            let next = letter.into_iter().chain(timer.map(|(at, ..)| at)).min();
            let Some(next) = next.filter(|next| *next <= end) else { break };
            self.now = self.now.max(next);
            if letter == Some(next) {
                if let Some((_, (from, to, message))) = self.letters.pop_first() {
                    self.step(to, Input::Deliver { from, message });
                }
            } else if let Some((_, node, timer)) = timer {
                if let Some(running) = self.nodes.get_mut(&node) {
                    running.process.disarm(timer);
                }
                self.step(node, Input::Fire(timer));
            }
        }
        self.now = end;
    }

    /// The leaders of all groups, as far as there is one that is up.
    fn leaders(&self) -> BTreeMap<GroupId, NodeId> {
        let shards = self.nodes.iter().flat_map(|(node, it)| {
            it.host.state().shards().map(|(group, shard)| (group, *node, shard.raft().is_leader()))
        });
        shards.filter(|(.., leads)| *leads).map(|(group, node, _)| (group, node)).collect()
    }

    fn sent_in(&mut self, time: Duration) -> Sent {
        let before = self.sent;
        self.run(time);
        let Sent { envelopes, messages } = self.sent;
        Sent { envelopes: envelopes - before.envelopes, messages: messages - before.messages }
    }
}

const SECOND: Duration = Duration::from_secs(1);
/// Until all groups have a leader and sleep.
const AWAKE: Duration = Duration::from_secs(6);
const GROUPS: u32 = 8;

#[test]
fn only_the_nodes_exchange_heartbeats_while_all_groups_sleep() {
    let mut cluster = Cluster::start(GROUPS, Mutants::NONE);
    cluster.run(AWAKE);
    let Sent { envelopes, messages } = cluster.sent_in(10 * SECOND);
    assert_eq!(messages, 0, "a group speaks in its sleep");
    let pairs = NODES * (NODES - 1);
    assert!(envelopes <= pairs * 10 * 10 + pairs, "{envelopes} heartbeats");
    assert_eq!(cluster.leaders().len(), GROUPS as usize);
}

#[test]
fn the_followers_of_a_sleeping_group_send_each_other_nothing() {
    let mut cluster = Cluster::start(1, Mutants::NONE);
    cluster.run(AWAKE);
    let Sent { envelopes, .. } = cluster.sent_in(10 * SECOND);
    let pairs = 2 * (NODES - 1);
    assert!(envelopes <= pairs * 10 * 10 + pairs, "{envelopes} heartbeats");
}

#[test]
fn idle_nodes_miss_a_peer_within_an_election_timeout_and_not_much_sooner() {
    for phase_ms in (0..100).step_by(9) {
        let mut cluster = Cluster::start(1, Mutants::NONE);
        cluster.run(AWAKE + Duration::from_millis(phase_ms));
        let leader = cluster.leaders()[&GroupId(1)];
        let raft = cluster.nodes.remove(&leader).expect("it runs").config.raft;
        let sleepers = |cluster: &Cluster| {
            let sleeps = |it: &&Running| {
                it.host.state().rafts().all(|raft| raft.sleeps_under(&it.config.raft).is_some())
            };
            cluster.nodes.values().filter(sleeps).count() as u64
        };
        let margin = 4 * raft.heartbeat_interval;
        cluster.run(raft.election_timeout - margin - MESSAGE_TAKES);
        assert_eq!(sleepers(&cluster), NODES - 1, "at {phase_ms} ms");
        cluster.run(margin + 2 * MESSAGE_TAKES);
        let follows =
            |it: &Running| it.host.state().shards().any(|it| it.1.leader() == Some(leader));
        assert!(!cluster.nodes.values().any(follows), "at {phase_ms} ms");
    }
}

#[test]
fn no_member_is_left_awake_by_a_read_that_crosses_the_request_to_sleep() {
    let mut cluster = Cluster::start(1, Mutants::NONE);
    cluster.run(AWAKE);
    let (leader, mut ids) = (cluster.leaders()[&GroupId(1)], (1..).map(RequestId));
    let follower = NodeId(leader.0 % NODES + 1);
    for readers in [[leader, leader], [leader, follower], [follower, leader], [follower, follower]]
    {
        for gap in (0..120).map(|it| it * MESSAGE_TAKES / 2) {
            for ((reader, pause), id) in readers.into_iter().zip([gap, SECOND / 5]).zip(&mut ids) {
                let read = GetMembers { is_linearizable: true }.into();
                cluster
                    .step(reader, Input::Ask { id, request: NodeRequest::new(GroupId(1), read) });
                cluster.run(pause);
            }
            let sleeps = |it: &Running| {
                it.host
                    .state()
                    .rafts()
                    .all(|raft| raft.sleeps_under(&it.config.raft) == Some(leader))
            };
            assert!(cluster.nodes.values().all(sleeps), "{readers:?} read {gap:?} apart");
        }
    }
    let answers = cluster.nodes.values().map(|it| it.process.answers.len() as u64);
    assert_eq!(ids.next(), Some(RequestId(answers.sum::<u64>() + 1)));
}

#[test]
fn a_group_sleeps_between_rare_reads_and_stays_awake_for_frequent_ones() {
    for (reads_per_second, sleeps) in [(1, true), (200, false)] {
        let mut cluster = Cluster::start(1, Mutants::NONE);
        cluster.run(2 * SECOND);
        let leader = cluster.leaders()[&GroupId(1)];
        for id in (1..=10 * reads_per_second).map(RequestId) {
            let request = NodeRequest::new(GroupId(1), GetMembers { is_linearizable: true }.into());
            cluster.step(leader, Input::Ask { id, request });
            cluster.run(SECOND / reads_per_second as u32);
            assert!(cluster.nodes[&leader].process.answers.contains_key(&id));
        }
        cluster.run(SECOND / 5);
        assert_eq!(cluster.sent_in(SECOND / 2).messages == 0, sleeps);
    }
}

#[test]
fn a_node_that_stops_is_replaced_in_all_groups_that_it_led_though_nothing_is_asked() {
    let mut cluster = Cluster::start(GROUPS, Mutants::NONE);
    cluster.run(AWAKE);
    let node = *cluster.leaders().values().next().expect("somebody leads");
    cluster.nodes.remove(&node);
    cluster.run(4 * SECOND);
    assert_eq!(cluster.leaders().len(), GROUPS as usize, "groups sleep on without a leader");
    cluster.run(AWAKE);
    assert_eq!(cluster.sent_in(SECOND).messages, 0, "groups that lost a member do not sleep");
}

#[test]
fn a_leader_that_fell_asleep_without_a_member_learns_that_it_is_back() {
    for tenths in 1..80 {
        let mut cluster = Cluster::start(1, Mutants::NONE);
        cluster.run(2 * SECOND);
        let leader = cluster.leaders()[&GroupId(1)];
        let member = NodeId(leader.0 % NODES + 1);
        cluster.cut = Some((member, leader));
        cluster.run(SECOND / 10 * tenths);
        cluster.cut = None;
        cluster.run(AWAKE);
        let Running { config, host, .. } = &cluster.nodes[&leader];
        let (_, shard) = host.state().shards().next().expect("there is a group");
        assert!(shard.raft().is_active(&config.raft, member), "after {tenths} tenths of a second");
        assert_eq!(cluster.sent_in(SECOND).messages, 0, "the group does not sleep again");
    }
}

#[test]
fn groups_sleep_although_a_node_is_heard_whose_replicas_never_answer() {
    let mut cluster = Cluster::start(GROUPS, Mutants::NONE);
    cluster.hollow = Some(NodeId(NODES));
    cluster.run(2 * AWAKE);
    assert_eq!(cluster.sent_in(SECOND).messages, 0, "the groups are woken again and again");
}

#[cfg(feature = "mutants")]
#[test]
fn a_node_that_does_not_miss_a_peer_is_caught() {
    let mut cluster = Cluster::start(GROUPS, Mutants::only("misses_no_peer"));
    cluster.run(AWAKE);
    let node = *cluster.leaders().values().next().expect("somebody leads");
    cluster.nodes.remove(&node);
    cluster.run(4 * SECOND);
    assert!(cluster.leaders().len() < GROUPS as usize, "who has woken the groups?");
}

#[test]
fn a_hundred_idle_groups_come_to_send_nothing() {
    let mut cluster = Cluster::start(100, Mutants::NONE);
    assert!(cluster.sent_in(2 * SECOND).messages > 0, "they found leaders without a word");
    cluster.sent_in(8 * SECOND);
    assert_eq!(cluster.sent_in(10 * SECOND).messages, 0, "some groups are awake");
}

#[test]
fn a_node_that_begins_to_stop_during_a_transfer_tells_no_second_node_to_campaign() {
    for distance in 1..NODES {
        let mut cluster = Cluster::start(1, Mutants::NONE);
        cluster.run(2 * SECOND);
        let leader = cluster.leaders()[&GroupId(1)];
        let to = NodeId((leader.0 - 1 + distance) % NODES + 1);
        let bodies = [TransferLeadership { to }.into(), Drain.into()];
        for (id, body) in (1..).map(RequestId).zip(bodies) {
            cluster.step(leader, Input::Ask { id, request: NodeRequest::new(GroupId(1), body) });
        }
        let is_call = |it: &Envelope| {
            it.messages.iter().any(|(_, it)| matches!(it, raft::Message::TimeoutNow { .. }))
        };
        let called = cluster.letters.values().filter(|(.., it)| is_call(it)).map(|(_, to, _)| *to);
        assert_eq!(called.collect::<Vec<_>>(), [to, to], "the stop repeats the call");
        cluster.run(SECOND / 10);
        assert_eq!(cluster.leaders()[&GroupId(1)], to);
    }
}
