//! Calvin: nodes agree on the order of transactions first, and then carry them out without a commit protocol.
//!
//! Source: Thomson et al., "Calvin: Fast distributed transactions for partitioned database systems", 2012, section 3.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: strict serializability, the result is that of one transaction after another, and what begins after another was
//! answered comes after it. All replicas come to the same results.
//! The order is fixed before anything is done: by epoch, then by the sequencer that took the transaction, then by its place in
//! the batch. Each node locks keys in that order alone, and what a transaction does depends only on what it reads. So no node
//! can fail to do its part, and there is nothing to vote on. A node that crashes does the same again from its log of batches.
//! Liveness: every transaction that is in a batch is carried out everywhere. Needs: nodes that come back, messages that arrive.
//! Departures: an epoch ends only when some client has asked for something, so that idle nodes are silent. The sequencers of
//! the first replica take all requests and send their batches to all nodes; each node logs them. A sequencer ends its epoch
//! early when another's batch of that epoch arrives. Every transaction is a transfer, and is sent to the partition that pays.
//! Only that partition reads. It does its part, answers the client and sends the result, while in the paper all partitions that
//! write exchange their reads and run the whole transaction. So the client may be answered before the other account is credited.
//! Omitted: sequencers that are replicated themselves, checkpoints, transactions whose keys depend on what they read.
//! Cost: an epoch, and then 3 message delays until the other partition has done its part, with 2n(n − 1) + 1 messages in a
//! single replica of n partitions.
//! Boundary: a node whose sequencer is silent stops all partitions, even for transactions that do not concern it (the trace
//! `a_silent_partition_stops_all`).
//! Read next: `Calvin::carry_out`, then the trace `a_slow_partition`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

pub use super::two_phase_commit::Key;

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included: first those of the first replica, then those of the next.
    pub nodes: Vec<NodeId>,
    /// How many nodes a replica has. Each has one partition of the accounts.
    pub partitions: usize,
    /// What is in each account at the start.
    pub balance: u64,
    /// How long a sequencer collects transactions.
    pub epoch: Range<Duration>,
    /// After how long a node repeats what was not answered.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    fn place(&self) -> usize {
        self.nodes.iter().position(|node| *node == self.me).unwrap_or(0)
    }

    /// The partition of this node.
    fn partition(&self) -> usize {
        self.place() % self.partitions
    }

    /// The node of the same replica that has a partition.
    fn node_of(&self, partition: usize) -> NodeId {
        self.nodes[self.place() - self.partition() + partition]
    }

    fn is_sequencer(&self) -> bool {
        self.place() < self.partitions
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }
}

/// An account: a key of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Account(pub usize, pub Key);

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.{:?}", self.0 + 1, self.1)
    }
}

/// A transaction: move one unit from an account to another, if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Transfer {
    /// It is taken from here.
    pub from: Account,
    /// And it goes here.
    pub to: Account,
}

/// The place of a transaction in the order of all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// Its epoch, from 1 on.
    pub epoch: u64,
    /// The partition whose sequencer took it.
    pub sequencer: usize,
    /// Its place in the batch of that.
    pub index: usize,
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.epoch, self.sequencer + 1, self.index + 1)
    }
}

/// All that a sequencer took in an epoch. It may be empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// The epoch.
    pub epoch: u64,
    /// The partition of the sequencer.
    pub sequencer: usize,
    /// Its transactions.
    pub transfers: Vec<Transfer>,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Log this.
    Batch(Batch),
    /// To its sequencer: the batch of that epoch is in my log.
    Logged(u64),
    /// To the other partition of a transaction: what I have read, which is whether there is a unit to move.
    Read(Position, bool),
    /// To the other partition: what have you read?
    AskRead(Position),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// An epoch ends.
    Epoch,
    /// Something was not answered.
    Retry,
}

/// The input: what must survive a crash. All else follows from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log {
    batches: SortedMap<(u64, usize), Vec<Transfer>>,
}

impl Log {
    fn has(&self, epoch: u64, sequencer: usize) -> bool {
        self.batches.contains_key(&(epoch, sequencer))
    }

