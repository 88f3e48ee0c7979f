//! Checkpoint and recovery: nodes save consistent snapshots, and after a failure all go back to the last complete one.
//!
//! Source: Elnozahy, Alvisi, Wang and Johnson, "A survey of rollback-recovery protocols in message-passing systems", 2002
//! (coordinated checkpointing, output commit). The cut is that of Chandy and Lamport, 1985.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. One node is the coordinator.
//! Safety: the nodes of one epoch are consistent: each payment that has arrived was sent, and has arrived once. A restart loses
//! nothing that is in a committed checkpoint, neither at the payer nor in a channel. A client is told of a payment only then.
//! This holds because a checkpoint is committed only when all parts are durable, and a node keeps the last committed part beside
//! the new one. Each rollback begins a new epoch. A node enters an epoch at most once, and ignores messages of other epochs.
//! Liveness: all nodes run again, every payment is kept or undone, and no money is missing. Needs: all nodes come back, and a
//! checkpoint takes less than the interval.
//! Departures: channels do not repeat a lost message. The loss stalls the next checkpoint, and is handled like a crash.
//! Omitted: logging messages, by which only the failed node would go back; incremental checkpoints; replacing the coordinator.
//! Cost: a checkpoint takes 3 message delays and (n + 2)(n - 1) messages. A payment waits for the next checkpoint.
//! Boundary: the outside world cannot be rolled back. A client that is answered before the checkpoint may lose its payment (the
//! trace `answered_before_the_checkpoint`).
//! Read next: `CheckpointRecovery::enter`, then the trace `a_restart_from_the_cut`.

use std::time::Duration;
use std::{fmt, mem};

use quorate_core::{Input, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::bank::{Account, Booking, Payment};
use super::chandy_lamport::{self, ChandyLamport, Outbox, Part};

/// The name of a checkpoint. The default is the state at the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Checkpoint {
    /// The epoch in which it was taken.
    pub epoch: u64,
    /// Its number in that epoch, from 1.
    pub number: u64,
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            0 => write!(f, "the start"),
            number => write!(f, "checkpoint {}.{number}", self.epoch),
        }
    }
}

/// The time between two rollbacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Epoch {
    /// Its number, from 1.
    pub number: u64,
    /// The checkpoint from which it starts.
    pub origin: Checkpoint,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node, its peers and its deliberate bugs.
    pub node: chandy_lamport::Config,
    /// The node that begins and commits checkpoints, and decides on rollbacks.
    pub coordinator: NodeId,
    /// The time from one checkpoint to the next. One that is not committed by then has failed.
    pub interval: Duration,
    /// Whether a client is answered only when a committed checkpoint has its payment.
    pub holds_answers: bool,
}

/// What a message says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A payment or a marker.
    Channel(chandy_lamport::Message),
    /// To the coordinator: the sender's part of the checkpoint of this number is durable.
    Saved(u64),
    /// From the coordinator: all parts are durable.
    Committed(u64),
    /// To the coordinator: the sender has crashed in this epoch.
    Failed,
    /// From the coordinator: this epoch has begun.
    RollBack,
}

/// What nodes send each other. Any message of a new epoch starts that epoch at its receiver.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Message {
    /// The epoch of the sender.
    pub epoch: Epoch,
    /// What it says.
    pub body: Body,
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.body {
            Body::Channel(message) => message.fmt(f),
            Body::RollBack => write!(f, "RollBack(to {:?})", self.epoch.origin),
            body => body.fmt(f),
        }
    }
}

/// The timer of the coordinator: the next checkpoint is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Interval;

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Make this payment.
    Pay(Payment),
    /// Of the coordinator: take a checkpoint now.
    Checkpoint,
}

/// What a client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The payment is in this checkpoint, and no later epoch is without it.
    Kept(Payment, Checkpoint),
    /// The checkpoint is committed.
    Taken(Checkpoint),
    /// A rollback has undone it. It may be asked for again.
    Undone,
    /// It is not possible here and now. Nothing has happened.
    Refused,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has entered this epoch.
    Entered(Epoch),
    /// Its part of the first checkpoint. Of older parts, only that of the second is still needed.
    Saved(Checkpoint, Part, Checkpoint),
    /// Of the coordinator: all parts of this checkpoint are durable.
    Committed(Checkpoint),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    epoch: Epoch,
    /// At most two.
    parts: SortedMap<Checkpoint, Part>,
    committed: Checkpoint,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Entered(epoch) => self.epoch = epoch,
            Record::Saved(checkpoint, part, needed) => {
                self.parts.retain(|older, _| *older == needed);
                self.parts.insert(checkpoint, part);
            }
            Record::Committed(checkpoint) => self.committed = checkpoint,
        }
    }

    /// The account at a checkpoint, after the payments in its channels have arrived.
    fn restore(&self, config: &Config, checkpoint: Checkpoint) -> Account {
        // Only the start has no part.
        let Part { mut account, in_flight, .. } =
            self.parts.get(&checkpoint).cloned().unwrap_or_default();
        if !config.node.mutants.has("restores_no_channel_state") {
            account.bookings.extend(in_flight.into_iter().map(Booking::Received));
        }
        account
    }
}

