//! What nodes do for the shards by themselves, and for an operator. Root's leader shortens the ledger, drops shards whose
//! children run, splits those that are too large or too busy, ends leases, and surveys old ones.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_kv::ledger::{BATCHES, Forget, LedgerCommand, Position};
use quorate_kv::request::{Command, KeyRange, LeaseId, Revision};
use quorate_kv::store::{Ledger, Store};
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;
use quorate_root::{ENDED_PER_TICK, PlacementConfig, Root};

use crate::endings::{self, Ender, Silence};
use crate::messages::{Kind, ReplicaState};
use crate::requests::RangeStatus;
use crate::splits;
use crate::tasks::{Call, Output, Task};
use crate::{KeyMap, Ranges};

/// Root's leader looks at all shards so many times within [`PlacementConfig::commit_within`].
const ROUNDS: u32 = 4;

/// How many leases a round looks at for a footprint that is not known, and how many of those it surveys.
const LEASES_PER_ROUND: usize = 4096;
const SURVEYS_PER_ROUND: usize = 128;
/// While so many jobs run, overdue leases are left to the lease clock. Jobs that wait for a shard count as load, and would
/// otherwise pile up until clients are refused.
const JOBS_MAX: usize = 4 * ENDED_PER_TICK;

/// A task of the node itself. One of each runs at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    Round,
    Hold(GroupId, Revision),
    Split(GroupId),
    Survey,
    Expiry(LeaseId),
}

/// What a node keeps for its background jobs.
#[derive(Default)]
pub(crate) struct Background {
    running: SortedSet<Job>,
    /// Root's revision at some times, oldest first. The first is the next floor, once it is old enough.
    revisions: VecDeque<(Duration, Revision)>,
    /// Since when shards have had too many writes.
    busy_since: SortedMap<GroupId, Duration>,
    declined: Declined,
    silence: Rc<Silence>,
    /// The lease at which the search for unknown footprints goes on, unless it begins again.
    surveyed: Option<LeaseId>,
}

/// The large shards that were not worth a split, each with its size then.
type Declined = Rc<RefCell<SortedMap<GroupId, u64>>>;

