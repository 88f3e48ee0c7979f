//! Followers that [defer](quorate_multiraft::deferral) their entries, and the readers that must not notice it.

use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_duties::root_calls::{Execute, GetHistory, ReadStore, StoreReply};
use quorate_etcd_keyspace::Ranges;
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{
    Command, KeyRange, PutRequest, Query, RangeEnd, RangeRequest, Response, Revision,
};
use quorate_kv::watch::Known;
use quorate_multiraft::deferral::DeferralLimits;
use quorate_node::service::{NodeRequest, RequestBody};
use quorate_node::{Config, DEFAULT_GROUP};
use quorate_redis_duties::SlotCommand;

use super::script::{Stage, Step};
use super::{SHARD, create_shard, leader_of, now};
use crate::replicas::Replicas;

const KEY: &str = "key";
/// More entries than one message of the leader commits.
const LARGE_BATCH: u64 = 12;

pub(super) const STALE_READ: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("a follower defers a large batch of the writes that it forwards", |it| {
        let Some(follower) = leader_of(SHARD, it).map(other_than) else { return false };
        let command = quorate_redis::Command::Increment { key: KEY.into(), by: 1 };
        let (Some(slot), at) = (command.slot(), now(it)) else { return false };
        send(follower, SlotCommand { slot, command, at }.into(), it);
        let cluster = it.clients.cluster();
        let mut shards = cluster.state(follower).into_iter().flat_map(Replicas::slot_shards);
        shards.any(|(_, shard)| shard.raft().commit().0 >= shard.applied().0 + LARGE_BATCH)
    }),
    ("a follower of root defers a large batch", |it| put(it) >= LARGE_BATCH),
    ("a stale read there sees all entries that the follower knew to be committed", |it| {
        if let Some(answer) = &it.notes.answer {
            return matches!(
                answer.reply::<ReadStore>(),
                Some(StoreReply::Done { response: Response::Range(range), .. })
                    if range.revision.0.unsigned_abs() >= it.notes.count
            );
        }
        let (deferred, follower) = (put(it), it.notes.victim);
        if deferred > 0 && it.notes.count == 0 {
            it.notes.count = revision(it).0.unsigned_abs() + deferred;
            it.ask_now(follower, stale_read());
        }
        false
    }),
];

pub(super) const WATCH: &[Step] = &[
    ("a follower of root defers a large batch", |it| put(it) >= LARGE_BATCH),
    ("a watch waits there for a far revision", |it| {
        let beyond = Some(Known { revision: Revision(1 << 40), auth: u64::MAX });
        it.ask_now(it.notes.victim, GetHistory { beyond }.into());
        true
    }),
    ("the follower has the watch", |it| {
        it.clients.now().since_start() > it.notes.step_began + Duration::from_millis(20)
    }),
    ("it defers none of the next hundred writes", |it| {
        it.notes.count = if put(it) == 0 { it.notes.count + 1 } else { 0 };
        it.notes.count == 100
    }),
];

pub(super) const WAITING_READ: &[Step] = &[
    ("etcd's keys are in a shard with a leader", |it| {
        it.ask_leader(BeginRanges { shards: 1, replicas: 3 }.into());
        follower_of_keys(it).is_some()
    }),
    ("a follower of that shard defers entries", |it| {
        put(it);
        follower_of_keys(it).and_then(|place| backlog(place, it)).is_some_and(|(it, _)| it > 0)
    }),
    ("it defers nothing in a hundred moments at which a read waits there", |it| {
        put(it);
        let Some(place) = follower_of_keys(it) else { return false };
        it.ask_now(place.0, stale_read());
        if let Some((deferred, true)) = backlog(place, it) {
            it.notes.count = if deferred == 0 { it.notes.count + 1 } else { 0 };
        }
        it.notes.count == 100
    }),
];

pub(super) fn defer(config: &mut Config) {
    config.deferral = Some(DeferralLimits::USUAL);
}

fn other_than(node: NodeId) -> NodeId {
    NodeId(node.0 % 3 + 1)
}

fn stale_read() -> RequestBody {
    let keys = KeyRange { start: KEY.into(), end: RangeEnd::Single };
    ReadStore { query: Query::Range(RangeRequest::of(keys)), serializable: true }.into()
}

/// A follower of the shard with etcd's keys, and that shard.
fn follower_of_keys(stage: &mut Stage<'_, '_>) -> Option<(NodeId, GroupId)> {
    let group = stage.directory().ranges().first()?.group();
    Some((other_than(leader_of(group, stage)?), group))
}

/// How many entries a replica of etcd's keys has deferred, and whether a request waits there.
fn backlog((node, group): (NodeId, GroupId), stage: &Stage<'_, '_>) -> Option<(u64, bool)> {
    let cluster = stage.clients.cluster();
    let shards = &cluster.state(node)?.keyspace::<Ranges>()?.shards;
    let replica = shards.get(group)?;
    Some((replica.raft().commit().0 - replica.applied().0, shards.has_open_request(group)))
}

/// Sends a request whose answer does not matter.
fn send(node: NodeId, body: RequestBody, stage: &mut Stage<'_, '_>) {
    stage.clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
}

/// Gives root's leader a put, and makes a follower the victim. Returns how many entries that follower has deferred.
fn put(stage: &mut Stage<'_, '_>) -> u64 {
    let Some(leader) = leader_of(DEFAULT_GROUP, stage) else { return 0 };
    stage.notes.victim = other_than(leader);
    let put = PutRequest {
        key: KEY.into(),
        value: "value".into(),
        lease: Default::default(),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    send(leader, Execute(Command::Put(put)).into(), stage);
    let cluster = stage.clients.cluster();
    let root = cluster.state(stage.notes.victim).and_then(|it| it.shard(DEFAULT_GROUP));
    root.map_or(0, |it| it.raft().commit().0 - it.applied().0)
}

/// The revision of the victim's store.
fn revision(stage: &Stage<'_, '_>) -> Revision {
    let cluster = stage.clients.cluster();
    let root = cluster.state(stage.notes.victim).and_then(|it| it.shard(DEFAULT_GROUP));
    root.map(|it| it.store().revision()).unwrap_or_default()
}
