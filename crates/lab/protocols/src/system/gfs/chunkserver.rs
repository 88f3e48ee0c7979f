//! A chunkserver: it keeps a replica, and while it has the lease it chooses the offsets of records.

use quorate_core::{Input, NodeId, Out, SortedMap, SortedSet};

use super::{Config, Data, Durable, Gfs, Message, Offset, Record, Timer, Version};

/// An append that the primary has begun.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending {
    client: NodeId,
    data: Data,
    /// The secondaries that have not answered.
    silent: SortedSet<NodeId>,
}

/// A chunkserver. Its version and its replica are on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chunkserver {
    /// The version of its replica.
    pub version: Version,
    /// Its replica. An offset without a record is padding.
    pub chunk: SortedMap<Offset, Data>,
    /// The secondaries, while it has the lease.
    secondaries: Option<Vec<NodeId>>,
    pending: SortedMap<Offset, Pending>,
}

impl Chunkserver {
    pub(super) fn recover(config: &Config, durable: Durable) -> Self {
        let is_first = config.chunkservers.iter().take(config.replicas).any(|it| *it == config.me);
        let version = durable.version.max(Version(is_first.into()));
        Chunkserver { version, chunk: durable.chunk, secondaries: None, pending: SortedMap::new() }
    }

    /// Whether it believes that it has the lease.
    pub fn is_primary(&self) -> bool {
        self.secondaries.is_some()
    }

    /// What is at each offset, in words: a record, or `_` for padding.
    pub fn cells(&self) -> Vec<String> {
        let cell = |at| self.chunk.get(&Offset(at)).map_or("_".to_owned(), |it| format!("{it:?}"));
        (0..self.end().0).map(cell).collect()
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Gfs>, out: &mut Out<'_, Gfs>) {
        match input {
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(Timer::Resign) => self.secondaries = None,
            _ => {}
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Gfs>,
    ) {
        match message {
            // A stale replica lacks records. It gets a new version only together with a copy.
            Message::Raise(current, new)
                if self.version <= new
                    && (current <= self.version
                        || config.mutants.has("raises_a_stale_replica")) =>
            {
                if self.version < new {
                    out.persist(Record::Version(new));
                }
                self.enter(config, new, out);
            }
            Message::CopyTo(version, to) if version == self.version && to != config.me => {
                out.send(to, Message::Copy(version, self.chunk.clone().into_iter().collect()));
            }
            Message::Copy(version, chunk) if self.version < version => {
                self.chunk = chunk.iter().copied().collect();
                out.persist(Record::Copied(version, chunk));
                self.enter(config, version, out);
            }
            Message::Grant(version, secondaries)
                if version == self.version && !self.is_primary() =>
            {
                self.secondaries = Some(secondaries);
                let lease = config.lease * 9 / 10;
                out.arm(Timer::Resign, lease..lease);
            }
            Message::Append(data) => self.on_append(config, from, data, out),
            Message::Write(version, offset, data)
                if version == self.version || config.mutants.has("takes_any_write") =>
            {
                // What this overwrites is from an append that failed: the primary has all that succeeded, and writes after them.
                self.chunk.insert(offset, data);
                out.persist(Record::Stored(offset, data));
                out.send(from, Message::Stored(version, offset));
            }
            Message::Stored(version, offset) if version == self.version => {
                if let Some(pending) = self.pending.get_mut(&offset) {
                    pending.silent.remove(&from);
                    self.answer_if_stored(config, offset, out);
                }
            }
            _ => {}
        }
    }

    /// Takes a version, which ends the lease of the one before it.
    fn enter(&mut self, config: &Config, version: Version, out: &mut Out<'_, Gfs>) {
        if self.version < version {
            (self.version, self.secondaries) = (version, None);
            self.pending.clear();
            out.disarm(Timer::Resign);
        }
        out.send(config.master, Message::Taken(version));
    }

    /// Section 3.3. The primary does not know whether it has seen this record before, and does not look.
    fn on_append(&mut self, config: &Config, client: NodeId, data: Data, out: &mut Out<'_, Gfs>) {
        let Some(secondaries) = &self.secondaries else { return };
        let offset = self.end();
        self.chunk.insert(offset, data);
        // Durable before the writes leave, so this offset is not chosen again after a crash.
        out.persist(Record::Stored(offset, data));
        secondaries.iter().for_each(|to| out.send(*to, Message::Write(self.version, offset, data)));
        let silent = secondaries.iter().copied().collect();
        self.pending.insert(offset, Pending { client, data, silent });
        self.answer_if_stored(config, offset, out);
    }

    fn answer_if_stored(&mut self, config: &Config, offset: Offset, out: &mut Out<'_, Gfs>) {
        let may_miss = usize::from(config.mutants.has("spares_the_slowest"));
        if let Some(Pending { client, data, silent }) = self.pending.get(&offset)
            && silent.len() <= may_miss
        {
            out.send(*client, Message::Appended(*data, offset));
            self.pending.remove(&offset);
        }
    }

    fn end(&self) -> Offset {
        self.chunk.last_key_value().map_or(Offset(0), |(last, _)| Offset(last.0 + 1))
    }
}