    /// The last epoch of which a sequencer's batch is known.
    fn last_epoch(&self, sequencer: usize) -> u64 {
        let mut epochs = self.batches.keys().filter(|(_, of)| *of == sequencer);
        epochs.next_back().map_or(0, |(epoch, _)| *epoch)
    }

    /// Whether no batch is missing of any epoch that has begun.
    fn is_complete(&self, partitions: usize) -> bool {
        let last = self.batches.last_key_value().map_or(0, |((epoch, _), _)| *epoch);
        self.batches.len() as u64 == last * partitions as u64
    }

    /// The number of batches.
    pub fn count(&self) -> usize {
        self.batches.len()
    }

    /// The epoch and the sequencer of a batch that another log has as well, with other transactions.
    pub fn first_difference(&self, other: &Log) -> Option<(u64, usize)> {
        let differs = |(place, transfers): &(&(u64, usize), &Vec<Transfer>)| {
            other.batches.get(place).is_some_and(|it| it != *transfers)
        };
        self.batches.iter().find(differs).map(|(place, _)| *place)
    }

    /// The transactions of all epochs that are complete, in their order.
    pub fn order(&self, partitions: usize) -> impl Iterator<Item = (Position, Transfer)> {
        let has_all =
            move |epoch: &u64| (0..partitions).all(|sequencer| self.has(*epoch, sequencer));
        let batches = |epoch| self.batches.range((epoch, 0)..(epoch + 1, 0));
        (1..).take_while(has_all).flat_map(batches).flat_map(placed)
    }
}

/// The transactions of a batch, each with its place in the order.
fn placed(
    ((epoch, sequencer), transfers): (&(u64, usize), &Vec<Transfer>),
) -> impl Iterator<Item = (Position, Transfer)> {
    let place = |index| Position { epoch: *epoch, sequencer: *sequencer, index };
    transfers.iter().enumerate().map(move |(index, transfer)| (place(index), *transfer))
}

/// A node: a sequencer if it is in the first replica, and a scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Calvin {
    log: Log,
    /// What the sequencer has taken in this epoch, and who waits for it.
    collected: Vec<(Transfer, RequestId)>,
    clients: SortedMap<Position, RequestId>,
    /// Of this sequencer's batches: the nodes that may not have them.
    missing: SortedMap<u64, SortedSet<NodeId>>,
    /// What is in those of this node's accounts that have ever changed.
    balances: SortedMap<Key, u64>,
    /// The transactions in which this node has done its part, each with whether there was a unit to move.
    results: SortedMap<Position, bool>,
    /// What other partitions have read for transactions in which this node has yet to do its part.
    reads: SortedMap<Position, bool>,
}

impl Calvin {
    /// The batches that it knows.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// How many transactions it has collected in this epoch.
    pub fn collected(&self) -> usize {
        self.collected.len()
    }

    /// What it has come to in the transactions that concern it.
    pub fn results(&self) -> &SortedMap<Position, bool> {
        &self.results
    }

    /// What is in its accounts, as far as that has ever changed.
    pub fn balances(&self) -> &SortedMap<Key, u64> {
        &self.balances
    }

    /// Whether a transaction waits here for anything.
    pub fn is_idle(&self, config: &Config) -> bool {
        let has_all = self.log.is_complete(config.partitions);
        has_all
            && self.collected.is_empty()
            && self.missing.is_empty()
            && self.open(config).is_empty()
    }

    /// The transactions in which this node has yet to do its part.
    fn open(&self, config: &Config) -> Vec<(Position, Transfer)> {
        let me = config.partition();
        let is_open = |(position, Transfer { from, to }): &(Position, Transfer)| {
            [from.0, to.0].contains(&me) && !self.results.contains_key(position)
        };
        if config.mutants.has("takes_batches_as_they_come") {
            return self.log.batches.iter().flat_map(placed).filter(is_open).collect();
        }
        self.log.order(config.partitions).filter(is_open).collect()
    }

    // The sequencer, section 3.1.

