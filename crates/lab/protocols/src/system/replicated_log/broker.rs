//! A broker: the leader appends and commits records, and the followers fetch them.

use quorate_core::{Input, NodeId, SortedMap, SortedSet};

use super::{
    Config, Durable, Effects, End, Entry, Epoch, Message, Partition, Record, ReplicatedLog,
    Sequence, Timer, Value,
};

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Broker {
    me: NodeId,
    partition: Partition,
    log: Vec<Entry>,
    /// The records before this offset are committed.
    high_watermark: usize,
    /// Of the leader: the in-sync replicas that it has proposed. The controller may have accepted them already.
    proposed: Option<SortedSet<NodeId>>,
    /// Of the leader: how much of its log each follower has, by the fetches of this epoch.
    fetched: SortedMap<NodeId, usize>,
    /// Of the leader: the followers whose fetches wait for the next record.
    waiting: SortedSet<NodeId>,
    /// Of the leader: the client that waits for each offset.
    unacknowledged: SortedMap<usize, NodeId>,
}

impl Broker {
    pub(super) fn recover(
        config: &Config,
        partition: Partition,
        durable: Durable,
        out: &mut Effects<'_>,
    ) -> Self {
        let mut broker = Broker {
            me: config.me,
            partition,
            log: durable.log,
            high_watermark: durable.high_watermark,
            proposed: durable.proposed,
            fetched: SortedMap::new(),
            waiting: SortedSet::new(),
            unacknowledged: SortedMap::new(),
        };
        out.arm(Timer::Tick, config.tick..config.tick);
        broker.take_role(config, out);
        broker
    }

