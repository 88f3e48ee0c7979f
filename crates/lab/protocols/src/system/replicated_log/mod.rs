//! Replicated log, as in Kafka: a record is committed once every in-sync replica has it, and any of them may lead next.
//!
//! Source: Wang et al., "Building a replicated logging system with Apache Kafka", 2015; Kafka's improvement proposals 98
//! (idempotent producer), 101 and 279 (truncation by leader epoch), 320 (fetches carry the epoch), 497 (the controller
//! decides on the in-sync replicas) and 595 (the answer to a fetch says where two logs diverge).
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash, restart and pause, and their clocks may be wrong.
//! Safety: every in-sync replica has every record that was acknowledged or consumed, at its offset. A log has the records of a
//! producer once each, in the order of sending. The offset of the consumer group passes only records that were processed, and
//! only the member that owns the partition moves it.
//! Liveness: every record is acknowledged, and a group that has a member consumes it. Needs: the controller, one in-sync
//! replica, and messages that arrive in time.
//! Departures: one node stands for the replicated controller, and also coordinates the group. A broker syncs its disk before
//! it sends anything, where Kafka relies on the other replicas; it keeps the high watermark and its pending proposal there, and
//! a leader that restarts stays in its epoch. The id of a producer is the first value that it sends, and values are unique.
//! One message of a consumer joins the group, keeps its session and commits its offset. A fetch waits without a time limit, so a
//! follower learns the high watermark only with the next record. A follower is out of sync when it holds up the high watermark
//! for too long; while the log is idle, a dead one stays in sync. A leader looks for a repeated record in its whole log.
//! Omitted: more than one partition, so a group has one active member; `min.insync.replicas`, which is 1; `acks` other than
//! `all`; batches, retention, compaction, transactions, lost disks.
//! Cost: 4 message delays until a record is acknowledged, 2 if there is one replica. 2 messages, and 3 for each follower: its
//! waiting fetch, the record, and its next fetch. Heartbeats come on top.
//! Boundary: if no in-sync replica is left, the log is unavailable, or a replica that lacks acknowledged records leads (the
//! trace `an_unclean_election`). A group may process a record twice (the trace `a_consumer_is_replaced`).
//! Read next: `Broker::advance` and `Broker::on_fetch`, then the trace `the_old_leader_truncates`.

mod broker;
mod client;
mod controller;

use std::fmt;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedSet};

pub use broker::Broker;
pub use client::Client;
pub use controller::Controller;

/// The number of a leadership. Each election raises it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u32);

/// What a record says. No two records say the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub u32);

/// The name of a record, by which a leader knows it when it comes again.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Sequence {
    /// The id of the producer. One that restarts has a new id.
    pub producer: u32,
    /// How many records that producer has sent before this one.
    pub number: usize,
}

/// A record in a log.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The epoch of the leader that appended it.
    pub epoch: Epoch,
    /// Its name.
    pub sequence: Sequence,
    /// What it says.
    pub value: Value,
}

/// Where a log, or a prefix of it, ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct End {
    /// The number of its records, which is the offset of the next.
    pub offset: usize,
    /// The epoch of the last of them; 0 if there is none.
    pub epoch: Epoch,
}

/// What the controller has decided about the partition.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Partition {
    /// Rises with each change.
    pub version: u32,
    /// The epoch of the leader.
    pub epoch: Epoch,
    /// The leader.
    pub leader: NodeId,
    /// The in-sync replicas, including the leader.
    pub isr: SortedSet<NodeId>,
}

