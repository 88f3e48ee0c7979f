//! The replicas of one event loop, and what their leaders do beside applying entries.

use std::time::Duration;

use quorate_core::{GroupId, RequestId, SortedMap, SortedSet};
use quorate_engine::AnyEngine;
use quorate_kafka_catalog::SettingValues;
use quorate_multiraft::host::busy::EXCUSED_MAX;
use quorate_multiraft::model::Table;
use quorate_multiraft::router::{Access, Origin, Replies};
use quorate_multiraft::{
    Config, Context, Event, Failure, Fill, Model, Replica, TypedShards, Volumes, first_marker,
};
use quorate_raft::Term;

use crate::entry::{self, Entry, Timeout};
use crate::settings::Settings;
use crate::store::Store;
use crate::timers::Timers;
use crate::transactions::duties::Duties;
use crate::transactions::{Census, Ending, Ticket};
use crate::{Client, Command, GroupState, Refusal, Reply, Request, admission, limits};

/// For how long a leader holds a request that waits for a rebalance. The sender then asks again, which renews the session.
const HOLD_MS: u64 = 1_000;
/// The most requests that a shard holds. Further ones are refused.
const HELD_MAX: usize = 65_536;
/// Kafka's default `offsets.retention.check.interval.ms`.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// The feature level from which on a shard has a [journal](crate::journal).
const JOURNAL_LEVEL: u32 = 18;

/// The replica of a shard.
pub type GroupShard = Replica<GroupState>;

/// The settings of leaders. Nodes may differ in them.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long the first rebalance of an empty group waits after each new member.
    pub initial_rebalance_delay: Duration,
    /// How long unused offsets are kept.
    pub offsets_retention: Duration,
    /// How long unused transactional ids are kept.
    pub transactional_id_retention: Duration,
    /// The memory for the groups and transactions of one shard.
    pub state_bytes_max: usize,
}

/// The coordinators of one event loop.
pub struct Coordinators {
    /// The replicas.
    pub shards: TypedShards<GroupState>,
    options: Options,
    settings: Settings,
    leaders: SortedMap<GroupId, Leader>,
    /// The requests that wait for a read index, and are held if they are still pending then.
    awaiting: SortedMap<RequestId, (GroupId, Request)>,
    last_tick: u64,
    /// The transactions that have ended under the leaders here.
    ended: Census,
}

/// The memory of a leader that has applied all entries of earlier terms.
struct Leader {
    term: Term,
    /// The shard's time.
    now_ms: u64,
    timers: Timers,
    duties: Duties,
    /// By their groups, the requests that wait for a rebalance, with the times until which they are held.
    held: SortedMap<String, Vec<(RequestId, Request, u64)>>,
    held_count: usize,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            initial_rebalance_delay: Duration::from_millis(500),
            offsets_retention: Duration::from_secs(7 * 24 * 3600),
            transactional_id_retention: Duration::from_secs(7 * 24 * 3600),
            state_bytes_max: usize::MAX,
        }
    }
}

impl Options {
    pub(crate) fn sweep_interval_ms(&self) -> u64 {
        SWEEP_INTERVAL.min(self.offsets_retention).as_millis() as u64
    }
}

impl Coordinators {
    /// Begins without replicas. The cluster's settings replace `options`; `own` are those that this node was started with.
    pub fn new(
        config: Config,
        options: Options,
        own: SettingValues,
        volumes: Volumes<AnyEngine>,
    ) -> Self {
        let mutants = config.mutants();
        let shards = TypedShards::new(config, mutants, volumes);
        Coordinators {
            shards,
            settings: Settings::new(options.clone(), own),
            options,
            leaders: SortedMap::new(),
            awaiting: SortedMap::new(),
            last_tick: 0,
            ended: Census::default(),
        }
    }

    /// Sends a request to its shard. [`Coordinators::run`] gives exactly one answer for it.
    pub fn send(&mut self, id: RequestId, request: Request, cx: &mut Context<'_>) {
        let timeout = self.shards.config().raft.request_timeout + Duration::from_millis(HOLD_MS);
        self.shards.send(Client { id, shard: request.shard }, request, timeout, cx);
    }

    /// The decided transactions of the leaders here that seem to be left unfinished. Each comes again until it is complete.
    pub fn endings(&mut self) -> Vec<Ending> {
        let mut endings = Vec::new();
        for (shard, leader) in &mut self.leaders {
            let Some(replica) = self.shards.get(*shard) else { continue };
            endings.extend(leader.duties.endings(&replica.state.store, leader.now_ms));
        }
        endings
    }

