//! The partitions of one event loop: requests, long polls, and the entries that leaders propose by themselves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_kafka_catalog::{
    ClusterSettings, FeedDirectory, SettingValues, SettingsDirectory, TopicDirectory,
};
use quorate_kafka_groups::transactions::{Producer, Ticket};
use quorate_kafka_wire::batch::set_log_append_time;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::router::{Access, Origin, Replies};
use quorate_multiraft::{
    Config, Context, Event, Failure, Fill, Host, Replica, SURVEY_TICKS, TypedShards, Volumes,
    first_marker,
};
use quorate_raft::{Membership, Term};

use crate::batch::Batch;
use crate::copies::Copied;
use crate::entry::{Append, Change, Entry, Settle, Trim};
use crate::feeds::{Deliver, Delivery};
use crate::overdraft::Overdraft;
use crate::partition::Question;
use crate::replica_waits::ReplicaWaits;
use crate::settings::Settings;
use crate::store::{STEP_BYTES_MAX, STEPS_LEVEL};
use crate::waits::Waits;
use crate::{
    Command, FarTimestamps, Partition, Query, Refusal, Reply, Request, Routed, Volume, followers,
    retention,
};

/// A partition with so many segments begins a new one only when the last is full. Each checkpoint lists them all.
const TIMED_SEGMENTS_MAX: usize = 4_096;
/// The longest long poll. The caller may be gone long before.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The term of a partition's first leader, unless the first election fails.
const FIRST_TERM: Term = Term(2);
/// How long a client waits for a former leader's answer: the default of `request.timeout.ms`.
const FORMER_LEADER_WITHIN: Duration = Duration::from_secs(30);

type Answer = Result<Reply, Failure>;

/// The partitions on one event loop.
pub struct Partitions {
    /// The replicas.
    pub shards: TypedShards<Partition>,
    /// The clients' ids of the requests that replicas have accepted.
    clients: SortedMap<RequestId, RequestId>,
    answers: VecDeque<(RequestId, Answer)>,
    waits: Waits,
    replica_waits: ReplicaWaits,
    /// The partitions that had an open transaction lately.
    transacting: SortedSet<GroupId>,
    /// The trims and compactions in flight.
    maintenance: SortedMap<GroupId, RequestId>,
    /// The settings of all partitions, and the directory that they are from.
    settings: (SortedMap<GroupId, Arc<Settings>>, Arc<Directory>),
    /// The settings for the cluster that this node was started with.
    own_settings: SettingValues,
    /// The first producer id that this directory has not given out.
    next_producer: i64,
    /// The cluster time at the last tick or request, for the requests of other nodes.
    now: Option<UnixMillis>,
    overdraft: Overdraft,
}

impl Partitions {
    /// Begins without replicas: see [`TypedShards::new`].
    pub fn new(config: Config, own_settings: SettingValues, volumes: Volumes<Volume>) -> Self {
        let mutants = config.mutants();
        Partitions {
            shards: TypedShards::new(config, mutants, volumes),
            clients: SortedMap::new(),
            answers: VecDeque::new(),
            waits: Waits::default(),
            replica_waits: ReplicaWaits::default(),
            transacting: SortedSet::new(),
            maintenance: SortedMap::new(),
            settings: Default::default(),
            own_settings,
            next_producer: 0,
            now: None,
            overdraft: Overdraft::default(),
        }
    }

    /// Takes a request. [`Partitions::run`] gives exactly one answer to it. Appends take effect in the order of the calls.
    pub fn ask(&mut self, id: RequestId, request: Request, now: UnixMillis, cx: &mut Context<'_>) {
        self.now = Some(now);
        let answer = match request {
            Request::Routed(group, command) => {
                let bytes = if let Routed::Deliver(it) = &command { it.batch.len() } else { 0 };
                let timeout = self.shards.config().raft.request_timeout
                    * quorate_raft::Config::timeouts_for(bytes);
                self.shards.send((id, group), command, timeout, cx);
                Ok(None)
            }
            Request::Tickets(all) => {
                let tickets = all.iter().map(|(group, producer)| self.ticket(*group, *producer));
                Ok(Some(Reply::Tickets(tickets.collect())))
            }
            Request::Partition(group, command) => self.execute(id, group, command, now, cx),
            Request::Peek(fetches) => {
                let replies = fetches.iter().map(|(group, fetch)| self.peek(*group, fetch));
                Ok(Some(Reply::Peeked(replies.collect())))
            }
            Request::ChooseFollowers(all) => {
                let chosen =
                    all.iter().map(|(group, it)| followers::choose(&mut self.shards, *group, it));
                Ok(Some(Reply::Followers(chosen.collect())))
            }
            Request::Wait { ends, timeout } => self.wait(id, &ends, timeout),
        };
        self.answers.extend(answer.transpose().map(|answer| (id, answer)));
    }