/// What the coordinator knows of the consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Group {
    /// Rises each time that the partition is assigned or taken away.
    pub generation: u32,
    /// The member that consumes the partition.
    pub owner: Option<NodeId>,
    /// The committed offset: where the next owner begins.
    pub offset: usize,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node: the controller, a broker, or else a client.
    pub me: NodeId,
    /// The controller.
    pub controller: NodeId,
    /// The brokers; at least one. The first leads at the start.
    pub brokers: Vec<NodeId>,
    /// The clients, each of which may produce and consume.
    pub clients: Vec<NodeId>,
    /// Whether a replica that is not in sync may be elected when no other is left.
    pub is_unclean: bool,
    /// The time between two heartbeats, and between two tries of anything.
    pub tick: Duration,
    /// After how long a silent node counts as dead, and a follower that holds up a record as out of sync.
    pub session_timeout: Duration,
    /// How long a consumer takes to process a record.
    pub processing: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the controller: I am alive, and know this version of the partition.
    Heartbeat(u32),
    /// From the controller: the partition.
    Metadata(Partition),
    /// From the leader: make these the in-sync replicas, if the partition still has this version.
    AlterIsr(u32, SortedSet<NodeId>),
    /// To the leader: append this.
    Produce(Sequence, Value),
    /// From the leader: that record is committed, at this offset.
    Ack(Sequence, usize),
    /// To the leader of this epoch: my log ends here; send me what follows.
    Fetch(Epoch, End),
    /// From the leader of this epoch: the records from an offset on, and the high watermark.
    Records(Epoch, usize, Vec<Entry>, usize),
    /// From the leader of this epoch: my log does not have the first end. Up to the epoch of that, it has the second.
    Diverges(Epoch, End, End),
    /// To the coordinator: I am a member, know this generation, and have processed all before this offset.
    Commit(u32, usize),
    /// From the coordinator: the group.
    Assignment(Group),
    /// To the leader: send me the record at this offset.
    Poll(usize),
    /// From the leader: the record at this offset.
    Polled(usize, Value),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of brokers and clients: time for a heartbeat, and to repeat what was not answered.
    Tick,
    /// Of the controller: this broker or consumer has been silent for too long.
    Session(NodeId),
    /// Of the leader: the high watermark has not moved for too long.
    Lag,
    /// Of a consumer: it has processed a record.
    Process,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The partition has changed. That ends a proposal.
    Partition(Partition),
    /// The leader has proposed these in-sync replicas.
    Proposed(SortedSet<NodeId>),
    /// The log has one more record.
    Append(Entry),
    /// The log keeps only so many records.
    Truncate(usize),
    /// The high watermark has risen.
    HighWatermark(usize),
    /// The group has changed.
    Group(Group),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    /// None until it first changes.
    partition: Option<Partition>,
    proposed: Option<SortedSet<NodeId>>,
    log: Vec<Entry>,
    high_watermark: usize,
    group: Group,
}

/// What an application asks of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Append this to the log.
    Produce(Value),
    /// Be a member of the consumer group, until the next crash.
    Subscribe,
}

/// What it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The record is committed, at this offset.
    Committed(Value, usize),
    /// The client will take part in the group.
    Subscribed,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReplicatedLog {
    /// It elects leaders and coordinates the group.
    Controller(Controller),
    /// It has a replica of the log.
    Broker(Broker),
    /// It produces and consumes.
    Client(Client),
}

type Effects<'a> = Out<'a, ReplicatedLog>;

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.{}", self.producer, self.number)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}", self.value, self.epoch)
    }
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:?}", self.offset, self.epoch)
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} leads {:?}, in sync", self.leader, self.epoch)?;
        self.isr.iter().try_for_each(|node| write!(f, " {node}"))
    }
}

impl Protocol for ReplicatedLog {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    /// Put to clients; other nodes do not answer.
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Partition(partition) => {
                (durable.partition, durable.proposed) = (Some(partition), None);
            }
            Record::Proposed(isr) => durable.proposed = Some(isr),
            Record::Append(entry) => durable.log.push(entry),
            Record::Truncate(length) => {
                durable.log.truncate(length);
                durable.high_watermark = durable.high_watermark.min(length);
            }
            Record::HighWatermark(offset) => durable.high_watermark = offset,
            Record::Group(group) => durable.group = group,
        }
    }

    fn recover(config: &Config, mut durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let partition = durable.partition.take().unwrap_or_else(|| Partition {
            version: 1,
            epoch: Epoch(1),
            leader: config.brokers[0],
            isr: config.brokers.iter().copied().collect(),
        });
        if config.me == config.controller {
            ReplicatedLog::Controller(Controller::recover(config, partition, durable.group, out))
        } else if config.brokers.contains(&config.me) {
            ReplicatedLog::Broker(Broker::recover(config, partition, durable, out))
        } else {
            ReplicatedLog::Client(Client::new(partition))
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            ReplicatedLog::Controller(controller) => controller.step(config, input, out),
            ReplicatedLog::Broker(broker) => broker.step(config, input, out),
            ReplicatedLog::Client(client) => client.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        match self {
            ReplicatedLog::Controller(controller) => format!("{:?}", controller.partition()),
            ReplicatedLog::Broker(broker) => {
                let role = if broker.leads() { "leader" } else { "follower" };
                format!("{role} {:?} hw={}", broker.log(), broker.high_watermark())
            }
            ReplicatedLog::Client(client) => match (client.position(), client.unacknowledged()) {
                (Some(offset), _) => format!("consuming at {offset}"),
                (None, 0) => "idle".to_owned(),
                (None, count) => format!("{count} unacknowledged"),
            },
        }
    }
}
