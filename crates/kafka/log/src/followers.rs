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
use quorate_multiraft::{Context, Replica, TypedShards};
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

impl FollowerReads {
    fn note_fetch(&mut self, applied: Index, announced: Index, now: u64) {
        // A new leader may lack an entry that the last one has announced.
        let earlier = self.awaited.filter(|(index, _)| applied < *index && *index <= announced);
        self.awaited = (applied < announced).then_some(earlier.unwrap_or((announced, now)));
        self.fetched_at = Some(now);
    }

    /// Whether the follower has consumers, and does not lag.
    fn may_serve(&self, now: u64, tick_interval: Duration) -> bool {
        let is_within =
            |tick: u64, time: Duration| (now - tick) as f64 <= time.div_duration_f64(tick_interval);
        self.fetched_at.is_some_and(|tick| is_within(tick, CONSUMED_FOR))
            && self.awaited.is_none_or(|(_, tick)| is_within(tick, LAG_MAX))
    }
}

/// Notes a fetch that a follower may answer, and measures the follower's lag.
pub(crate) fn note_fetch(shards: &mut TypedShards<Partition>, group: GroupId) {
    let now = shards.ticks();
    let Some(replica) = shards.get_mut(group).filter(|it| !it.raft.is_leader()) else { return };
    let (applied, announced) = (replica.applied(), replica.announced());
    replica.state.follower_reads.note_fetch(applied, announced, now);
}

/// The replica here, if it is a follower that has consumers and may serve them.
pub(crate) fn serving(
    shards: &TypedShards<Partition>,
    group: GroupId,
) -> Option<&Replica<Partition>> {
    let (replica, config) = (shards.get(group)?, shards.config());
    let serves = replica.state.follower_reads.may_serve(shards.ticks(), config.tick_interval)
        && replica.raft.followed().is_some()
        && replica.raft.membership().members.contains_key(&config.raft.me)
        && shards.can_serve(group, Access::AnyReplica);
    serves.then_some(replica)
}

/// Leader: the first of some followers that keeps up, and so may get a consumer.
pub(crate) fn choose(
    shards: &mut TypedShards<Partition>,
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which a fetch is refused. `progress` gives the applied and the announced index for each second.
    fn refused(progress: fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut reads = FollowerReads::default();
        Vec::from_iter((0..12).filter(|second| {
            let (applied, announced) = progress(*second);
            reads.note_fetch(Index(applied), Index(announced), *second);
            !reads.may_serve(*second, Duration::from_secs(1))
        }))
    }

    #[test]
    fn a_follower_serves_unless_an_announced_entry_is_unapplied_for_five_seconds() {
        assert!(refused(|_| (7, 7)).is_empty(), "it is idle");
        assert!(refused(|at| (at, at + 3)).is_empty(), "it is always three seconds behind");
        assert_eq!(refused(|at| (if at < 9 { 0 } else { at }, at + 1)), [6, 7, 8], "it is stuck");
        assert_eq!(refused(|at| (at, 8.max(at))), [6, 7], "it is slow");
        assert!(
            refused(|at| (at, if at == 0 { 99 } else { at + 1 })).is_empty(),
            "a new leader has a shorter log"
        );
    }
}