    /// How many requests wait for a replica. Long polls do not count.
    pub fn in_flight(&self) -> usize {
        self.clients.len()
    }

    /// When each local replica with records has got its last one.
    pub fn append_times(&self) -> impl Iterator<Item = UnixMillis> {
        let last = self.shards.iter().filter_map(|(_, it)| it.state.volume.log().segments.last());
        last.map(|it| UnixMillis(it.span.last_time_ms))
    }

    /// The transactions whose marker is in doubt, with the partitions that are led from here.
    pub fn doubts(&self) -> Vec<(GroupId, Ticket)> {
        let mut doubts = Vec::new();
        for &group in &self.transacting {
            let Some(replica) = self.shards.get(group).filter(|it| it.raft.is_leader()) else {
                continue;
            };
            let log = replica.state.volume.log();
            doubts.extend(
                self.now.into_iter().flat_map(|now| log.doubts(now.0)).map(|it| (group, it)),
            );
        }
        doubts
    }

    /// Handles events until a client is to be answered. The node repeats this at the end of each step until there is none.
    pub fn run(&mut self, cx: &mut Context<'_>) -> Option<(RequestId, Answer)> {
        while self.answers.is_empty() {
            match self.shards.next_event(cx)? {
                Event::Wanted { group, initial_members } => self.create(group, initial_members, cx),
                Event::Request { group, origin, command } => self.serve(group, origin, command, cx),
                Event::Finished((client, _), result) => {
                    self.answers
                        .push_back((client, result.and_then(|it| it.ok_or(Failure::Unknown))));
                }
                Event::Stepped(group) => self.after_step(group, cx),
                Event::Transfer(group, to) => {
                    self.shards.with(group, cx, |replica, cx| replica.transfer_leadership(to, cx));
                }
                Event::Tick(group) => {
                    if let Some(replica) = self.shards.get(group) {
                        let is_read = replica.raft.is_leader()
                            || followers::serving(&self.shards, group).is_some();
                        replica.state.volume.folder.set_cached(is_read);
                        if replica.state.volume.log().has_open_transactions() {
                            self.transacting.insert(group);
                        }
                    }
                    if cx.host.root().level >= STEPS_LEVEL
                        && let Some(replica) = self.shards.get_mut(group)
                    {
                        replica.state.volume.allow_steps();
                    }
                }
            }
        }
        self.answers.pop_front()
    }

    /// Does the regular work, after each [`Timer::Tick`](quorate_multiraft::Timer::Tick).
    pub fn tick(&mut self, now: UnixMillis, far: FarTimestamps, cx: &mut Context<'_>) {
        self.now = Some(now);
        let overdue = self.waits.end_overdue(self.shards.ticks());
        self.answers.extend(overdue.into_iter().map(|id| (id, Ok(Reply::Waited))));
        for group in self.replica_waits.groups() {
            self.replica_waits.end_due(group, &self.shards, &mut self.answers);
        }
        // A replica that was removed answers none of its requests.
        let lost = self.clients.extract_if(.., |id, _| self.shards.origin(*id).is_none());
        self.answers.extend(lost.map(|(_, client)| (client, Err(Failure::Unknown))));
        if self.shards.ticks().is_multiple_of(SURVEY_TICKS) {
            self.transacting.retain(|group| {
                self.shards
                    .get(*group)
                    .is_some_and(|it| it.state.volume.log().has_open_transactions())
            });
            self.waits.groups().into_iter().for_each(|group| self.end_waits(group));
            self.overdraft.survey(&self.shards);
            self.maintenance.retain(|_, id| self.shards.origin(*id).is_some());
            let mut groups = self.shards.surveyed().to_vec();
            groups.retain(|group| self.shards.get(*group).is_some());
            groups.into_iter().for_each(|group| self.survey(group, now, far, cx));
        }
    }

