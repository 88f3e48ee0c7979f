//! Kafka transactions with a record in each of two partitions and an offset of a group, and the check of the restored shards.

use std::path::Path;
use std::time::Duration;

use quorate_backup::text;
use quorate_core::{Mutants, SortedMap, SortedSet};
use quorate_duties::LocalNode;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::groups::transactions::{
    End, Enlist, Init, Participant, Stage, State, Ticket,
};
use quorate_kafka_keyspace::groups::{
    Command, Commit, Fetch, GroupState, Membership, Offset, Partition, Refusal, Reply, Request,
    shard_of,
};
use quorate_kafka_keyspace::{KafkaClient, KafkaShard, NewTopic, log};
use quorate_kafka_wire::batch::{self, Builder, Compression, Marker};
use quorate_keyspaces::exports::Volume;
use quorate_multiraft::Model;
use quorate_node::directory::{Directory, Kind, RestoredShard};
use quorate_storage::MemoryVfs;

use super::{FillVolume, SharedLedger};
use crate::duties::lock;

const TOPIC: &str = "backed-up";
const PARTITIONS: u32 = 2;
/// The group that commits the offset of each record as soon as that is written.
const CONSUMER: &str = "backed-up-consumer";
/// The group in which each transaction has an offset, for the partition with the transaction's number.
const TRANSACTED: &str = "backed-up-offsets";
/// Far above the ids of the other producers in a run.
const FIRST_PRODUCER: i64 = 1 << 40;
const TIMEOUT_MS: u32 = 2_500;
const PAUSE: Duration = Duration::from_millis(50);

/// The producers that have data in a participant, each with its verdict if that has arrived.
type StoredVerdicts = SortedMap<i64, Option<bool>>;

/// A restored partition of [`TOPIC`].
pub(super) struct PartitionContents {
    end_offset: i64,
    verdicts: StoredVerdicts,
}

/// Runs one transaction with a new id, and leaves it to its coordinator at the first failure.
pub(super) async fn transact(node: LocalNode, ledger: SharedLedger) -> Option<()> {
    let client = KafkaClient::new(&node);
    let catalog = client
        .catalog(false)
        .await
        .ok()
        .filter(|it| it.has_transactions() && !it.coordinators.is_empty())?;
    let Some(topic) = catalog.topic(TOPIC) else {
        let settings = [("retention.ms".into(), "-1".into())].into();
        let topic = NewTopic { name: TOPIC.into(), partitions: PARTITIONS, replicas: 3, settings };
        return client.create_topic(&topic, false).await.ok().map(drop);
    };
    lock(&ledger).last_producer += 1;
    let number = lock(&ledger).last_producer;
    let id =
        name_in(number as u32 % catalog.coordinators.len() as u32, &format!("{TOPIC}-{number}"));
    let ask = |name: &str, command| client.ask_coordinator(Request::new(name, command));

    let init = Init { timeout_ms: TIMEOUT_MS, expected: None, spare_id: FIRST_PRODUCER + number };
    let Ok(Reply::Producer(producer)) = ask(&id, Command::Init(init)).await else { return None };
    let group = name_in(0, TRANSACTED);
    let partition = |index| Participant { serial: topic.serial, index, topic: TOPIC.into() };
    let participants =
        (0..PARTITIONS).map(partition).chain([Participant::of_group(&group)]).collect();
    let enlist = Command::Enlist(Enlist { producer, participants, time_ms: 0 });
    let Ok(Reply::Ticket(ticket)) = ask(&id, enlist).await else { return None };
    for (index, shard) in (0..).zip(&topic.partitions) {
        let offset = append(&client, &ledger, shard, ticket).await?;
        drop(ask(&name_in(0, CONSUMER), Command::Commit(commit_of(index, offset + 1))));
    }
    let stage = Command::Stage(Box::new(Stage { ticket, commit: commit_of(number as i32, 0) }));
    let Ok(Reply::Done(())) = ask(&group, stage).await else { return None };
    let end = End { producer, commits: true, raises_epoch: true, spare_id: None };
    let ending = loop {
        match ask(&id, Command::End(end)).await.ok()? {
            Reply::Refused(Refusal::CONCURRENT_TRANSACTIONS) => node.sleep(PAUSE).await,
            Reply::Ending(ending) => break ending,
            _ => return None,
        }
    };
    lock(&ledger).acknowledged.producers.insert(producer.id);
    client.finish_transaction(&ending).await.ok().map(drop)
}

/// Appends a record through the partition's leader, and returns its offset.
async fn append(
    client: &KafkaClient,
    ledger: &SharedLedger,
    shard: &KafkaShard,
    ticket: Ticket,
) -> Option<i64> {
    let leader = client.leaders([shard]).await.get(&shard.group)?.node;
    let leader = KafkaClient::new(lock(ledger).nodes.get(&leader)?);
    // Each node has its own layout of event loops, so only the leader's catalog names the right loop.
    let catalog = leader.catalog(false).await.ok()?;
    let shard = catalog.topic(TOPIC)?.partitions.iter().find(|it| it.group == shard.group)?;
    let mut builder = Builder::default();
    builder.producer(ticket.producer.id, ticket.producer.epoch as i16, 0).transactional();
    builder.record(0, None, Some(b"record"));
    let batch = builder.finish(Compression::None).into();
    let command = log::Command::AppendInTransaction { batch, ticket, begins_at_zero: false };
    match leader.command_partition(shard, command).await {
        Ok(log::Reply::Appended { base_offset, .. }) => Some(base_offset),
        _ => None,
    }
}

