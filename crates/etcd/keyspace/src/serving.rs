//! A replica answers the questions of coordinators, on this node or on others. It need not lead.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, RequestId, SortedMap};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Growth;
use quorate_kv::request::{KeyValue, LeaseId, Revision};
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::{Allowance, Detail, PageRequest, Portion, Store};
use quorate_multiraft::router::{Origin, Replies};
use quorate_multiraft::{Context, FIRST_INDEX, Failure};
use quorate_root::{Config, Root};

use crate::machine::Entry;
use crate::messages::{Cursor, Item, Kind, Question, ReplicaState, Reply, Version};
use crate::{RangeShard, Ranges};

/// What one page of changes holds.
const CHANGES: Portion = Portion { changes: 1024, bytes: Allowance::SHORT.bytes };

/// Reads by the revision that their replica must be settled to, each with the time at which it came.
pub(crate) type Waiting = SortedMap<(GroupId, i64, RequestId), (Kind, Duration)>;

/// Answers a read from a store that is settled far enough.
pub(crate) fn read(store: &Store, kind: &Kind) -> Result<Reply, StoreError> {
    let item = |kv: KeyValue| Item { kv: kv.into(), ..Item::default() };
    Ok(match kind {
        Kind::Keys(wanted) => {
            let request = PageRequest {
                range: wanted.span.range(),
                at: Revision(wanted.at),
                prefix_compaction: PrefixCompaction(Revision(wanted.prefix_compacted)),
                take: usize::try_from(wanted.take).unwrap_or(usize::MAX),
                keys_only: wanted.keys_only,
            };
            let page = store.page(&request, Allowance::SHORT)?;
            Reply {
                items: page.kvs.into_iter().map(item).collect(),
                count: page.count as u64,
                next: page.next.map(|key| Cursor { key, ..Cursor::default() }),
                ..Reply::default()
            }
        }
        Kind::Bindings(wanted) => {
            let from = (LeaseId(wanted.from.lease), wanted.from.key.clone());
            // The key that the allowance has no room for is given too.
            let keys = (wanted.take as usize).min(Allowance::SHORT.keys).saturating_sub(1);
            let allowance = Allowance { keys, ..Allowance::SHORT };
            let (found, next) = store.bindings(from, wanted.is_one_lease, allowance)?;
            let bound = |(lease, key): (LeaseId, _)| Item {
                kv: Version { key, lease: lease.0, ..Version::default() },
                ..Item::default()
            };
            Reply {
                items: found.into_iter().map(bound).collect(),
                next: next.map(|(lease, key)| Cursor { key, lease: lease.0, ..Cursor::default() }),
                ..Reply::default()
            }
        }
        Kind::Changes(wanted) => {
            let from = (Revision(wanted.from.revision), wanted.from.place);
            let detail = match wanted.prev_kv {
                _ if wanted.keys_only => Detail::Keys,
                false => Detail::Values,
                true => Detail::PreviousValues,
            };
            let is_wanted = |key: &Bytes| {
                let behind = wanted.spans.partition_point(|span| span.start <= *key);
                wanted.spans.is_empty()
                    || wanted.spans[..behind].last().is_some_and(|it| it.holds(key))
            };
            let wants_reserved = wanted.spans.is_empty()
                || wanted.spans.iter().any(|span| reserved::meets(&span.range()));
            let known = match wants_reserved {
                true => PrefixCompaction(Revision(wanted.prefix_compacted)),
                false => store.prefix_compaction(),
            };
            let page = store.page_of_changes(
                from,
                Revision(wanted.upto),
                known,
                CHANGES,
                detail,
                &is_wanted,
            )?;
            let changes = page.events.into_iter().map(|(order, event)| Item {
                prev_kv: event.prev_kv.map(Version::from),
                is_deletion: event.is_deletion,
                order,
                ..item(event.kv)
            });
            let next =
                |(at, place): (Revision, _)| Cursor { revision: at.0, place, ..Cursor::default() };
            Reply { items: changes.collect(), next: page.next.map(next), ..Reply::default() }
        }
        Kind::Stage(_) | Kind::Stages(_) | Kind::Status(()) | Kind::Confirm(()) | Kind::Hold(_) => {
            Reply::default()
        }
    })
}

fn state_of(replica: &RangeShard, config: &Config) -> ReplicaState {
    ReplicaState {
        node: config.raft.me.0,
        run: replica.raft().boot(),
        adoptions: replica.state.adoptions,
        leader: replica.leader().map(|leader| leader.0),
        settled: replica.state.store.revision().0,
        is_established: replica.applied() > FIRST_INDEX,
        keys: replica.state.store.live_keys() as u64,
        bytes: replica.state.store.bytes(),
    }
}