impl Background {
    pub(crate) fn end(&mut self, job: Job) {
        self.running.remove(&job);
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

    /// The next leases whose footprints are not known.
    fn unsurveyed(&mut self, root: &Store) -> Vec<LeaseId> {
        let mut leases = root.leases_from(self.surveyed.unwrap_or(LeaseId(i64::MIN)));
        let unknown =
            leases.by_ref().take(LEASES_PER_ROUND).filter(|id| root.footprint(*id).is_none());
        let unknown = unknown.take(SURVEYS_PER_ROUND).collect();
        self.surveyed = leases.next();
        unknown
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
        self.busy_since = busy.map(|group| (group, since(group))).collect::<SortedMap<_, _>>();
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

impl Ranges {
    /// Begins the jobs that are due.
    pub(crate) fn start_background(&mut self, root: &Root, directory: &Directory) {
        let (store, placement, now) = (root.store(), self.config.placement, self.now());
        let floor = self.background.revision_before(placement.commit_within, now, store.revision());
        let Some(ledger) = store.ledger().filter(|_| root.raft().is_leader()) else { return };
        // What ends with a lease is not to change in a cluster whose members differ.
        let is_still = root.is_corrupt();
        let expired =
            self.background.silence.expired(store, if is_still { 0 } else { ENDED_PER_TICK });
        if self.is_due(placement.commit_within / ROUNDS) {
            let state = (directory, ledger);
            let busiest = self.background.busiest_key(&placement, state, (floor, now));
            let floor = (floor > ledger.floor() || !ledger.is_empty()).then_some(floor);
            let declined = self.background.declined.clone();
            let silence = self.background.silence.clone();
            self.start_job(root, Job::Round, async move |task| {
                let states = hear(&task, &silence).await?;
                round(&task, placement, states, floor, busiest, declined).await
            });
            self.start_survey(root);
        }
        for id in expired {
            let silence = self.background.silence.clone();
            self.start_job(root, Job::Expiry(id), async move |task| {
                endings::end(&task, Ender::Clock(&silence), id).await.map(drop)
            });
        }
        let room = match self.config.mutants().has("piles_up_overdue_leases") {
            true => usize::MAX,
            false => JOBS_MAX.saturating_sub(self.background.running.len()),
        };
        for &id in root.newly_overdue().iter().take(room) {
            let silence = self.background.silence.clone();
            self.start_job(root, Job::Expiry(id), async move |task| {
                endings::end(&task, Ender::Leader(&silence), id).await.map(drop)
            });
        }
    }

    fn start_survey(&mut self, root: &Root) {
        if root.store().level() < BATCHES || self.background.running.contains(&Job::Survey) {
            return;
        }
        let leases = self.background.unsurveyed(root.store());
        if !leases.is_empty() {
            self.start_job(root, Job::Survey, async move |task| {
                endings::survey(&task, leases).await
            });
        }
    }

    /// If a job fails, a later look begins it again.
    pub(crate) fn start_job(
        &mut self,
        root: &Root,
        job: Job,
        work: impl AsyncFnOnce(Task) -> Result<(), Error> + 'static,
    ) {
        if self.background.running.insert(job) {
            self.start(root, |task| {
                Box::pin(async move {
                    work(task).await.ok();
                    Output::Background(job)
                })
            });
        }
    }
}

/// What a replica of each shard says of itself, as far as one answers.
async fn states(
    task: &Task,
    directory: &Directory,
    skipped: &SortedSet<GroupId>,
) -> SortedMap<GroupId, ReplicaState> {
    let groups =
        directory.ranges().iter().map(|shard| shard.group()).filter(|it| !skipped.contains(it));
    let ask = |group| (group, task.ask_by(Call::Probe(group, Kind::Status(()))));
    let asked: Vec<_> = groups.map(ask).collect();
    let mut states = SortedMap::new();
    for (group, reply) in asked {
        if let Ok(Some(reply)) = reply.await {
            states.insert(group, reply.replica);
        }
    }
    states
}

/// The states of all shards. Those that can answer again are no longer taken for silent.
async fn hear(task: &Task, silence: &Silence) -> Result<SortedMap<GroupId, ReplicaState>, Error> {
    let last = if silence.is_empty() { None } else { Some(task.last_commits().await?) };
    let states = states(task, &task.directory(), &SortedSet::new()).await;
    last.iter().for_each(|last| silence.hear(last, &states));
    Ok(states)
}

/// One look of root's leader at all shards. There is no floor if there is nothing to forget.
async fn round(
    task: &Task,
    config: PlacementConfig,
    states: SortedMap<GroupId, ReplicaState>,
    floor: Option<Revision>,
    busiest: Option<Bytes>,
    declined: Declined,
) -> Result<(), Error> {
    if let Some(floor) = floor {
        let applied =
            states.iter().map(|(group, it)| Position { shard: group.0, revision: it.settled });
        let forget = Forget { floor: floor.0, applied: applied.collect() };
        task.command(None, &Command::Ledger(LedgerCommand::Forget(forget))).await?;
    }
    let directory = task.directory();
    let is_established = |group| {
        states.get(&group).is_some_and(|it| it.is_established)
            || task.mutants.has("drops_a_parent_early")
    };
    if let Some(next) = directory.drop_parents(is_established) {
        return task.change_directory(next).await;
    }
    let planned = directory.ranges().iter().filter(|shard| shard.halves().is_some()).count();
    if directory.ranges().len() + planned >= config.shards_max {
        return Ok(());
    }
    let bytes_max = directory.placement().map(|it| it.split_bytes).filter(|bytes| *bytes > 0);
    let Some(bytes_max) = bytes_max else { return Ok(()) };
    let is_idle = |group: &GroupId| directory.shard(*group).is_some_and(|it| it.is_idle());
    let is_large = |(group, state): &(&GroupId, &ReplicaState)| {
        let declined = declined.borrow().get(group).copied().unwrap_or(0);
        // One that was not worth a split is looked at again when it has grown by a quarter of the limit.
        state.bytes > bytes_max && state.bytes.abs_diff(declined) > bytes_max / 4 && is_idle(group)
    };
    declined.borrow_mut().retain(|group, _| directory.keys_of(*group).is_some());
    match states.iter().filter(is_large).max_by_key(|(_, state)| state.bytes) {
        Some((group, state)) => {
            if !splits::split_by_size(task, *group, bytes_max / 8).await? {
                declined.borrow_mut().insert(*group, state.bytes);
            }
            Ok(())
        }
        None if busiest.is_some() => {
            splits::split(task, None, busiest, splits::Cause::Cluster).await
        }
        None => Ok(()),
    }
}

/// The shards.
pub(crate) async fn list(
    task: &Task,
    skipped: &SortedSet<GroupId>,
) -> Result<Vec<RangeStatus>, Error> {
    let directory = task.view(false, Some(Vec::new())).await?.directory;
    let states = states(task, &directory, skipped).await;
    let keys = KeyRange::all();
    let all = directory.ranges_over(&keys).zip(directory.ranges());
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
            is_beginning: shard.parent().is_some() || shard.halves().is_some(),
            is_moving: shard.is_moving(),
            is_pinned: shard.is_pinned(),
            is_split_off_automatically: shard.is_split_off_automatically(),
            load: shard.load(),
            preferred_leader: shard.preferred_leader(),
        }
    });
    Ok(all.collect())
}

/// Has each shard that has a replica at a member show that a majority of it works.
pub(crate) async fn confirm(task: &Task, member: NodeId) -> Result<(), Error> {
    let directory = task.view(false, Some(Vec::new())).await?.directory;
    if directory.retired().iter().any(|shard| shard.is_at(member)) {
        return Err(Error::ChangeUnderWay);
    }
    let shards = directory.ranges().iter().filter(|shard| shard.is_at(member));
    for reply in shards.map(|shard| task.ask(shard.group(), Kind::Confirm(()))).collect::<Vec<_>>()
    {
        reply.await?.ok_or(Error::ChangeUnderWay)?;
    }
    Ok(())
}