/// A checkpoint that the coordinator has begun.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Round {
    number: u64,
    saved: SortedSet<NodeId>,
    client: Option<RequestId>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CheckpointRecovery {
    durable: Durable,
    /// The application with its channels. None from a crash until the next epoch.
    running: Option<ChandyLamport>,
    /// The payments whose clients wait for a checkpoint.
    held: Vec<(RequestId, Payment)>,
    round: Option<Round>,
}

impl CheckpointRecovery {
    /// The last epoch that it has entered.
    pub fn epoch(&self) -> Epoch {
        self.durable.epoch
    }

    /// The state of the application, unless the node waits for a rollback.
    pub fn account(&self) -> Option<&Account> {
        self.running.as_ref().map(ChandyLamport::account)
    }

    /// The parts on its disk.
    pub fn saved(&self) -> &SortedMap<Checkpoint, Part> {
        &self.durable.parts
    }

    /// At the coordinator, the last checkpoint that is committed.
    pub fn committed(&self) -> Checkpoint {
        self.durable.committed
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    fn send(&self, to: NodeId, body: Body, out: &mut Out<'_, Self>) {
        out.send(to, Message { epoch: self.epoch(), body });
    }

    fn send_all(&self, outbox: Outbox, out: &mut Out<'_, Self>) {
        outbox.into_iter().for_each(|(to, message)| self.send(to, Body::Channel(message), out));
    }

    fn named(&self, number: u64) -> Checkpoint {
        Checkpoint { epoch: self.epoch().number, number }
    }

    // Every node.

    /// Goes back to the checkpoint from which an epoch starts, with empty channels.
    fn enter(&mut self, config: &Config, epoch: Epoch, out: &mut Out<'_, Self>) {
        // Without this record, an old message could start the same epoch again after a crash, at this node alone.
        self.persist(Record::Entered(epoch), out);
        let account = self.durable.restore(config, epoch.origin);
        for (client, payment) in mem::take(&mut self.held) {
            // The news that the checkpoint was committed may not have come.
            let is_kept = account.has_sent(payment)
                && !config.node.mutants.has("takes_held_payments_for_undone");
            let kept = Response::Kept(payment, epoch.origin);
            out.reply(client, if is_kept { kept } else { Response::Undone });
        }
        self.running = Some(ChandyLamport::with(account));
    }

    fn pay(&mut self, config: &Config, id: RequestId, payment: Payment, out: &mut Out<'_, Self>) {
        let mut outbox = Outbox::new();
        if !self.running.as_mut().is_some_and(|it| it.pay(&config.node, payment, &mut outbox)) {
            return out.reply(id, Response::Refused);
        }
        self.send_all(outbox, out);
        if config.holds_answers {
            self.held.push((id, payment));
        } else {
            let taken = self.running.as_ref().map_or(0, |it| it.parts().len() as u64);
            out.reply(id, Response::Kept(payment, self.named(taken + 1)));
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        Message { epoch, body }: Message,
        out: &mut Out<'_, Self>,
    ) {
        if epoch.number > self.epoch().number {
            self.enter(config, epoch, out);
        }
        // The sending of this message may have been undone.
        if epoch.number < self.epoch().number && !config.node.mutants.has("ignores_epochs") {
            return;
        }
        let Some(running) = &mut self.running else { return };
        match body {
            Body::Channel(message) => {
                let mut outbox = Outbox::new();
                running.receive(&config.node, from, message, &mut outbox);
                self.send_all(outbox, out);
                self.save(config, out);
            }
            Body::Saved(number) => self.on_saved(config, from, number, out),
            Body::Committed(number) => self.on_committed(number, out),
            Body::Failed => self.roll_back(config, out),
            Body::RollBack => {}
        }
    }

    /// Writes the newest part to the disk, once it is complete.
    fn save(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let newest = self.running.as_ref().and_then(|it| it.parts().last_key_value());
        let Some((&number, part)) = newest else { return };
        let checkpoint = self.named(number);
        if !part.is_complete() || self.saved().contains_key(&checkpoint) {
            return;
        }
        // The coordinator begins a checkpoint only after it has committed the one before. This one may never be committed.
        let needed = match number {
            _ if config.node.mutants.has("keeps_one_checkpoint") => checkpoint,
            0 | 1 => self.epoch().origin,
            _ => self.named(number - 1),
        };
        self.persist(Record::Saved(checkpoint, part.clone(), needed), out);
        if config.node.me == config.coordinator {
            self.on_saved(config, config.node.me, number, out);
        } else {
            self.send(config.coordinator, Body::Saved(number), out);
        }
    }

    /// Output commit: no rollback goes behind this checkpoint, so clients may learn what is in it.
    fn on_committed(&mut self, number: u64, out: &mut Out<'_, Self>) {
        let checkpoint = self.named(number);
        let Some(part) = self.durable.parts.get(&checkpoint) else { return };
        self.held.retain(|(client, payment)| {
            let is_kept = part.account.has_sent(*payment);
            if is_kept {
                out.reply(*client, Response::Kept(*payment, checkpoint));
            }
            !is_kept
        });
    }

    // The coordinator.

    fn begin(&mut self, config: &Config, client: Option<RequestId>, out: &mut Out<'_, Self>) {
        let Some(running) = &mut self.running else { return };
        let mut outbox = Outbox::new();
        let number = running.begin(&config.node, &mut outbox);
        self.round = Some(Round { number, saved: SortedSet::new(), client });
        self.send_all(outbox, out);
        out.arm(Interval, config.interval..config.interval);
    }

    fn on_saved(&mut self, config: &Config, from: NodeId, number: u64, out: &mut Out<'_, Self>) {
        let Some(round) = self.round.as_mut().filter(|it| it.number == number) else { return };
        round.saved.insert(from);
        let spared = usize::from(config.node.mutants.has("commits_without_the_last_part"));
        if round.saved.len() + spared <= config.node.peers.len() {
            return;
        }
        let (client, checkpoint) = (round.client, self.named(number));
        self.round = None;
        self.persist(Record::Committed(checkpoint), out);
        config.node.peers.iter().for_each(|peer| self.send(*peer, Body::Committed(number), out));
        self.on_committed(number, out);
        if let Some(client) = client {
            out.reply(client, Response::Taken(checkpoint));
        }
    }

    fn roll_back(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let epoch = Epoch { number: self.epoch().number + 1, origin: self.committed() };
        self.enter(config, epoch, out);
        if let Some(client) = self.round.take().and_then(|round| round.client) {
            out.reply(client, Response::Undone);
        }
        config.node.peers.iter().for_each(|peer| self.send(*peer, Body::RollBack, out));
        out.arm(Interval, config.interval..config.interval);
    }
}

impl Protocol for CheckpointRecovery {
    type Config = Config;
    type Message = Message;
    type Timer = Interval;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let mut node = CheckpointRecovery { durable, running: None, held: Vec::new(), round: None };
        let is_coordinator = config.node.me == config.coordinator;
        if node.epoch().number == 0 {
            node.enter(config, Epoch { number: 1, origin: Checkpoint::default() }, out);
            if is_coordinator {
                out.arm(Interval, config.interval..config.interval);
            }
        } else if is_coordinator {
            node.roll_back(config, out);
        } else if config.node.mutants.has("restarts_alone") {
            let last = node.saved().keys().next_back().copied().unwrap_or_default();
            node.running = Some(ChandyLamport::with(node.durable.restore(config, last)));
        } else {
            // If this is lost, the next checkpoint fails for want of this node's marker.
            node.send(config.coordinator, Body::Failed, out);
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let may_begin = config.node.me == config.coordinator && self.round.is_none();
        match input {
            Input::Ask { id, request: Request::Pay(payment) } => self.pay(config, id, payment, out),
            Input::Ask { id, .. } if may_begin => self.begin(config, Some(id), out),
            Input::Ask { id, .. } => out.reply(id, Response::Refused),
            Input::Fire(Interval) if may_begin => self.begin(config, None, out),
            Input::Fire(Interval) if config.node.mutants.has("never_times_out") => {}
            Input::Fire(Interval) => self.roll_back(config, out),
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match self.account() {
            Some(account) => format!("${} in epoch {}", account.balance(), self.epoch().number),
            None => "stopped".to_owned(),
        }
    }
}