    /// The replica here, if it leads. One that is removing itself would not learn the outcome of a write.
    fn leader(&self, group: GroupId) -> Option<&Replica<Partition>> {
        let me = self.shards.config().raft.me;
        let replica = self.shards.get(group).filter(|_| self.shards.can_serve(group, Access::Read));
        replica.filter(|it| it.raft.membership().members.contains_key(&me))
    }

    /// Whether no client can still have a batch in flight to a former leader. A later batch must not overtake that one.
    fn has_led_for_long(&self, group: GroupId) -> bool {
        let Some(Replica { raft, state, .. }) = self.leader(group) else { return false };
        let (term, since) = state.led_since;
        let ticks = u32::try_from(self.shards.ticks().saturating_sub(since)).unwrap_or(u32::MAX);
        let is_long = self.shards.config().tick_interval * ticks >= FORMER_LEADER_WITHIN;
        raft.term() <= FIRST_TERM
            || raft.membership().members.len() == 1
            || (term == raft.term() && is_long)
    }

    /// The replica here, if it leads, or else if it may serve consumers as a follower.
    fn serving(&self, group: GroupId, allows_follower: bool) -> Option<&Replica<Partition>> {
        let follower = || followers::serving(&self.shards, group).filter(|_| allows_follower);
        self.leader(group).or_else(follower)
    }

    fn settings(&mut self, group: GroupId, host: &Host) -> Option<Settings> {
        let directory = host.directory();
        if self.settings.1.version != directory.version {
            let earlier = std::mem::replace(&mut self.settings.1, directory.clone());
            for shard in earlier.partitioned_unlike(directory).into_iter().flat_map(|it| &it.shards)
            {
                self.settings.0.remove(&shard.group());
            }
            let changed = match directory.settings_record() == earlier.settings_record() {
                true => directory.partitioned_unlike(&earlier),
                false => directory.partitioned().collect(),
            };
            let cluster = ClusterSettings::for_leader(directory, &self.own_settings);
            for topic in changed.into_iter().filter(|it| it.kind() == Kind::TOPIC) {
                let mut with_defaults = topic.clone();
                with_defaults.record_mut().settings = cluster.of_topic(topic);
                let settings = Arc::new(Settings::of(&with_defaults));
                self.settings
                    .0
                    .extend(topic.shards.iter().map(|it| (it.group(), settings.clone())));
            }
            self.next_producer =
                directory.take_producer_ids(0).1.start.try_into().unwrap_or(i64::MAX);
        }
        // The settings in an old directory could delete records that are to be kept.
        self.settings.0.get(&group).map(|it| **it).filter(|_| !self.shards.is_behind(host))
    }

    /// The settings for an entry that adds a batch.
    fn settings_to_append(&mut self, group: GroupId, host: &Host) -> Option<Settings> {
        let mut settings = self.settings(group, host)?;
        if self.shards.get(group)?.state.volume.log().segments.len() >= TIMED_SEGMENTS_MAX {
            settings.segment_ms = u64::MAX;
        } else if settings.compaction.is_some() {
            // A step of compaction needs room for a whole segment.
            settings.segment_bytes = settings.segment_bytes.min(STEP_BYTES_MAX);
        }
        Some(settings)
    }

    /// A deposed leader may give an old ticket. The append is then refused.
    fn ticket(&self, group: GroupId, producer: Producer) -> Option<Ticket> {
        let replica = self.leader(group).filter(|it| it.has_caught_up())?;
        replica.state.volume.log().ticket_of(producer)
    }

