//! What producers were told of their transactions, and whether consumers of committed records agree with it.

use bytes::{Buf as _, Bytes};
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_keyspace::groups::transactions::{Participant, Producer, Ticket};
use quorate_kafka_keyspace::log::Partition;
use quorate_kafka_wire::batch::{self, Builder, Compression, Marker, Records};

use crate::kafka::policy::Policy;

/// How many keys are written again and again.
const KEYS: i64 = 11;

#[derive(Default)]
pub(super) struct Ledger {
    /// A transaction's place here is its name, and the offset that it commits for its group.
    all: Vec<Transaction>,
    /// The transaction of each record, by the record's id.
    owners: Vec<usize>,
    /// The acknowledged records of each partition: their ids by their offsets.
    written: [SortedMap<i64, i64>; 2],
    /// The participants that have confirmed a verdict, each with the producer's id and the transaction's number.
    settled: SortedSet<(Participant, i64, u64)>,
    /// The newest producer that each transactional id was given.
    newest: SortedMap<String, Producer>,
    counts: SortedMap<&'static str, u64>,
    pub(super) violation: Option<String>,
}

#[derive(Default)]
struct Transaction {
    /// The partition for which the group has its offset, once that is acknowledged.
    staged: Option<i32>,
    has_asked_to_commit: bool,
    /// Whether it has committed, once a producer was told or a consumer has seen it.
    outcome: Option<bool>,
}

/// The ids of the records that a consumer was given, by their offsets.
pub(super) type Read = SortedMap<i64, i64>;

