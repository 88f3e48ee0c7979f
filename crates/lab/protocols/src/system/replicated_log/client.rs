//! A client: an idempotent producer, and a member of the consumer group.

use quorate_core::{Input, RequestId, SortedMap};

use super::{
    Config, Effects, Message, Partition, ReplicatedLog, Request, Response, Sequence, Timer, Value,
};

/// A client. It keeps nothing on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    partition: Partition,
    /// The name of the last record that it has produced.
    last: Option<Sequence>,
    /// The records that are not acknowledged, by their numbers.
    pending: SortedMap<usize, (RequestId, Value)>,
    is_subscribed: bool,
    /// The latest generation of the group that it knows.
    generation: u32,
    /// The next offset to process, while it owns the partition.
    position: Option<usize>,
    /// The record at that offset, while it is being processed.
    processing: Option<Value>,
    processed: Option<(usize, Value)>,
}

impl Client {
    pub(super) fn new(partition: Partition) -> Self {
        Client {
            partition,
            last: None,
            pending: SortedMap::new(),
            is_subscribed: false,
            generation: 0,
            position: None,
            processing: None,
            processed: None,
        }
    }

    /// How many of its records are not acknowledged.
    pub fn unacknowledged(&self) -> usize {
        self.pending.len()
    }

    /// Whether it takes part in the group.
    pub fn is_subscribed(&self) -> bool {
        self.is_subscribed
    }

    /// The next offset that it will process, if it believes that it owns the partition.
    pub fn position(&self) -> Option<usize> {
        self.position
    }

    /// The last record that it has processed, with its offset.
    pub fn processed(&self) -> Option<(usize, Value)> {
        self.processed
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<ReplicatedLog>,
        out: &mut Effects<'_>,
    ) {
        let was_busy = self.is_busy();
        match input {
            Input::Ask { id, request: Request::Produce(value) } => {
                let first = Sequence { producer: value.0, number: 0 };
                let sequence =
                    self.last.map_or(first, |last| Sequence { number: last.number + 1, ..last });
                self.last = Some(sequence);
                self.pending.insert(sequence.number, (id, value));
                out.send(self.partition.leader, Message::Produce(sequence, value));
            }
            Input::Ask { id, request: Request::Subscribe } => {
                self.is_subscribed = true;
                self.commit(config, out);
                out.reply(id, Response::Subscribed);
            }
            Input::Deliver { message, .. } => self.on_message(config, message, out),
            Input::Fire(Timer::Tick) if was_busy => {
                out.arm(Timer::Tick, config.tick..config.tick);
                out.send(config.controller, Message::Heartbeat(self.partition.version));
                if !config.mutants.has("never_retries") {
                    self.produce_again(out);
                }
                self.commit(config, out);
                self.poll(out);
            }
            Input::Fire(Timer::Process) => {
                let Some(record) = self.position.zip(self.processing.take()) else { return };
                (self.processed, self.position) = (Some(record), Some(record.0 + 1));
                self.commit(config, out);
                self.poll(out);
            }
            _ => {}
        }
        match (was_busy, self.is_busy()) {
            (false, true) => out.arm(Timer::Tick, config.tick..config.tick),
            (true, false) => out.disarm(Timer::Tick),
            _ => {}
        }
    }

    fn on_message(&mut self, config: &Config, message: Message, out: &mut Effects<'_>) {
        match message {
            Message::Metadata(partition) if partition.version > self.partition.version => {
                self.partition = partition;
                self.produce_again(out);
            }
            Message::Ack(Sequence { producer, number }, offset)
                if self.last.is_some_and(|last| last.producer == producer) =>
            {
                if let Some((id, value)) = self.pending.remove(&number) {
                    out.reply(id, Response::Committed(value, offset));
                }
            }
            Message::Assignment(group)
                if self.is_subscribed && group.generation > self.generation =>
            {
                self.generation = group.generation;
                self.position = (group.owner == Some(config.me)).then_some(group.offset);
                self.processing = None;
                out.disarm(Timer::Process);
                self.poll(out);
            }
            Message::Polled(offset, value)
                if self.position == Some(offset) && self.processing.is_none() =>
            {
                self.processing = Some(value);
                out.arm(Timer::Process, config.processing..config.processing);
                if config.mutants.has("commits_before_processing") {
                    out.send(config.controller, Message::Commit(self.generation, offset + 1));
                }
            }
            _ => {}
        }
    }

    fn produce_again(&self, out: &mut Effects<'_>) {
        let Some(Sequence { producer, .. }) = self.last else { return };
        for (&number, &(_, value)) in &self.pending {
            out.send(self.partition.leader, Message::Produce(Sequence { producer, number }, value));
        }
    }

    fn commit(&self, config: &Config, out: &mut Effects<'_>) {
        if self.is_subscribed {
            let offset = self.position.unwrap_or(0);
            out.send(config.controller, Message::Commit(self.generation, offset));
        }
    }

    fn poll(&self, out: &mut Effects<'_>) {
        if let (Some(offset), None) = (self.position, self.processing) {
            out.send(self.partition.leader, Message::Poll(offset));
        }
    }

    fn is_busy(&self) -> bool {
        self.is_subscribed || !self.pending.is_empty()
    }
}