    /// The transactions whose offsets have waited long for a verdict, with the shards that have them.
    pub fn doubts(&self) -> impl Iterator<Item = (GroupId, Ticket)> {
        self.led()
            .flat_map(|(shard, store, now_ms)| store.doubts(now_ms).map(move |it| (shard, it)))
    }

    /// Counts the transactions of the leaders here.
    pub fn census(&self) -> Census {
        let mut census = self.ended;
        self.led().for_each(|(_, store, now_ms)| census += store.census(now_ms));
        census
    }

    /// Handles events until a request has its answer. At the end of each step it is called until it returns none.
    pub fn run(&mut self, cx: &mut Context<'_>) -> Option<(RequestId, Result<Reply, Failure>)> {
        if !self.leaders.is_empty() && self.last_tick != self.shards.ticks() {
            self.tick(cx);
        }
        loop {
            match self.shards.next_event(cx)? {
                Event::Wanted { group, initial_members } => {
                    let fill = initial_members.map(|members| -> Fill<AnyEngine> {
                        Box::new(move |engine| Table::bootstrap(engine, &first_marker(members)))
                    });
                    // After an error the event comes again.
                    self.shards.create(group, fill, cx).ok();
                }
                Event::Request { group, origin, command } => self.serve(group, origin, command, cx),
                Event::Stepped(shard) => self.after_step(shard, cx),
                Event::Finished(client, result) => return Some((client.id, result)),
                Event::Transfer(shard, to) => {
                    self.shards.with(shard, cx, |replica, cx| replica.transfer_leadership(to, cx));
                }
                Event::Tick(_) => {}
            }
        }
    }

    /// The shards that are led from here, with their times.
    pub(crate) fn led(&self) -> impl Iterator<Item = (GroupId, &Store, u64)> {
        let leaders = self.leaders.iter();
        leaders.filter_map(|(shard, it)| {
            Some((*shard, &self.shards.get(*shard)?.state.store, it.now_ms))
        })
    }

    fn serve(
        &mut self,
        shard: GroupId,
        origin: Origin<()>,
        request: Request,
        cx: &mut Context<'_>,
    ) {
        self.settings.follow(cx.host.directory(), &mut self.options);
        if let (Some(leader), Some(member)) =
            (self.leaders.get_mut(&shard), sender(&request.command))
        {
            leader.timers.renew(&request.group, member, leader.now_ms);
        }
        if let Some(answer) = self.answer_from_memory(shard, &request) {
            return self.shards.answer(shard, origin, answer, cx);
        }
        if GroupState::access(&request) == Access::Write {
            let members_max = self.members_max(shard, &request, cx);
            let Request { group, command, .. } = request;
            return self.propose(
                shard,
                origin,
                Entry { group, command: Some(command), members_max, ..Entry::default() },
                cx,
            );
        }
        let id = self.shards.accept(shard, origin);
        if matches!(request.command, Command::AwaitJoin(_) | Command::AwaitAssignment(_)) {
            self.awaiting.insert(id, (shard, request.clone()));
        }
        self.shards.read(shard, id, request, cx);
    }

    /// The limit that an entry names, if the group may have outgrown that of earlier versions when the entry is applied.
    fn members_max(&self, shard: GroupId, request: &Request, cx: &Context<'_>) -> Option<u32> {
        let named = match &request.command {
            Command::Join(_) | Command::Beat(_) => 1,
            Command::Leave(leave) => leave.members.len(),
            _ => return None,
        };
        let replica = self.shards.get(shard)?;
        let group = replica.state.store.group(&request.group);
        let present = group.members.len() + group.reserved.len();
        // Each entry before this one adds at most one member.
        let unapplied = replica.raft.log().last_index().0.saturating_sub(replica.applied().0);
        // A large group proves the level, also to a leader whose copy of root is behind.
        let has_level = cx.host.root().level >= limits::LARGE_GROUPS_LEVEL
            || present > limits::EARLIER_MEMBERS_MAX;
        let is_needed = present + unapplied as usize + named > limits::EARLIER_MEMBERS_MAX;
        (has_level && is_needed).then_some(limits::MEMBERS_MAX as u32)
    }