impl Ranges {
    /// Has the replica here answer a question.
    pub(crate) fn serve(
        &mut self,
        group: GroupId,
        origin: Origin<()>,
        question: Question,
        cx: &mut Context<'_>,
    ) {
        let id = self.shards.accept(group, origin);
        let failure = match self.shards.get(group).zip(question.kind) {
            None => Failure::Unavailable,
            Some((replica, kind))
                if replica.is_full_for_root(cx.host)
                    && match kind.growth() {
                        Growth::Nothing => false,
                        Growth::Health => replica.lacks_disk_for_root(cx.host),
                        Growth::Data => true,
                    } =>
            {
                Failure::NoSpace
            }
            Some((_, Kind::Stage(stage))) => {
                let entry = Entry::Stage(stage).into_bytes();
                return self.shards.propose(group, id, entry, Replies::Applied, cx);
            }
            Some((_, Kind::Stages(stages))) => {
                let entry = Entry::Stages(stages).into_bytes();
                return self.shards.propose(group, id, entry, Replies::Applied, cx);
            }
            Some((_, Kind::Confirm(()))) => return self.shards.read(group, id, (), cx),
            Some((_, kind @ Kind::Hold(at))) => {
                self.hold(group, Revision(at));
                return self.answer_read(group, id, &kind, cx);
            }
            Some((replica, kind)) if replica.state.store.revision().0 >= question.needs => {
                return self.answer_read(group, id, &kind, cx);
            }
            _ if self.waiting.len() >= self.config.raft.requests_max => Failure::Overloaded,
            Some((_, kind)) => {
                self.waiting.insert((group, question.needs, id), (kind, self.now()));
                return;
            }
        };
        self.shards.finish(id, Err(failure), cx);
    }

    /// Passes on what a replica has applied and answered.
    pub(crate) fn after_step(&mut self, group: GroupId, root: Option<&Root>, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let revision = replica.state.store.revision();
        if std::mem::replace(&mut replica.state.spread, revision) != revision {
            // Reads may wait at any replica.
            replica.spread_commit(cx);
        }
        if replica.state.store.has_garbage() {
            self.garbage.insert(group);
            cx.arm_collect();
        }
        let (answers, state) = (std::mem::take(replica.answers()), state_of(replica, &self.config));
        let due = (group, i64::MIN, RequestId(0))..=(group, revision.0, RequestId(u64::MAX));
        for ((.., id), (kind, _)) in self.waiting.extract_if(due, |_, _| true).collect::<Vec<_>>() {
            self.answer_read(group, id, &kind, cx);
        }
        for (id, result) in answers {
            let result = result.map(|reply| Reply { replica: state, ..reply });
            if let Some(((), result)) = self.shards.finish(id, result, cx) {
                self.on_advanced(group, result.is_ok(), root, cx);
            }
        }
    }

    /// Ends the reads that their coordinators have given up.
    pub(crate) fn give_up_waiting(&mut self, cx: &mut Context<'_>) {
        let (now, timeout) = (self.now(), self.config.raft.request_timeout);
        for ((.., id), _) in self.waiting.extract_if(.., |_, (_, since)| now >= *since + timeout) {
            self.shards.finish(id, Err(Failure::Unavailable), cx);
        }
    }

    fn answer_read(&mut self, group: GroupId, id: RequestId, kind: &Kind, cx: &mut Context<'_>) {
        // The changes of a large deletion, and those after it, can be paged only when it is written.
        let is_held_up = |it: &RangeShard| {
            let Kind::Changes(wanted) = kind else { return false };
            it.state.store.first_unwritten_deletion().is_some_and(|at| at.0 <= wanted.from.revision)
        };
        let replica =
            self.shards.get(group).filter(|it| it.why_unusable().is_none() && !is_held_up(it));
        let result =
            match replica.map(|it| (read(&it.state.store, kind), state_of(it, &self.config))) {
                Some((Ok(reply), replica)) => Ok(Reply { replica, ..reply }),
                Some((Err(StoreError::Compacted), replica)) => {
                    Ok(Reply { is_compacted: true, replica, ..Reply::default() })
                }
                Some((Err(StoreError::Storage(error)), _)) => {
                    self.shards.with(group, cx, |replica, cx| replica.fail(error.clone(), cx));
                    let is_lost = error.is_damage()
                        && self.shards.get(group).is_some_and(|it| it.keeps_damage());
                    Err(if is_lost { Failure::Storage(error) } else { Failure::Unavailable })
                }
                _ => Err(Failure::Unavailable),
            };
        self.shards.finish(id, result, cx);
    }
}