    /// Whether it leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.partition.leader == self.me
    }

    /// The partition, as far as it knows.
    pub fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Its log.
    pub fn log(&self) -> &[Entry] {
        &self.log
    }

    /// The offset before which it knows all records to be committed.
    pub fn high_watermark(&self) -> usize {
        self.high_watermark
    }

    /// The in-sync replicas that it has proposed, until it hears of the outcome.
    pub fn proposed(&self) -> Option<&SortedSet<NodeId>> {
        self.proposed.as_ref()
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<ReplicatedLog>,
        out: &mut Effects<'_>,
    ) {
        match input {
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(Timer::Tick) => {
                out.arm(Timer::Tick, config.tick..config.tick);
                out.send(config.controller, Message::Heartbeat(self.partition.version));
                self.send_proposal(config, out);
                self.fetch(out);
            }
            Input::Fire(Timer::Lag) if self.leads() => self.on_lag(config, out),
            _ => {}
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Effects<'_>,
    ) {
        let (leads, current) = (self.leads(), self.partition.epoch);
        match message {
            Message::Metadata(partition) if partition.version > self.partition.version => {
                out.persist(Record::Partition(partition.clone()));
                (self.partition, self.proposed) = (partition, None);
                if self.partition.epoch > current {
                    self.take_role(config, out);
                } else if leads {
                    self.advance(config, out);
                }
            }
            Message::Produce(sequence, value) if leads => {
                self.on_produce(config, from, sequence, value, out);
            }
            Message::Fetch(epoch, end) if leads && epoch == current => {
                self.on_fetch(config, from, end, out);
            }
            Message::Poll(offset) if leads => {
                let is_visible =
                    offset < self.high_watermark || config.mutants.has("serves_uncommitted");
                if let Some(entry) = self.log.get(offset).filter(|_| is_visible) {
                    out.send(from, Message::Polled(offset, entry.value));
                }
            }
            Message::Records(epoch, offset, entries, high_watermark)
                if epoch == current && offset == self.log.len() =>
            {
                entries.into_iter().for_each(|entry| self.append(entry, out));
                self.raise_high_watermark(high_watermark.min(self.log.len()), out);
                self.fetch(out);
            }
            Message::Diverges(epoch, mine, leaders)
                if epoch == current && mine == self.end_of(current) =>
            {
                // KIP-279: this log may have fewer records of that epoch than the leader's, or none.
                self.truncate(leaders.offset.min(self.end_of(leaders.epoch).offset), out);
                self.fetch(out);
            }
            _ => {}
        }
    }

    /// Begins to lead or to follow, after a restart or an election.
    fn take_role(&mut self, config: &Config, out: &mut Effects<'_>) {
        self.fetched.clear();
        self.waiting.clear();
        self.unacknowledged.clear();
        if self.leads() {
            self.watch_lag(config, out);
            return self.advance(config, out);
        }
        out.disarm(Timer::Lag);
        // KIP-101: a follower learns the high watermark late, so records beyond its own may be committed.
        if config.mutants.has("truncates_to_the_high_watermark") {
            self.truncate(self.high_watermark, out);
        }
        self.fetch(out);
    }

    // The leader.

    fn on_produce(
        &mut self,
        config: &Config,
        from: NodeId,
        sequence: Sequence,
        value: Value,
        out: &mut Effects<'_>,
    ) {
        // KIP-98. The sequence numbers are in the log, so a new leader knows them too.
        let known = self.log.iter().position(|entry| entry.sequence == sequence);
        if let Some(offset) = known {
            if !config.mutants.has("appends_a_retry") {
                self.unacknowledged.insert(offset, from);
                return self.advance(config, out);
            }
        } else {
            let earlier = self.log.iter().filter(|it| it.sequence.producer == sequence.producer);
            if earlier.count() < sequence.number && !config.mutants.has("allows_gaps") {
                return;
            }
        }
        let offset = self.log.len();
        self.append(Entry { epoch: self.partition.epoch, sequence, value }, out);
        self.unacknowledged.insert(offset, from);
        for follower in std::mem::take(&mut self.waiting) {
            self.send_records(follower, offset, out);
        }
        if offset == self.high_watermark {
            self.watch_lag(config, out);
        }
        self.advance(config, out);
    }

    /// A fetch asks for records, and also acknowledges those before them.
    fn on_fetch(&mut self, config: &Config, from: NodeId, end: End, out: &mut Effects<'_>) {
        // Two logs with a record of the same epoch at the same offset are equal up to there.
        let (epoch, mine) = (self.partition.epoch, self.end_of(end.epoch));
        let diverges = mine.epoch != end.epoch || mine.offset < end.offset;
        if diverges && !config.mutants.has("compares_only_offsets") || end.offset > self.log.len() {
            return out.send(from, Message::Diverges(epoch, end, mine));
        }
        let fetched = self.fetched.entry(from).or_default();
        *fetched = end.offset.max(*fetched);
        if end.offset < self.log.len() {
            self.send_records(from, end.offset, out);
        } else {
            self.waiting.insert(from);
        }
        // An earlier leader may have committed more than this one knows: anything from before this epoch.
        let inherited = self.log.partition_point(|entry| entry.epoch < epoch);
        let has_caught_up = end.offset >= self.high_watermark.max(inherited)
            || config.mutants.has("lets_any_follower_join");
        if has_caught_up && !self.partition.isr.contains(&from) {
            self.propose(config, &self.partition.isr | &SortedSet::from([from]), out);
        }
        self.advance(config, out);
    }

    /// Commits what every replica has that the controller might elect.
    fn advance(&mut self, config: &Config, out: &mut Effects<'_>) {
        // KIP-497: a follower counts from when it is proposed until the controller confirms that it is removed.
        let counted = match &self.proposed {
            Some(proposed) if config.mutants.has("shrinks_by_itself") => proposed.clone(),
            Some(proposed) if !config.mutants.has("counts_a_new_member_late") => {
                proposed | &self.partition.isr
            }
            _ => self.partition.isr.clone(),
        };
        let least = counted.iter().map(|replica| self.offset_of(*replica)).min().unwrap_or(0);
        if least > self.high_watermark {
            self.raise_high_watermark(least, out);
            self.watch_lag(config, out);
        }
        let later = self.unacknowledged.split_off(&self.high_watermark);
        for (offset, client) in std::mem::replace(&mut self.unacknowledged, later) {
            out.send(client, Message::Ack(self.log[offset].sequence, offset));
        }
    }

    fn watch_lag(&self, config: &Config, out: &mut Effects<'_>) {
        if self.high_watermark < self.log.len() {
            out.arm(Timer::Lag, config.session_timeout..config.session_timeout);
        } else {
            out.disarm(Timer::Lag);
        }
    }

    /// Proposes to go on without the followers that hold up the next record.
    fn on_lag(&mut self, config: &Config, out: &mut Effects<'_>) {
        let mut isr = self.partition.isr.clone();
        isr.retain(|replica| *replica == self.me || self.offset_of(*replica) > self.high_watermark);
        if isr != self.partition.isr {
            self.propose(config, isr, out);
        }
        self.watch_lag(config, out);
        self.advance(config, out);
    }

    /// There is one proposal for each version, also across a crash: the controller may accept it at any later time.
    fn propose(&mut self, config: &Config, isr: SortedSet<NodeId>, out: &mut Effects<'_>) {
        if self.proposed.is_none() {
            out.persist(Record::Proposed(isr.clone()));
            self.proposed = Some(isr);
            self.send_proposal(config, out);
        }
    }

    fn send_proposal(&self, config: &Config, out: &mut Effects<'_>) {
        if let Some(isr) = &self.proposed {
            out.send(config.controller, Message::AlterIsr(self.partition.version, isr.clone()));
        }
    }

    fn send_records(&self, to: NodeId, offset: usize, out: &mut Effects<'_>) {
        let entries = self.log[offset..].to_vec();
        out.send(to, Message::Records(self.partition.epoch, offset, entries, self.high_watermark));
    }

    /// How much of the leader's log a replica is known to have.
    fn offset_of(&self, replica: NodeId) -> usize {
        if replica == self.me {
            return self.log.len();
        }
        self.fetched.get(&replica).copied().unwrap_or(0)
    }

    // A follower.

    fn fetch(&self, out: &mut Effects<'_>) {
        let Partition { leader, epoch, .. } = self.partition;
        if !self.leads() {
            out.send(leader, Message::Fetch(epoch, self.end_of(epoch)));
        }
    }

    // The log.

    fn append(&mut self, entry: Entry, out: &mut Effects<'_>) {
        self.log.push(entry);
        out.persist(Record::Append(entry));
    }

    fn truncate(&mut self, length: usize, out: &mut Effects<'_>) {
        self.log.truncate(length);
        self.high_watermark = self.high_watermark.min(length);
        out.persist(Record::Truncate(length));
    }

    fn raise_high_watermark(&mut self, offset: usize, out: &mut Effects<'_>) {
        if offset > self.high_watermark {
            self.high_watermark = offset;
            out.persist(Record::HighWatermark(offset));
        }
    }

    /// Where the records of this epoch and of earlier ones end.
    fn end_of(&self, epoch: Epoch) -> End {
        let offset = self.log.partition_point(|entry| entry.epoch <= epoch);
        End { offset, epoch: self.log[..offset].last().map_or(Epoch(0), |entry| entry.epoch) }
    }
}
