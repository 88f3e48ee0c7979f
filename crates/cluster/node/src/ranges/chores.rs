//! What nodes do for the shards by themselves, and for an operator. Root's leader shortens the ledger, drops shards whose
//! children run, splits those that are too large or too busy, and ends leases. A shard's leader reports a move that is over.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_engine::Engine;
use quorate_kv::ledger::{Forget, LedgerCommand, Position};
use quorate_kv::request::{Command, KeyRange, LeaseId, Response, Revision};
use quorate_kv::store::Ledger;

use super::leases::{self, Ender};
use super::messages::{Kind, ReplicaState};
use super::requests::RangeStatus;
use super::splits;
use super::tasks::{Context, Owner};
use crate::directory::Directory;
use crate::error::Error;
use crate::etcd::{ENDED_PER_TICK, PlacementConfig, proposal};
use crate::node::{Config, DEFAULT_GROUP, Node};
use crate::service::NodeResponse;

/// Root's leader looks at all shards so many times within [`PlacementConfig::commit_within`].
const ROUNDS: u32 = 4;

/// A task of the node itself. One of each runs at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    Round,
    Move,
    Expiry(LeaseId),
}

/// What a node keeps for its chores.
#[derive(Default)]
pub(super) struct Chores {
    running: BTreeSet<Chore>,
    /// Root's revision at some times, oldest first. The first is the next floor, once it is old enough.
    revisions: VecDeque<(Duration, Revision)>,
    /// Since when shards have had too many writes.
    busy_since: BTreeMap<GroupId, Duration>,
    declined: Declined,
}

/// The large shards that were not worth a split, each with its size then.
type Declined = Rc<RefCell<BTreeMap<GroupId, u64>>>;

impl Chores {
    pub(super) fn end(&mut self, chore: Chore) {
        self.running.remove(&chore);
    }

    /// Takes note of root's revision. Returns the newest that is so old.
    fn revision_before(&mut self, age: Duration, now: Duration, revision: Revision) -> Revision {
        self.revisions.push_back((now, revision));
        let is_old =
            |note: Option<&(Duration, Revision)>| note.is_some_and(|(at, _)| *at + age <= now);
        while is_old(self.revisions.get(1)) {
            self.revisions.pop_front();
        }
        self.revisions.front().filter(|it| is_old(Some(it))).map_or(Revision(0), |it| it.1)
    }

    /// The key in the middle of the writes to a shard that has had too many for a while.
    fn busiest_key(
        &mut self,
        config: &PlacementConfig,
        (directory, ledger): (&Directory, &Ledger),
        (floor, now): (Revision, Duration),
    ) -> Option<Bytes> {
        let writes_max =
            f64::from(config.split_writes_per_second) * config.commit_within.as_secs_f64();
        let commits = |group: GroupId| ledger.commits_of(group.0, floor.max(ledger.floor()));
        let groups = directory.ranges().iter().map(|shard| shard.group());
        let busy = groups.filter(|group| commits(*group).nth(writes_max as usize).is_some());
        let since = |group| self.busy_since.get(&group).copied().unwrap_or(now);
        self.busy_since = busy.map(|group| (group, since(group))).collect();
        let mut due =
            self.busy_since.iter().filter(|(_, since)| now >= **since + config.split_after);
        due.find_map(|(group, _)| {
            let range = directory.keys_of(*group)?;
            let writes = commits(*group).flat_map(|(_, commit)| &commit.writes);
            let mut keys: Vec<&Bytes> =
                writes.map(|it| &it.span.start).filter(|key| range.holds(key)).collect();
            keys.sort_unstable();
            // One key can't be split.
            let first = *keys.first()?;
            keys[keys.len() / 2..].iter().find(|key| **key != first).map(|key| (*key).clone())
        })
    }
}

impl<E: Engine> Node<E> {
    /// Begins the chores that are due.
    pub(super) fn start_chores(&mut self, config: &Config) {
        if let Some(next) = self.completed_range_move() {
            self.start_chore(config, Chore::Move, async move |cx| {
                cx.propose(proposal(&next)).await.map(drop)
            });
        }
        let Some(root) = self.shards.get(&DEFAULT_GROUP) else { return };
        let (store, placement, now) = (root.store(), config.placement, self.ranges.now());
        let floor =
            self.ranges.chores.revision_before(placement.commit_within, now, store.revision());
        let Some(ledger) = store.ledger().filter(|_| root.raft().is_leader()) else { return };
        // What ends with a lease is not to change in a cluster whose members differ.
        let is_still = root.membership_requests().alarms().is_corrupt();
        let expired =
            store.expired(store.lease_clock_ms()).take(if is_still { 0 } else { ENDED_PER_TICK });
        let expired: Vec<LeaseId> = expired.collect();
        if self.ranges.is_due(placement.commit_within / ROUNDS) {
            let state = (&**self.slots.directory(), ledger);
            let busiest = self.ranges.chores.busiest_key(&placement, state, (floor, now));
            let floor = (floor > ledger.floor() || !ledger.is_empty()).then_some(floor);
            let declined = self.ranges.chores.declined.clone();
            self.start_chore(config, Chore::Round, async move |cx| {
                round(&cx, placement, floor, busiest, declined).await
            });
        }
        for id in expired {
            self.start_chore(config, Chore::Expiry(id), async move |cx| {
                leases::end(&cx, Ender::Clock, id).await.map(drop)
            });
        }
    }