    fn take(
        &mut self,
        config: &Config,
        client: RequestId,
        transfer: Transfer,
        out: &mut Out<'_, Self>,
    ) {
        let Transfer { from, to } = transfer;
        let is_here = config.is_sequencer() && from.0 == config.partition();
        if !is_here || to.0 >= config.partitions || from == to {
            return out.reply(client, None);
        }
        if self.collected.is_empty() {
            out.arm(Timer::Epoch, config.epoch.clone());
        }
        self.collected.push((transfer, client));
    }

    /// Ends an epoch with what was collected. What comes now belongs to a later one.
    fn end_epoch(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let sequencer = config.partition();
        let epoch = self.log.last_epoch(sequencer) + 1;
        let collected = std::mem::take(&mut self.collected);
        let transfers: Vec<Transfer> = collected.iter().map(|(transfer, _)| *transfer).collect();
        for (index, (_, client)) in collected.into_iter().enumerate() {
            self.clients.insert(Position { epoch, sequencer, index }, client);
        }
        let batch = Batch { epoch, sequencer, transfers };
        if config.mutants.has("sends_before_durable") {
            config.others().for_each(|node| out.send_early(node, Message::Batch(batch.clone())));
        }
        self.write(batch, out);
        self.missing.insert(epoch, config.others().collect());
        self.send_batch(config, epoch, out);
        out.disarm(Timer::Epoch);
    }

    fn write(&mut self, batch: Batch, out: &mut Out<'_, Self>) {
        Self::fold(&mut self.log, 0, batch.clone());
        out.persist(batch);
    }

    /// Sends a batch to the nodes that may not have it.
    fn send_batch(&self, config: &Config, epoch: u64, out: &mut Out<'_, Self>) {
        let sequencer = config.partition();
        let Some(transfers) = self.log.batches.get(&(epoch, sequencer)) else { return };
        for node in self.missing.get(&epoch).into_iter().flatten() {
            let batch = Batch { epoch, sequencer, transfers: transfers.clone() };
            out.send(*node, Message::Batch(batch));
        }
    }

    fn on_batch(&mut self, config: &Config, from: NodeId, batch: Batch, out: &mut Out<'_, Self>) {
        let epoch = batch.epoch;
        if !self.log.has(epoch, batch.sequencer) {
            self.write(batch, out);
        }
        // No node can go on before it has this epoch's batch of every sequencer.
        while config.is_sequencer() && self.log.last_epoch(config.partition()) < epoch {
            self.end_epoch(config, out);
        }
        // Last, so that it waits for this node's own batch as well. The other does not repeat what is logged, and after a crash
        // this node would not know that an epoch has to end.
        out.send(from, Message::Logged(epoch));
    }

    fn on_logged(&mut self, from: NodeId, epoch: u64) {
        if let Some(nodes) = self.missing.get_mut(&epoch) {
            nodes.remove(&from);
            if nodes.is_empty() {
                self.missing.remove(&epoch);
            }
        }
    }

    // The scheduler, section 3.2.

    /// Does this node's part in each transaction that has its locks, and whose reads are known.
    fn carry_out(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let me = config.partition();
        // Locks are granted in the order of all transactions: one that waits keeps its keys from those after it.
        let mut locked = SortedSet::new();
        for (position, Transfer { from, to }) in self.open(config) {
            let mine = [from, to].map(|account| (account.0 == me).then_some(account.1));
            let keys = || mine.iter().copied().flatten();
            let has_locks = keys().all(|key| !locked.contains(&key));
            let read = match mine[0] {
                Some(key) => Some(self.balance(config, key) > 0),
                None => self.reads.get(&position).copied(),
            };
            match read {
                Some(is_moved) if has_locks || config.mutants.has("ignores_locks") => {
                    self.apply(config, position, (mine, to.0), is_moved, out);
                }
                _ => locked.extend(keys()),
            }
        }
    }

    fn balance(&self, config: &Config, key: Key) -> u64 {
        self.balances.get(&key).copied().unwrap_or(config.balance)
    }