    /// Executes a command that the router has brought. A full disk takes markers too, or nothing could be trimmed.
    fn serve(&mut self, group: GroupId, origin: Origin<()>, command: Routed, cx: &mut Context<'_>) {
        let settings = self.settings_to_append(group, cx.host);
        let (Some(settings), Some(now), Some(leader)) = (settings, self.now, self.leader(group))
        else {
            return self.shards.answer(group, origin, Err(Failure::Unavailable), cx);
        };
        let (Settings { segment_bytes, segment_ms, .. }, next_producer) =
            (settings, self.next_producer);
        let change = match command {
            Routed::Settle(verdict) => {
                Change::Settle(Settle { verdict, segment_bytes, segment_ms, next_producer })
            }
            Routed::Recall(ticket) => Change::Recall(ticket),
            Routed::Cursor(source) => {
                let reply =
                    leader.has_caught_up().then(|| Some(leader.state.volume.log().cursor(source)));
                return self.shards.answer(group, origin, reply.ok_or(Failure::Unavailable), cx);
            }
            Routed::Deliver(delivery) => {
                if leader.is_full() && !self.admit_while_full(group, &delivery, cx.host) {
                    return self.shards.answer(group, origin, Err(Failure::NoSpace), cx);
                }
                Change::Deliver(Deliver::new(delivery, &settings, now))
            }
        };
        let id = self.shards.accept(group, origin);
        let payload = Entry { time_ms: now.0, change: Some(change) }.to_bytes();
        self.shards.propose(group, id, payload, Replies::Applied, cx);
    }

    /// A full partition takes records only from a feed for which a compaction waits.
    fn admit_while_full(&mut self, group: GroupId, delivery: &Delivery, host: &Host) -> bool {
        delivery.batch.is_empty()
            || (host.directory().is_awaited_by_compaction(delivery.source.feed)
                && self.overdraft.admit(group, delivery.batch.len() as u64, &self.shards))
    }

    /// Answers a fetch from the applied records, which never change. Only a read index shows that an offset is beyond the end.
    fn peek(&mut self, group: GroupId, command: &Command) -> Option<Reply> {
        let Command::Fetch { offset, bytes_max, leader_epoch, allows_follower } = *command else {
            return None;
        };
        if allows_follower {
            followers::note_fetch(&mut self.shards, group);
        }
        let replica = self.serving(group, allows_follower).filter(|it| it.has_caught_up())?;
        let query = Query::new(Question::Fetch { offset, bytes_max }, leader_epoch, &replica.raft);
        let mutants = self.shards.config().mutants();
        if mutants.has("follower_serves_its_whole_log")
            && !query.is_leader
            && offset == replica.state.end_offset()
        {
            return Some(followers::fetch_uncommitted(replica, offset));
        }
        if mutants.has("follower_judges_the_range") && !query.is_leader {
            return Some(replica.state.answer(&Query { is_leader: true, ..query }));
        }
        let reply = (offset <= replica.state.end_offset()).then(|| replica.state.answer(&query))?;
        self.shards.get_mut(group)?.work.add_requests(1);
        Some(reply)
    }