    /// The answer to a request that needs neither the log nor a majority.
    fn answer_from_memory(
        &self,
        shard: GroupId,
        request: &Request,
    ) -> Option<Result<Reply, Failure>> {
        let timeout = self.settings.check(&request.command);
        let checked = match limits::check(request) {
            // Kafka checks a member's session timeout before its protocols.
            limit @ Err(Refusal::INCONSISTENT_GROUP_PROTOCOL) => timeout.and(limit),
            limit => limit.and(timeout),
        };
        if let Err(refusal) = checked {
            return Some(Ok(Reply::Refused(refusal)));
        }
        let replica = self.shards.get(shard)?;
        let store = &replica.state.store;
        if let Some(refusal) = admission::refusal(store, request, self.options.state_bytes_max) {
            return Some(
                replica
                    .has_caught_up()
                    .then_some(Reply::Refused(refusal))
                    .ok_or(Failure::Unavailable),
            );
        }
        let is_new = match &request.command {
            Command::Join(_) | Command::Commit(_) | Command::Stage(_) => {
                !store.groups.contains_key(&request.group)
            }
            Command::Beat(beat) => {
                beat.version.is_some() && !store.groups.contains_key(&request.group)
            }
            Command::Init(_) => !store.ids.has(&request.group),
            _ => false,
        };
        match &request.command {
            // A deposed leader must tell a member nothing new: it could hand out a partition that has moved.
            Command::Beat(beat) if beat.version.is_none() && self.leaders.contains_key(&shard) => {
                let standing = store.group(&request.group).try_beat(beat, store.mutants).ok()?;
                let is_news = standing.needs_entry
                    || standing.assignment.is_some()
                    || standing.epoch != beat.membership.generation;
                (!is_news).then_some(Ok(Reply::Standing(standing)))
            }
            // A deposed leader may wrongly agree, but must not refuse: the member would join again, and cause a rebalance.
            Command::Heartbeat(membership) if self.leaders.contains_key(&shard) => {
                store.group(&request.group).heartbeat(membership).ok().map(Ok)
            }
            // A deposed leader only lacks the newest changes, so monitors poll without a round to the replicas.
            Command::ReadJournal(read)
                if read.bytes_max > 0 && store.journal.has_reached(read.from) =>
            {
                Some(store.read_journal(read).map_err(Failure::Storage))
            }
            Command::Retract(_) if store.groups.is_empty() && self.leaders.contains_key(&shard) => {
                Some(Ok(Reply::Done(())))
            }
            // The groups that exist go on, so that their topics can be read and then deleted.
            _ if is_new && replica.is_full() => Some(Err(if replica.has_caught_up() {
                Failure::NoSpace
            } else {
                Failure::Unavailable
            })),
            Command::Commit(commit) if store.mutants.has("fences_only_before_proposing") => {
                store.may_commit(&request.group, commit).err().map(|it| Ok(Reply::Refused(it)))
            }
            Command::Fetch(_) if store.mutants.has("fetches_offsets_without_read_index") => {
                Some(store.read(request).map_err(Failure::Storage))
            }
            _ => None,
        }
    }

    fn propose(&mut self, shard: GroupId, origin: Origin<()>, entry: Entry, cx: &mut Context<'_>) {
        let now_ms = self.leaders.get(&shard).map_or(0, |leader| leader.now_ms);
        let cluster_ms = journal_time(cx);
        let id = self.shards.accept(shard, origin);
        self.shards.propose(
            shard,
            id,
            entry::encode(&Entry { now_ms, cluster_ms, ..entry }),
            Replies::Applied,
            cx,
        );
    }

    fn after_step(&mut self, shard: GroupId, cx: &mut Context<'_>) {
        self.follow_leadership(shard, cx);
        let Some(replica) = self.shards.get_mut(shard) else { return };
        let (answers, store) = (std::mem::take(replica.answers()), &mut replica.state.store);
        let changed = store.changed.as_mut().map(std::mem::take).unwrap_or_default();
        let (mut due, ended) = (SortedSet::new(), std::mem::take(&mut store.ids.ended));
        if let Some(leader) = self.leaders.get_mut(&shard) {
            self.ended += ended;
            for id in changed {
                leader.timers.follow(&id, store.group(&id), leader.now_ms, &self.options);
                due.insert(id);
            }
        }
        for (id, mut answer) in answers {
            if let (Some((_, request)), Ok(Reply::Pending(()))) =
                (self.awaiting.remove(&id), &answer)
            {
                match self.leaders.get_mut(&shard) {
                    Some(leader) if leader.held_count < HELD_MAX => {
                        leader.held_count += 1;
                        let held = leader.held.entry(request.group.clone()).or_default();
                        held.push((id, request, leader.now_ms + HOLD_MS));
                        continue;
                    }
                    Some(_) => answer = Err(Failure::Overloaded),
                    None => answer = Err(Failure::Unavailable),
                }
            }
            self.shards.finish(id, answer, cx);
        }
        due.iter().for_each(|group| self.release(shard, group, cx));
    }