    /// If a chore fails, a later look begins it again.
    fn start_chore(
        &mut self,
        config: &Config,
        chore: Chore,
        work: impl AsyncFnOnce(Context) -> Result<(), Error> + 'static,
    ) {
        if self.ranges.chores.running.insert(chore) {
            let node = (&config.raft, self.slots.memory().run);
            self.ranges.tasks.start(Owner::Node(chore), node, |cx| {
                Box::pin(async move {
                    NodeResponse::Done {
                        term: 0,
                        outcome: work(cx).await.map(|()| Response::Ticked),
                    }
                })
            });
        }
    }
}

/// What a replica of each shard says of itself, as far as one answers.
async fn states(cx: &Context, directory: &Directory) -> BTreeMap<GroupId, ReplicaState> {
    let groups = directory.ranges().iter().map(|shard| shard.group());
    let asked: Vec<_> = groups.map(|group| (group, cx.ask(group, Kind::Status(())))).collect();
    let mut states = BTreeMap::new();
    for (group, reply) in asked {
        if let Ok(Some(reply)) = reply.await {
            states.insert(group, reply.replica);
        }
    }
    states
}

/// One look of root's leader at all shards. There is no floor if there is nothing to forget.
async fn round(
    cx: &Context,
    config: PlacementConfig,
    floor: Option<Revision>,
    busiest: Option<Bytes>,
    declined: Declined,
) -> Result<(), Error> {
    let states = states(cx, &cx.directory()).await;
    if let Some(floor) = floor {
        let applied =
            states.iter().map(|(group, it)| Position { shard: group.0, revision: it.settled });
        let forget = Forget { floor: floor.0, applied: applied.collect() };
        cx.command(None, &Command::Ledger(LedgerCommand::Forget(forget))).await?;
    }
    let directory = cx.directory();
    let is_established = |group| {
        states.get(&group).is_some_and(|it| it.is_established)
            || cx.mutants.has("drops_a_parent_early")
    };
    if let Some(next) = directory.drop_parents(is_established) {
        return cx.propose(proposal(&next)).await.map(drop);
    }
    if directory.ranges().len() >= config.shards_max {
        return Ok(());
    }
    let bytes_max = directory.placement().map(|it| it.split_bytes).filter(|bytes| *bytes > 0);
    let Some(bytes_max) = bytes_max else { return Ok(()) };
    let is_idle = |group: &GroupId| directory.range(*group).is_some_and(|it| it.is_idle());
    let is_large = |(group, state): &(&GroupId, &ReplicaState)| {
        let declined = declined.borrow().get(group).copied().unwrap_or(0);
        // One that was not worth a split is looked at again when it has grown by a quarter of the limit.
        state.bytes > bytes_max && state.bytes.abs_diff(declined) > bytes_max / 4 && is_idle(group)
    };
    declined.borrow_mut().retain(|group, _| directory.keys_of(*group).is_some());
    match states.iter().filter(is_large).max_by_key(|(_, state)| state.bytes) {
        Some((group, state)) => {
            if !splits::split_by_size(cx, *group, bytes_max / 8).await? {
                declined.borrow_mut().insert(*group, state.bytes);
            }
            Ok(())
        }
        None if busiest.is_some() => splits::split(cx, None, busiest).await,
        None => Ok(()),
    }
}

/// The shards.
pub(super) async fn list(cx: &Context) -> Result<Vec<RangeStatus>, Error> {
    let directory = cx.view(false, Some(Vec::new())).await?.directory;
    let states = states(cx, &directory).await;
    let all = directory.ranges_over(&KeyRange::all()).zip(directory.ranges());
    let all = all.map(|((group, range), shard)| {
        let state = states.get(&group).copied().unwrap_or_default();
        RangeStatus {
            group,
            range,
            leader: state.leader.map(NodeId),
            nodes: shard.nodes().collect(),
            leaving: shard.leaving().collect(),
            keys: state.keys,
            bytes: state.bytes,
            is_beginning: shard.parent().is_some(),
            is_moving: shard.is_moving(),
            is_pinned: shard.is_pinned(),
            preferred_leader: shard.preferred_leader(),
        }
    });
    Ok(all.collect())
}

/// Has each shard that has a replica at a member show that a majority of it works.
pub(super) async fn confirm(cx: &Context, member: NodeId) -> Result<(), Error> {
    let directory = cx.view(false, Some(Vec::new())).await?.directory;
    if directory.retired().iter().any(|shard| shard.is_at(member)) {
        return Err(Error::ChangeUnderWay);
    }
    let shards = directory.ranges().iter().filter(|shard| shard.is_at(member));
    for reply in shards.map(|shard| cx.ask(shard.group(), Kind::Confirm(()))).collect::<Vec<_>>() {
        reply.await?.ok_or(Error::ChangeUnderWay)?;
    }
    Ok(())
}