    /// Returns the reply, unless it comes later.
    fn execute(
        &mut self,
        client: RequestId,
        group: GroupId,
        command: Command,
        now: UnixMillis,
        cx: &mut Context<'_>,
    ) -> Result<Option<Reply>, Failure> {
        if let Some(reply) = self.peek(group, &command) {
            return Ok(Some(reply));
        }
        let settings = self.settings_to_append(group, cx.host);
        let (ticket, begins_at_zero) = match command {
            Command::AppendInTransaction { ticket, begins_at_zero, .. } => {
                (Some(ticket), begins_at_zero)
            }
            Command::AppendAnywhere(_, ticket) => (ticket, false),
            _ => (None, false),
        };
        let begins_anywhere =
            matches!(command, Command::AppendAnywhere(..)) && self.has_led_for_long(group);
        let allows_follower = matches!(command, Command::Fetch { allows_follower: true, .. });
        let Some(replica) = self.serving(group, allows_follower) else {
            // The search for hanging transactions asks one broker about all its replicas.
            let follower = self
                .shards
                .get(group)
                .filter(|it| it.leader().is_some() && it.why_unusable().is_none());
            let asked = follower.filter(|_| matches!(command, Command::Producers));
            return asked.map(|it| Some(it.state.producers())).ok_or(Failure::Unavailable);
        };
        let (question, leader_epoch) = match command {
            Command::Append(_)
            | Command::AppendInTransaction { .. }
            | Command::AppendAnywhere(..)
                if replica.is_full() =>
            {
                return Err(Failure::NoSpace);
            }
            Command::Append(batch)
                if self.shards.config().mutants().has("fences_producers_only_before_proposing")
                    && Batch::header_of(&batch).is_some_and(|it| {
                        let producers = &replica.state.volume.log().producers;
                        producers.is_fenced(it.producer_id, it.producer_epoch.into())
                    }) =>
            {
                return Ok(Some(Reply::Refused(Refusal::InvalidProducerEpoch)));
            }
            Command::Append(batch)
            | Command::AppendInTransaction { batch, .. }
            | Command::AppendAnywhere(batch, _) => {
                let settings = settings.ok_or(Failure::Unavailable)?;
                let Some(append) = prepare((batch, ticket), &settings, self.next_producer, now)
                else {
                    return Ok(Some(Reply::Refused(Refusal::InvalidRecord)));
                };
                let append = Append { begins_at_zero, begins_anywhere, ..append };
                let id = self.propose(group, Change::Append(append), now, cx);
                self.clients.insert(id, client);
                return Ok(None);
            }
            Command::Copy(_) if replica.is_full() => return Err(Failure::NoSpace),
            Command::Copy(stretch) => {
                let settings = settings.ok_or(Failure::Unavailable)?;
                let copied = Copied::new(stretch, &settings, self.next_producer);
                let id = self.propose(group, Change::Copy(copied), now, cx);
                self.clients.insert(id, client);
                return Ok(None);
            }
            Command::AwaitReplicas(count) => {
                let committed = (group, replica.raft.commit());
                self.shards.get_mut(group).into_iter().for_each(|it| it.raft.spare_no_follower());
                self.replica_waits.add(client, committed, count, &self.shards);
                self.replica_waits.end_due(group, &self.shards, &mut self.answers);
                return Ok(None);
            }
            Command::DeleteRecords(offset) => {
                let id = self.propose(group, Change::Trim(Trim { offset }), now, cx);
                self.clients.insert(id, client);
                return Ok(None);
            }
            Command::Fetch { offset, bytes_max, leader_epoch, .. } => {
                (Question::Fetch { offset, bytes_max }, leader_epoch)
            }
            Command::ListOffset { target, leader_epoch } => {
                (Question::Offset(target), leader_epoch)
            }
            Command::EpochEnd { epoch, leader_epoch } => (Question::EpochEnd(epoch), leader_epoch),
            Command::Producers => (Question::Producers, -1),
        };
        let query = Query::new(question, leader_epoch, &replica.raft);
        if self.shards.config().mutants().has("reads_without_an_index") {
            return Ok(Some(replica.state.answer(&query)));
        }
        let id = self.shards.accept(group, Origin::Own(()));
        self.clients.insert(id, client);
        self.shards.read(group, id, query, cx);
        Ok(None)
    }

    fn propose(
        &mut self,
        group: GroupId,
        change: Change,
        now: UnixMillis,
        cx: &mut Context<'_>,
    ) -> RequestId {
        self.shards.get_mut(group).into_iter().for_each(|it| it.work.add_requests(1));
        let id = self.shards.accept(group, Origin::Own(()));
        let payload = Entry { time_ms: now.0, change: Some(change) }.to_bytes();
        self.shards.propose(group, id, payload, Replies::Applied, cx);
        id
    }

    fn wait(
        &mut self,
        client: RequestId,
        ends: &[(GroupId, i64)],
        timeout: Duration,
    ) -> Result<Option<Reply>, Failure> {
        if ends.iter().any(|(group, known)| self.end_for_waits(*group) > *known) {
            return Ok(Some(Reply::Waited));
        }
        let ticks = timeout.min(WAIT_MAX).div_duration_f64(self.shards.config().tick_interval);
        let last_tick = self.shards.ticks() + ticks.ceil() as u64 + 1;
        self.waits.add((last_tick, client), ends).then_some(None).ok_or(Failure::Overloaded)
    }

    /// The end offset of a partition, or one that ends all long polls if it is not served here.
    fn end_for_waits(&self, group: GroupId) -> i64 {
        self.serving(group, true).map_or(i64::MAX, |it| it.state.end_offset())
    }

    fn end_waits(&mut self, group: GroupId) {
        if !self.waits.is_watched(group) {
            return;
        }
        let ended = self.waits.end_below(group, self.end_for_waits(group));
        self.answers.extend(ended.into_iter().map(|id| (id, Ok(Reply::Waited))));
    }