    fn apply(
        &mut self,
        config: &Config,
        position: Position,
        ([from, to], other): ([Option<Key>; 2], usize),
        is_moved: bool,
        out: &mut Out<'_, Self>,
    ) {
        let is_moved = match config.mutants.has("tosses_a_coin") {
            true if from.is_some() => is_moved && out.choose(2) == 1,
            _ => is_moved,
        };
        if let Some(key) = from.filter(|_| is_moved) {
            self.balances.insert(key, self.balance(config, key) - 1);
        }
        if let Some(key) = to.filter(|_| is_moved) {
            self.balances.insert(key, self.balance(config, key) + 1);
        }
        self.results.insert(position, is_moved);
        self.reads.remove(&position);
        if from.is_some() && to.is_none() {
            out.send(config.node_of(other), Message::Read(position, is_moved));
        }
        if let Some(client) = self.clients.remove(&position) {
            let told = is_moved || config.mutants.has("always_reports_a_move");
            out.reply(client, Some((position, told)));
        }
    }

    fn on_read(&mut self, position: Position, is_moved: bool) {
        if !self.results.contains_key(&position) {
            self.reads.insert(position, is_moved);
        }
    }

    fn retry(&self, config: &Config, out: &mut Out<'_, Self>) {
        if config.mutants.has("sends_once") {
            return;
        }
        self.missing.keys().for_each(|epoch| self.send_batch(config, *epoch, out));
        for (position, Transfer { from, .. }) in self.open(config) {
            if from.0 != config.partition() && !self.reads.contains_key(&position) {
                out.send(config.node_of(from.0), Message::AskRead(position));
            }
        }
    }

    /// Whether it may have to repeat something.
    fn is_waiting(&self, config: &Config) -> bool {
        !self.missing.is_empty() || !self.open(config).is_empty()
    }
}

impl Protocol for Calvin {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Batch;
    type Durable = Log;
    /// Of a sequencer, from one of its own accounts.
    type Request = Transfer;
    /// Where it is in the order, and whether there was a unit to move. None if this node does not take it.
    type Response = Option<(Position, bool)>;

    fn fold(log: &mut Log, _: u64, batch: Batch) {
        log.batches.entry((batch.epoch, batch.sequencer)).or_insert(batch.transfers);
    }

    fn recover(config: &Config, log: Log, out: &mut Out<'_, Self>) -> Self {
        // It does not know who has its batches.
        let own =
            log.batches.keys().filter(|(_, it)| config.is_sequencer() && *it == config.partition());
        let missing = own.map(|(epoch, _)| (*epoch, config.others().collect())).collect();
        let mut node = Calvin {
            log,
            collected: Vec::new(),
            clients: SortedMap::new(),
            missing,
            balances: SortedMap::new(),
            results: SortedMap::new(),
            reads: SortedMap::new(),
        };
        node.missing.keys().for_each(|epoch| node.send_batch(config, *epoch, out));
        node.carry_out(config, out);
        if node.is_waiting(config) {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        // A timer that runs is left alone: under load it would otherwise be set anew again and again, and never fire.
        let has_timer = self.is_waiting(config) && !matches!(input, Input::Fire(Timer::Retry));
        match input {
            Input::Ask { id, request } => self.take(config, id, request, out),
            Input::Fire(Timer::Epoch) => self.end_epoch(config, out),
            Input::Fire(Timer::Retry) => self.retry(config, out),
            Input::Deliver { from, message } => match message {
                Message::Batch(batch) => self.on_batch(config, from, batch, out),
                Message::Logged(epoch) => self.on_logged(from, epoch),
                Message::Read(position, is_moved) => self.on_read(position, is_moved),
                Message::AskRead(position) => {
                    if let Some(is_moved) = self.results.get(&position) {
                        out.send(from, Message::Read(position, *is_moved));
                    }
                }
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
        self.carry_out(config, out);
        if !has_timer && self.is_waiting(config) {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
    }

    fn view(&self) -> String {
        let mut words = Vec::new();
        if !self.collected.is_empty() {
            words.push(format!("collecting {}", self.collected.len()));
        }
        if let Some(((epoch, _), _)) = self.log.batches.last_key_value() {
            words.push(format!("epoch {epoch}"));
        }
        words.extend(self.balances.iter().map(|(key, balance)| format!("{key:?} has {balance}")));
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