/// Restores the partitions of all topics, and reads those of [`TOPIC`].
pub(super) fn restore_partitions(
    directory: &Directory,
    shards: &[RestoredShard],
    fill: FillVolume<'_, Volume>,
) -> Result<Vec<PartitionContents>, String> {
    let (mut folders, _) =
        log::Folders::open(MemoryVfs::new(), Path::new("partitions"), |work| work())
            .map_err(text)?;
    let mut contents = Vec::new();
    for shard in shards.iter().filter(|it| it.kind == Kind::TOPIC) {
        let group = shard.entry.group();
        let volume = folders.create_now(group).and_then(|it| fill(it, shard));
        let partition = log::Partition::open(volume.map_err(text)?, &Mutants::NONE).state;
        if directory.topic(TOPIC).is_some_and(|it| it.shards.iter().any(|it| it.group() == group)) {
            contents.push(read(&partition)?);
        }
    }
    Ok(contents)
}

fn read(partition: &log::Partition) -> Result<PartitionContents, String> {
    let (mut verdicts, mut end_offset) = (StoredVerdicts::new(), 0);
    loop {
        let bytes = partition.records(end_offset, 1 << 20).read(1 << 20, true).map_err(text)?;
        if bytes.is_empty() {
            return Ok(PartitionContents { end_offset, verdicts });
        }
        for (header, bytes) in batch::split(&bytes).map(|it| it.expect("a fetch has whole batches"))
        {
            end_offset = header.last_offset() + 1;
            let entry = verdicts.entry(header.producer_id);
            match Marker::of(bytes).expect("the batch is sound") {
                Some(marker) => _ = entry.and_modify(|it| *it = it.or(Some(marker.commits))),
                None => _ = entry.or_default(),
            }
        }
    }
}

/// Ends the open transactions as the restored cluster would, and checks what a consumer of committed data then gets.
pub(super) fn check(
    coordinators: &[GroupState],
    partitions: &[PartitionContents],
    acknowledged: &SortedSet<i64>,
) -> Result<(), String> {
    let fetch = |group| {
        let request = Request::new(name_in(0, group), Command::Fetch(Fetch::default()));
        match coordinators.first().map(|it| it.read(&request)) {
            Some(Ok(Reply::Offsets(read))) => Ok((read.offsets, read.unstable)),
            None => Ok(Default::default()),
            other => Err(format!("a group's offsets cannot be read: {other:?}")),
        }
    };
    for Offset { partition, offset, .. } in fetch(CONSUMER)?.0 {
        if partitions.get(partition.index as usize).is_none_or(|it| offset > it.end_offset) {
            return Err(format!("a group's offset {offset} is beyond the end of {partition:?}"));
        }
    }
    let (committed, staged) = fetch(TRANSACTED)?;
    let offsets = committed
        .iter()
        .map(|it| (it.partition.index, Some(true)))
        .chain(staged.iter().map(|it| (it.index, None)));
    let offsets: StoredVerdicts =
        offsets.map(|(index, verdict)| (FIRST_PRODUCER + i64::from(index), verdict)).collect();
    let participants = Vec::from_iter(partitions.iter().map(|it| &it.verdicts).chain([&offsets]));
    let mut states = SortedMap::new();
    for coordinator in coordinators {
        match coordinator.read(&Request::for_shard(0, Command::ListTransactions(()))) {
            Ok(Reply::Transactions(all)) => {
                states.extend(all.each.iter().map(|it| (it.producer.id, it.state())))
            }
            other => return Err(format!("the transactions cannot be listed: {other:?}")),
        }
    }
    for producer in participants.iter().flat_map(|it| it.keys()).chain(acknowledged) {
        let stored = Vec::from_iter(participants.iter().map(|it| it.get(producer).copied()));
        let (state, recalled) =
            (states.get(producer), stored.iter().flatten().flatten().copied().max());
        // A restored coordinator asks the participants before it sends a verdict again.
        let commits = match state {
            Some(State::PrepareCommit) => recalled.unwrap_or(true),
            Some(State::PrepareAbort) => recalled.unwrap_or(false),
            _ => state == Some(&State::CompleteCommit),
        };
        let visible = stored.iter().flatten().filter(|it| it.unwrap_or(commits)).count();
        let what = match visible {
            0 if acknowledged.contains(producer) => "was acknowledged, and is missing",
            _ if visible == 0 || visible == PARTITIONS as usize + 1 => continue,
            _ => "is torn",
        };
        return Err(format!(
            "a Kafka transaction {what}: its coordinator has {state:?}, its participants {stored:?}"
        ));
    }
    Ok(())
}

fn commit_of(index: i32, offset: i64) -> Commit {
    let offsets = vec![Offset {
        partition: Partition { topic: TOPIC.into(), index },
        offset,
        ..Offset::default()
    }];
    Commit {
        membership: Membership { generation: -1, ..Membership::default() },
        offsets,
        ..Commit::default()
    }
}

/// A name that belongs to a coordinator shard. Most runs lack the later shards.
fn name_in(shard: u32, prefix: &str) -> String {
    (0..)
        .map(|it| format!("{prefix}/{it}"))
        .find(|it| shard_of(it) == shard)
        .expect("there are many")
}