    fn create(&mut self, group: GroupId, members: Option<Arc<Membership>>, cx: &mut Context<'_>) {
        let epoch_base = cx.host.directory().shard(group).map_or(0, |shard| shard.epoch_base());
        let fill = members.map(|members| -> Fill<Volume> {
            Box::new(move |volume| volume.initialize(&first_marker(members), epoch_base))
        });
        // After an error the event comes again.
        self.shards.create(group, fill, cx).ok();
    }

    fn after_step(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let ticks = self.shards.ticks();
        let answers = self.shards.get_mut(group).map(|replica| {
            if replica.raft.is_leader() && replica.state.led_since.0 != replica.raft.term() {
                replica.state.led_since = (replica.raft.term(), ticks);
            }
            followers::spread_commit(replica, cx);
            replica.state.volume.folder.set_only_copy(replica.is_only_copy());
            replica.state.volume.note_logged(replica.raft.durable_index());
            std::mem::take(replica.answers())
        });
        for (id, result) in answers.into_iter().flatten() {
            let is_routed = matches!(self.shards.origin(id), Some(Origin::Router(_)));
            self.shards.finish(id, if is_routed { result.clone() } else { Ok(None) }, cx);
            let answer = result.and_then(|reply| reply.ok_or(Failure::Unavailable));
            self.answers.extend(self.clients.remove(&id).map(|client| (client, answer)));
        }
        if self.shards.config().mutants().has("refuses_after_proposing")
            && self.leader(group).is_none()
        {
            let clients = std::mem::take(&mut self.clients).into_values();
            self.answers.extend(clients.map(|client| (client, Err(Failure::Unavailable))));
        }
        self.end_waits(group);
        self.replica_waits.end_due(group, &self.shards, &mut self.answers);
    }

    /// Wakes a replica whose readers have met damage, and proposes what is due in a partition that is led from here.
    fn survey(
        &mut self,
        group: GroupId,
        now: UnixMillis,
        far: FarTimestamps,
        cx: &mut Context<'_>,
    ) {
        if self.shards.get(group).is_some_and(|it| it.state.volume.damage().is_some()) {
            self.shards.wake(group);
        }
        let Some(mut settings) = self.settings(group, cx.host) else { return };
        let leader = self.leader(group).filter(|it| it.has_caught_up());
        if let Some(rules) = &mut settings.compaction {
            rules.is_urgent = leader.is_some_and(|it| it.is_full());
            rules.may_roll = cx.host.root().level >= STEPS_LEVEL;
        }
        let idle = leader
            .filter(|_| !self.maintenance.contains_key(&group) && cx.host.held_time().is_none());
        match idle.and_then(|it| retention::due(it.state.volume.log(), &settings, far, now.0)) {
            Some(Change::Trim(trim))
                if self.shards.config().mutants().has("trims_without_the_log") =>
            {
                let replica = self.shards.get_mut(group);
                replica.map(|it| it.state.volume.change(|log, _| log.trim(trim.offset)));
            }
            Some(change) => {
                let id = self.propose(group, change, now, cx);
                self.maintenance.insert(group, id);
            }
            None => {}
        }
    }
}

/// The entry for a batch; none if the batch cannot be appended.
fn prepare(
    (mut batch, ticket): (Bytes, Option<Ticket>),
    settings: &Settings,
    next_producer: i64,
    now: UnixMillis,
) -> Option<Append> {
    let header = Batch::header_of(&batch).filter(|it| !it.is_control())?;
    let producer = Producer { id: header.producer_id, epoch: header.producer_epoch.into() };
    if header.is_transactional().then_some(producer) != ticket.map(|it| it.producer) {
        return None;
    }
    if settings.has_append_time {
        let mut stamped = Vec::from(batch);
        set_log_append_time(&mut stamped, now.0.try_into().ok()?).ok()?;
        batch = stamped.into();
    }
    let Settings { segment_bytes, segment_ms, first_new_producer, .. } = *settings;
    Some(Append {
        batch,
        segment_bytes,
        segment_ms,
        first_new_producer,
        next_producer,
        ticket,
        begins_at_zero: false,
        begins_anywhere: false,
    })
}
