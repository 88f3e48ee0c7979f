//! Finds the Redis transactions that a recovery may tear, by comparing their parts in all shards.

use quorate_backup::{AssessedShard, Assessment, Concern};
use quorate_core::SortedMap;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::evidence::TransactionPart;

type ShardPart<'a> = (&'a AssessedShard, &'a TransactionPart);

/// Reports the slots of each recovered shard, and then the transactions.
pub(crate) fn find(assessment: &Assessment, report: &mut dyn FnMut(Concern)) {
    let mut transactions: SortedMap<u64, Vec<ShardPart<'_>>> = SortedMap::new();
    for shard in assessment.shards.values().filter(|it| it.kind == Kind::SLOTS) {
        for part in shard.parts() {
            transactions.entry(part.id).or_default().push((shard, part));
        }
        if shard.is_recovered {
            report(unknown_keys(shard));
        }
    }
    for (id, parts) in &transactions {
        let involved = involved(assessment, parts);
        if may_be_torn(&involved, parts) {
            let mut concern =
                Concern::new("redis_transaction", "a Redis transaction may be torn".into());
            concern.transaction = Some(format!("{id:016x}"));
            involved.iter().for_each(|shard| concern.add_shard(shard));
            parts.iter().for_each(|(_, part)| concern.add_keys(part));
            report(concern);
        }
    }
}

fn unknown_keys(shard: &AssessedShard) -> Concern {
    let writes = match shard.evidence.as_ref().map(|it| it.applied_ms / 1000) {
        _ if shard.replica.is_none() => "all writes".into(),
        None | Some(0) => "the last writes".into(),
        Some(seconds) => format!("the writes since about Unix time {seconds}"),
    };
    let mut concern =
        Concern::new("redis_slots", format!("any key in these slots may lack {writes}"));
    concern.add_shard(shard);
    concern
}

/// The shards that have a part of a transaction, or that such a part names. A shard may be listed twice.
fn involved<'a>(assessment: &'a Assessment, parts: &[ShardPart<'a>]) -> Vec<&'a AssessedShard> {
    let mut shards = Vec::new();
    for (shard, part) in parts {
        shards.push(*shard);
        for slot in part.participants.iter().chain(&part.decider) {
            let entry = u16::try_from(*slot).ok().and_then(|it| assessment.directory.shard_of(it));
            shards.extend(entry.and_then(|it| assessment.shards.get(&it.group().0)));
        }
    }
    shards
}

fn may_be_torn(involved: &[&AssessedShard], parts: &[ShardPart<'_>]) -> bool {
    if !involved.iter().any(|it| it.is_recovered) {
        return false;
    }
    let has = |outcome: Option<bool>| parts.iter().any(|(_, it)| it.has_committed == outcome);
    let time_ms = parts.iter().find_map(|(_, it)| it.time_ms).unwrap_or(u64::MAX);
    // A replica also has no part of an old transaction that it has applied, and then dropped from its log.
    let is_missed = involved.iter().any(|shard| {
        shard.is_recovered
            && parts.iter().all(|(other, _)| other.group != shard.group)
            && shard.evidence.as_ref().is_none_or(|it| time_ms > it.complete_after_ms)
    });
    // An open part is aborted if the decision is lost or already forgotten, although other shards may have committed.
    match has(Some(true)) {
        true => is_missed || has(None) || has(Some(false)),
        false => !has(Some(false)),
    }
}
