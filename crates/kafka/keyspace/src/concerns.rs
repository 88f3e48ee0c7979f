//! Finds the offsets that a recovery may use again, and the transactions that it may tear.
//!
//! The `id` of a [`TransactionPart`] is a producer id. A participant's open part has a `decider`, which is the number of a
//! coordinator, and its names are consumer groups. The coordinator's own part has the transactional id as its name.

use quorate_backup::{AssessedShard, Assessment, Concern};
use quorate_core::SortedMap;
use quorate_kafka_catalog::TopicDirectory;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::evidence::TransactionPart;

type ShardPart<'a> = (&'a AssessedShard, &'a TransactionPart);

/// Reports each recovered partition and coordinator, and then the transactions.
pub(crate) fn find(assessment: &Assessment, report: &mut dyn FnMut(Concern)) {
    let text =
        "Kafka groups and transactional ids of these coordinators may lack their last changes";
    let mut coordinators = Concern::new("kafka_coordinators", text.into());
    let mut producers: SortedMap<u64, Vec<ShardPart<'_>>> = SortedMap::new();
    for shard in assessment.shards.values() {
        match shard.kind {
            Kind::TOPIC if shard.is_recovered => report(reused_offsets(shard)),
            Kind::COORDINATORS if shard.is_recovered => coordinators.add_shard(shard),
            Kind::TOPIC | Kind::COORDINATORS => {}
            _ => continue,
        }
        for part in shard.parts() {
            producers.entry(part.id).or_default().push((shard, part));
        }
    }
    if !coordinators.shards.is_empty() {
        report(coordinators);
    }
    // The list is bounded, so the known transactions come before the suspected ones.
    for (id, parts) in &producers {
        if let Some(concern) = unfinished(assessment, *id, parts) {
            report(concern);
        }
    }
    for (id, parts) in &producers {
        if let Some(concern) = missed(*id, parts) {
            report(concern);
        }
    }
}

/// Only applied records count. The rest of a survivor's log may differ from what the lost majority has committed.
fn reused_offsets(shard: &AssessedShard) -> Concern {
    let offset = shard.description.end_offset;
    let text = format!("Kafka offsets from {offset} on may be used again");
    let mut concern = Concern::new("kafka_offsets", text);
    concern.first_offset = Some(offset);
    concern.add_shard(shard);
    concern
}

/// A producer's transactions that some shard has not finished, if they involve a recovered shard.
fn unfinished(assessment: &Assessment, id: u64, parts: &[ShardPart<'_>]) -> Option<Concern> {
    let mut numbers = Vec::new();
    for (_, part) in parts {
        let is_unfinished = part.has_committed.is_none() || !part.participants.is_empty();
        if is_unfinished && !numbers.contains(&part.number) {
            numbers.push(part.number);
        }
    }
    let name = name_of(id, parts);
    let text = format!("a Kafka transaction of {name:?} may be torn");
    let mut concern = Concern::new("kafka_transaction", text);
    for (shard, part) in parts.iter().filter(|(_, it)| numbers.contains(&it.number)) {
        concern.add_shard(shard);
        let coordinators = assessment.directory.coordinators();
        let decider = part.decider.and_then(|it| coordinators.get(it as usize));
        for group in part.participants.iter().copied().chain(decider.map(|it| it.group().0)) {
            if let Some(other) = assessment.shards.get(&group) {
                concern.add_shard(other);
            }
        }
        for group in part.names.iter().filter(|_| part.decider.is_some()) {
            concern.add_place(&format!("group:{}", String::from_utf8_lossy(group)));
        }
        concern.is_cut |= part.is_cut;
    }
    concern.transaction = Some(name);
    (!concern.shards.is_empty()).then_some(concern)
}

/// The recovered shards that know a producer, but not its newest transaction. A coordinator forgets the participants of a
/// complete transaction, so no survivor knows whether these shards were among them.
fn missed(id: u64, parts: &[ShardPart<'_>]) -> Option<Concern> {
    let mut newest_by_group: SortedMap<u32, u64> = SortedMap::new();
    for (shard, part) in parts {
        let known = newest_by_group.entry(shard.group).or_default();
        *known = part.number.max(*known);
    }
    let (name, newest) = (name_of(id, parts), newest_by_group.values().max());
    let text = format!("the last Kafka transactions of {name:?} may be torn if they wrote here");
    let mut concern = Concern::new("kafka_producer", text);
    for (shard, _) in parts {
        if shard.is_recovered && newest_by_group.get(&shard.group) < newest {
            concern.add_shard(shard);
        }
    }
    concern.transaction = Some(name);
    (!concern.shards.is_empty()).then_some(concern)
}

/// A producer's transactional id, or its number if the coordinator has lost the id.
fn name_of(id: u64, parts: &[ShardPart<'_>]) -> String {
    let name = parts.iter().find_map(|(_, it)| it.names.first().filter(|_| it.decider.is_none()));
    name.map_or_else(|| format!("producer {id}"), |it| String::from_utf8_lossy(it).into_owned())
}
