//! Fetches from a follower (KIP-392).
//!
//! A follower answers from its applied state. That state has only committed entries, and its last stable offset and aborted
//! transactions are those that the leader had at the same entry. So a follower's answer may be late, but it is never wrong.
//!
//! | danger | rule |
//! |---|---|
//! | A consumer resets its offset. | Only a leader says that an offset is out of range. |
//! | A consumer waits at a follower that is cut off. | A follower serves only while it knows a leader. |
//! | A consumer waits at a follower that is stuck. | A follower must apply within [`LAG_MAX`] what its leader has announced. |

use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Context, Replica, Shards};
use quorate_raft::Index;

use crate::entry::{Change, Entry};
use crate::log::Stamp;
use crate::{Partition, Records, Reply};

const LAG_MAX: Duration = Duration::from_secs(5);
/// A follower has consumers for so long after a fetch. A long poll fetches once a second.
const CONSUMED_FOR: Duration = Duration::from_secs(5);
/// A leader sends no consumer to a follower that lacks more committed entries.
const MISSING_ENTRIES_MAX: u64 = 256;

/// What one replica knows of the consumers at followers. Entries do not depend on it.
#[derive(Default)]
pub(crate) struct FollowerReads {
    /// Follower: the tick of the last fetch.
    fetched_at: Option<u64>,
    /// Follower: an entry that is not applied yet, and the tick at which a fetch has noticed that.
    awaited: Option<(Index, u64)>,
    /// Leader: the commit index that the followers were told last; none unless they may have consumers.
    spread: Option<Index>,
}

/// Notes a fetch that a follower may answer, and measures the follower's lag.
pub(crate) fn note_fetch(shards: &mut Shards<Partition>, group: GroupId) {
    let now = shards.ticks();
    let Some(replica) = shards.get_mut(group).filter(|it| !it.raft.is_leader()) else { return };
    let (applied, announced) = (replica.applied(), replica.announced());
    let reads = &mut replica.state.follower_reads;
    let earlier = reads.awaited.filter(|(index, _)| applied < *index);
    reads.awaited = (applied < announced).then_some(earlier.unwrap_or((announced, now)));
    reads.fetched_at = Some(now);
}

/// The replica here, if it is a follower that has consumers and may serve them.
pub(crate) fn serving(shards: &Shards<Partition>, group: GroupId) -> Option<&Replica<Partition>> {
    let (replica, config) = (shards.get(group)?, shards.config());
    let is_within = |tick: u64, time: Duration| {
        (shards.ticks() - tick) as f64 <= time.div_duration_f64(config.tick_interval)
    };
    let reads = &replica.state.follower_reads;
    let serves = reads.fetched_at.is_some_and(|tick| is_within(tick, CONSUMED_FOR))
        && reads.awaited.is_none_or(|(_, tick)| is_within(tick, LAG_MAX))
        && replica.raft.followed().is_some()
        && replica.raft.membership().members.contains_key(&config.raft.me)
        && shards.can_serve(group, Access::AnyReplica);
    serves.then_some(replica)
}

/// Leader: the first of some followers that keeps up, and so may get a consumer.
pub(crate) fn choose(
    shards: &mut Shards<Partition>,
    group: GroupId,
    candidates: &[NodeId],
) -> Option<NodeId> {
    let raft = &shards.get(group)?.raft;
    let is_near = |held: Index| held.0 + MISSING_ENTRIES_MAX >= raft.commit().0;
    let chosen = candidates.iter().copied().find(|node| {
        raft.membership().is_voter(*node)
            && raft.is_following(&shards.config().raft, *node)
            && raft.acknowledged(*node).is_some_and(is_near)
    })?;
    let commit = raft.commit();
    shards.get_mut(group)?.state.follower_reads.spread.get_or_insert(commit);
    Some(chosen)
}

/// Leader: tells the followers of a new commit if they may have consumers, which would otherwise wait for a heartbeat.
pub(crate) fn spread_commit(replica: &mut Replica<Partition>, cx: &mut Context<'_>) {
    let Some(told) = replica.state.follower_reads.spread else { return };
    let commit = replica.raft.commit();
    replica.state.follower_reads.spread = replica.raft.is_leader().then_some(commit);
    if commit > told {
        replica.spread_commit(cx);
    }
}

/// The answer of the mutant `follower_serves_its_whole_log`, which also has the appends that are not committed.
pub(crate) fn fetch_uncommitted(replica: &Replica<Partition>, offset: i64) -> Reply {
    let volume = &replica.state.volume;
    let mut log = volume.log().clone();
    let entries = (replica.applied().0 + 1..).map_while(|at| replica.raft.log().get(Index(at)));
    for entry in entries {
        if let Some((time_ms, Change::Append(append))) = Entry::read(entry.payload.clone()) {
            let stamp = Stamp { term: entry.term.0, time_ms };
            log.append(append, stamp, &volume.folder, volume.mutants).ok();
        }
    }
    let records = Records::new(&log, offset, u64::MAX, volume.mutants);
    Reply::Fetched { start_offset: log.start_offset, end_offset: log.end_offset, records }
}