    /// Starts the timers of a new leader, and stops those of a former one. The router takes its held requests to the next.
    fn follow_leadership(&mut self, shard: GroupId, cx: &mut Context<'_>) {
        let leads = self.shards.can_serve(shard, Access::Read);
        let replica = self.shards.get_mut(shard);
        let term =
            replica.as_ref().filter(|it| leads && it.has_caught_up()).map(|it| it.raft.term());
        if self.leaders.get(&shard).map(|leader| leader.term) == term {
            return;
        }
        self.settings.follow(cx.host.directory(), &mut self.options);
        let former = self.leaders.remove(&shard);
        if let Some(store) = replica.map(|it| &mut it.state.store) {
            store.changed = term.map(|_| SortedSet::new());
            if let Some(term) = term {
                let (now_ms, timers) = (store.now_ms, Timers::start(store, &self.options));
                let duties = Duties::start(now_ms, &self.options);
                self.leaders.insert(
                    shard,
                    Leader { term, now_ms, timers, duties, held: SortedMap::new(), held_count: 0 },
                );
            }
        }
        for (id, ..) in former.into_iter().flat_map(|it| it.held.into_values()).flatten() {
            self.shards.finish(id, Err(Failure::Unavailable), cx);
        }
    }

    /// Answers the held requests of a group that are decided, or have waited long enough. Each has had its read index.
    fn release(&mut self, shard: GroupId, group: &str, cx: &mut Context<'_>) {
        let Some(leader) = self.leaders.get_mut(&shard) else { return };
        let Some((group, mut held)) = leader.held.remove_entry(group) else { return };
        held.retain(|(id, request, until_ms)| {
            let answer = match self.shards.get(shard) {
                Some(replica) => replica.state.store.read(request).map_err(Failure::Storage),
                None => Err(Failure::Unavailable),
            };
            let stays = answer == Ok(Reply::Pending(())) && leader.now_ms < *until_ms;
            if !stays {
                leader.held_count -= 1;
                self.shards.finish(*id, answer, cx);
            }
            stays
        });
        if !held.is_empty() {
            leader.held.insert(group, held);
        }
    }

    fn tick(&mut self, cx: &mut Context<'_>) {
        self.last_tick = self.shards.ticks();
        self.settings.follow(cx.host.directory(), &mut self.options);
        let tick_ms = self.shards.config().tick_interval.as_millis() as u64;
        for shard in self.leaders.keys().copied().collect::<Vec<_>>() {
            self.follow_leadership(shard, cx);
            let (Some(leader), Some(replica)) =
                (self.leaders.get_mut(&shard), self.shards.get(shard))
            else {
                continue;
            };
            leader.now_ms += tick_ms;
            leader.timers.grace_ms =
                if cx.host.has_busy_member() { EXCUSED_MAX.as_millis() as u64 } else { 0 };
            let store = &replica.state.store;
            let mut timeouts = leader.timers.due(store, leader.now_ms, &self.options);
            timeouts.extend(leader.duties.due(store, leader.now_ms, &self.options));
            if cx.host.held_time().is_some() {
                // The other timeouts go on: dead members and open transactions would keep consumers from the records.
                timeouts.retain(|(_, it)| !matches!(it, Timeout::Offsets(_) | Timeout::Idle(_)));
            }
            if store.needs_backfill() && !replica.is_full() && journal_time(cx).is_some() {
                timeouts.push((String::new(), Timeout::Tick(())));
            }
            let overdue = leader.held.iter().filter(|(_, held)| {
                held.first().is_some_and(|(.., until_ms)| *until_ms <= leader.now_ms)
            });
            for group in overdue.map(|(group, _)| group.clone()).collect::<Vec<_>>() {
                self.release(shard, &group, cx);
            }
            for (group, timeout) in timeouts {
                let entry = Entry { group, timeout: Some(timeout), ..Entry::default() };
                self.propose(shard, Origin::Own(()), entry, cx);
            }
        }
        // A replica that was removed has answered none of its reads.
        self.awaiting.retain(|_, (shard, _)| self.shards.get(*shard).is_some());
    }
}

/// The cluster's time, if it is known and all members keep a journal.
fn journal_time(cx: &Context<'_>) -> Option<u64> {
    cx.host.cluster_time().filter(|_| cx.host.root().level >= JOURNAL_LEVEL).map(|it| it.0)
}

/// The member that has sent a command.
fn sender(command: &Command) -> Option<&str> {
    let who = match command {
        Command::Join(join) => &join.who,
        Command::Beat(beat) => &beat.membership.who,
        Command::AwaitJoin(who) => who,
        Command::Sync(sync) => &sync.membership.who,
        Command::Commit(commit) => &commit.membership.who,
        Command::Stage(stage) => &stage.commit.membership.who,
        Command::Heartbeat(membership) | Command::AwaitAssignment(membership) => &membership.who,
        _ => return None,
    };
    Some(&who.member)
}