impl Ledger {
    pub(super) fn tally(&self) -> Vec<(&'static str, u64)> {
        let names = [
            "Kafka transactions committed",
            "Kafka transactions aborted",
            "Kafka transactions fenced",
            "Kafka transactions finished by a coordinator's node",
            "Kafka batches that came after their marker",
            "aborted Kafka batches skipped",
            "unstable offsets",
        ];
        names.map(|name| (name, self.counts.get(name).copied().unwrap_or(0))).into()
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(super) fn note(&mut self, checked: Result<(), String>) {
        self.violation = self.violation.take().or(checked.err());
    }

    pub(super) fn begin(&mut self) -> usize {
        self.all.push(Transaction::default());
        self.all.len() - 1
    }

    /// A batch with one new record, and that record's id.
    pub(super) fn batch(
        &mut self,
        transaction: usize,
        producer: Producer,
        sequence: i32,
    ) -> (Bytes, i64) {
        let (id, mut builder) = (self.owners.len() as i64, Builder::default());
        self.owners.push(transaction);
        builder.producer(producer.id, producer.epoch as i16, sequence).transactional();
        builder.record(id, Some(&(id % KEYS).to_be_bytes()), Some(&id.to_be_bytes()));
        (builder.finish(Compression::None).into(), id)
    }

    pub(super) fn written(&mut self, place: usize, offset: i64, id: i64) {
        self.written[place].insert(offset, id);
    }

    pub(super) fn staged(&mut self, transaction: usize, index: i32) {
        self.all[transaction].staged = Some(index);
    }

    pub(super) fn asks_to_commit(&mut self, transaction: usize) {
        self.all[transaction].has_asked_to_commit = true;
    }

    pub(super) fn ended(&mut self, transaction: usize, commits: bool) -> Result<(), String> {
        let it = &mut self.all[transaction];
        if (commits && !it.has_asked_to_commit) || *it.outcome.get_or_insert(commits) != commits {
            return Err(format!(
                "a consumer sees transaction {transaction}, which is open or aborted"
            ));
        }
        Ok(())
    }

    pub(super) fn settled(&mut self, participant: &Participant, ticket: Ticket) {
        self.settled.insert((participant.clone(), ticket.producer.id, ticket.number));
    }

    pub(super) fn is_settled(&self, participant: &Participant, ticket: Ticket) -> bool {
        self.settled.contains(&(participant.clone(), ticket.producer.id, ticket.number))
    }

    pub(super) fn initialized(&mut self, id: &str, producer: Producer) {
        let newest = self.newest.entry(id.into()).or_insert(producer);
        *newest = producer.max(*newest);
    }

    pub(super) fn is_fenced(&self, id: &str, producer: Producer) -> bool {
        self.newest.get(id).is_some_and(|it| it.id == producer.id && it.epoch > producer.epoch)
    }

    /// For each partition of the group, the newest transaction that is known to have committed an offset for it.
    pub(super) fn committed_offsets(&self) -> SortedMap<i32, usize> {
        let committed = self.all.iter().enumerate().filter(|(_, it)| it.outcome == Some(true));
        committed.filter_map(|(name, it)| Some((it.staged?, name))).collect()
    }

    /// Reads a replica as a consumer of committed records does. None if its files cannot be read.
    pub(super) fn consume(
        &mut self,
        place: usize,
        state: &Partition,
        bytes_max: u32,
    ) -> Result<Option<Read>, String> {
        let (mut read, mut position) = (Read::new(), state.start_offset());
        loop {
            let records = state.records(position, bytes_max).stable();
            let Ok((bytes, aborted)) = records.read_committed(bytes_max as usize, true) else {
                return Ok(None);
            };
            if bytes.is_empty() {
                break;
            }
            let mut aborted: SortedSet<_> =
                aborted.iter().map(|it| (it.first_offset, it.producer_id)).collect();
            let mut aborting = SortedSet::new();
            for (header, bytes) in
                batch::split(&bytes).map(|it| it.expect("a fetch has whole batches"))
            {
                position = header.last_offset() + 1;
                aborting.extend(aborted.extract_if(.., |it| it.0 < position).map(|it| it.1));
                if let Some(marker) = Marker::of(bytes).expect("it is sound") {
                    aborting.retain(|it| marker.commits || *it != marker.producer_id);
                } else if aborting.contains(&header.producer_id) {
                    self.count("aborted Kafka batches skipped");
                } else {
                    for record in Records::of(bytes).expect("it is sound").iter().flatten() {
                        let id = record.value.expect("it is no tombstone").get_i64();
                        self.ended(self.owners[id as usize], true)?;
                        read.insert(record.offset, id);
                    }
                }
            }
        }
        if Policy::TRANSACTED[place] == Policy::Transacted {
            let mut due = self.committed(place).take_while(|(offset, _)| *offset < position);
            if let Some((offset, _)) = due.find(|(offset, id)| read.get(offset) != Some(id)) {
                return Err(format!("a transaction is torn: a consumer misses offset {offset}"));
            }
        }
        Ok(Some(read))
    }

    /// Checks all that a replica has, once no transaction is open.
    pub(super) fn check_whole(&self, place: usize, read: &Read) -> Result<(), String> {
        if let Some(offset) =
            read.iter().find_map(|(at, id)| (self.written[place].get(at) != Some(id)).then_some(at))
        {
            return Err(format!(
                "a transaction has a record that was not acknowledged, at offset {offset}"
            ));
        }
        let last_written: SortedMap<_, _> =
            self.committed(place).map(|(_, id)| (id % KEYS, id)).collect();
        let last_read: SortedMap<_, _> = read.values().map(|id| (id % KEYS, *id)).collect();
        match last_written.iter().find(|(key, id)| last_read.get(*key) != Some(*id)) {
            Some((key, _)) => Err(format!("key {key} has lost its last committed value")),
            None => Ok(()),
        }
    }

    /// The offsets and ids of the records that are known to be committed.
    fn committed(&self, place: usize) -> impl Iterator<Item = (i64, i64)> {
        let written = self.written[place].iter().map(|(offset, id)| (*offset, *id));
        written.filter(|(_, id)| self.all[self.owners[*id as usize]].outcome == Some(true))
    }
}
