//! Single faults that a node must live with, each as a short script with the mutant that it catches.

mod archive;
mod checks;
mod deferral;
mod fences;
mod foreign_disks;
mod reshaping;
mod script;
mod slow_members;

use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, UnixMillis};
use quorate_duties::event_loops::GetVotes;
use quorate_duties::event_loops::Propose;
use quorate_duties::root_calls::{ChangeMembers, ChangePlacement};
use quorate_kafka_catalog::{FeedDirectory, FeedEntry, NewTopic, TopicDirectory};
use quorate_node::Config;
use quorate_node::directory::{PlacementChange, ShardEntry};
use quorate_node::service::{Alarm, MemberChange, NodeResponse};
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::{Command, Reply};
use quorate_redis_duties::CreateSlots;
use quorate_redis_duties::SlotCommand;
use quorate_redis_duties::SplitSlots;
use quorate_redis_eventual::machine::{self, Request};
use quorate_redis_eventual::{AskMachine, DeclarationStep};
use quorate_redis_eventual::{EventualPrefix, EventualSettings, PrefixDirectory};

use crate::members;
use crate::replicas::Replicas;
pub use archive::ARCHIVE_SCENARIOS;
pub use foreign_disks::FOREIGN_DISK_SCENARIOS;
use script::{Stage, Step};

/// A fault, and what must hold.
pub struct Scenario {
    /// The deliberate bug that it catches.
    pub mutant: &'static str,
    /// The step that the bug prevents, or words of the rule that it breaks.
    pub broken_step: &'static str,
    nodes: usize,
    configure: fn(&mut Config),
    steps: &'static [Step],
}

/// The scenarios that are in no other list.
pub const SCENARIOS: [Scenario; 15] = [
    Scenario::of("leads_with_a_full_disk", 3, |_| {}, FULL_DISK),
    Scenario::of(
        "is_ready_without_its_keys",
        3,
        |it| it.settings.change(|EventualSettings(it)| it.page_elements = 1),
        NEW_DISK,
    ),
    Scenario::of("keeps_the_given_replica_counts", 5, |it| it.placement.interval /= 4, TWO_OF_FIVE),
    Scenario::of("waits_for_fences_and_locks_in_turn", 3, |_| {}, fences::WHOLE_SHARD_WRITE),
    Scenario::of("shows_an_expiry_without_the_log", 3, |_| {}, SEEN_EXPIRY),
    Scenario::of("repairs_no_shard_with_a_planned_split", 4, give_up_soon, DEATH_IN_A_SPLIT),
    Scenario::of("defers_beyond_a_call", 3, deferral::defer, deferral::STALE_READ),
    Scenario::of("defers_beside_a_watch", 3, deferral::defer, deferral::WATCH),
    Scenario::of("defers_beside_a_request", 3, deferral::defer, deferral::WAITING_READ),
    Scenario::of("trusts_the_reads_before_a_removal", 5, |_| {}, checks::NEEDED_MEMBER),
    Scenario::of("trusts_its_own_digest", 3, |it| it.flush_entries = 1, checks::CHANGED_REPLICA),
    Scenario::of("leads_while_impaired", 3, slow_members::be_patient, slow_members::FAR_LEADER),
    Scenario::of("ignores_pauses", 3, slow_members::be_patient, slow_members::FREEZING_LEADER),
    Scenario::of("blames_without_comparing", 3, slow_members::be_patient, slow_members::ALL_SLOW),
    Scenario::of("ends_although_it_is_needed", 5, slow_members::be_patient, slow_members::NEEDED),
];

/// The scenarios of merges, and of moves between event loops.
pub const RESHAPING_SCENARIOS: [Scenario; 3] = [
    Scenario::of("leaves_a_shard_frozen", 3, |_| {}, reshaping::ABANDONED_MERGE),
    Scenario::of("merges_without_the_last_writes", 3, |_| {}, reshaping::MERGE),
    Scenario::of("serves_after_a_loop_move", 3, |_| {}, reshaping::LOOP_MOVES),
];

/// The first shard of a cluster.
const SHARD: GroupId = GroupId(1024);
const EVENTUAL_KEYS: u64 = 30;
const LOCK: &str = "lock";
const LOCK_MS: u32 = 5_000;

const FULL_DISK: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("the balancer is off", stop_balancer),
    ("the leader is known", choose_leader),
    ("the leader's disk is full", |it| {
        let (node, alarm) = (it.notes.victim, Alarm::DiskFull);
        let change = MemberChange::SetAlarm { node, alarm, is_raised: true };
        it.ask_leader(ChangeMembers(change).into());
        it.notes.answer.as_ref().and_then(NodeResponse::reply::<ChangeMembers>).is_some()
    }),
    ("another node leads", |it| leader_of(SHARD, it).is_some_and(|node| node != it.notes.victim)),
];

const NEW_DISK: &[Step] = &[
    ("a prefix is eventual", |it| {
        let directory = it.directory();
        let change = match directory.eventual_overlap(b"e") {
            None => DeclarationStep::Declare(EventualPrefix::new("e".into(), [3, 2, 3])),
            Some(pending) => DeclarationStep::Decide(pending.clone(), true),
        };
        it.ask_leader(change.into());
        directory.eventual().is_some_and(|keys| keys.active().count() == 1)
    }),
    ("keys are written", |it| {
        if let Some(answer) = it.notes.answer.take() {
            it.notes.count += u64::from(matches!(answer.reply::<AskMachine>(), Some(Ok(_))));
        }
        let (key, now) = (format!("e{}", it.notes.count).into(), now(it));
        let request = Request::Key { key, command: machine::Command::Set("v".into()), now };
        it.ask(NodeId(1), AskMachine(request).into());
        it.notes.count == EVENTUAL_KEYS
    }),
    ("a disk is replaced", |it| {
        it.wipe(NodeId(2));
        true
    }),
    ("the node is down", |it| it.clients.cluster().state(NodeId(2)).is_none()),
    ("the node is ready", |it| {
        it.ask(NodeId(2), GetVotes { directory_version: 1 }.into());
        let machine = it.clients.cluster().state(NodeId(2)).and_then(Replicas::eventual);
        it.notes.count = machine.map_or(0, |it| it.stats().elements);
        let votes = it.notes.answer.as_ref().and_then(NodeResponse::reply::<GetVotes>);
        votes.is_some_and(|votes| votes.missing.is_empty())
    }),
    ("it had its keys by then", |it| it.notes.count >= EVENTUAL_KEYS),
];

const TWO_OF_FIVE: &[Step] = &[
    ("there are coordinators, a topic with two replicas, and a feed", |it| {
        let (directory, root) = (it.directory(), it.root());
        let topic = |name: &str, replicas| NewTopic {
            name: name.into(),
            partitions: 1,
            replicas,
            settings: [].into(),
        };
        let next = match directory.keyspaces().count() {
            0 => directory.create_coordinators(1, &root).ok(),
            1 => directory.create_topic(&topic("pair", 2), [1; 16], &root).ok(),
            2 => directory.create_topic(&topic("feed", 3), [2; 16], &root).ok(),
            _ => directory.successor().with_feed("feed", &FeedEntry::default()).ok().map(|it| it.0),
        };
        next.into_iter().for_each(|next| it.ask_leader(Propose(next).into()));
        directory.feeds().count() == 1
    }),
    ("five seconds pass", |it| it.clients.now().since_start() > Duration::from_secs(5)),
    ("the balancer has made its copies", |it| {
        it.directory().keyspaces().all(|keyspace| {
            let count = keyspace.replicas as usize;
            keyspace.shards.iter().all(|shard| !shard.is_moving() && shard.nodes().count() == count)
        })
    }),
    ("a replica of the topic, and one of the feed die", |it| {
        let directory = it.directory();
        let nodes = |name| directory.topic(name).into_iter().flat_map(|it| it.shards[0].nodes());
        let (of_pair, of_feed) = (Vec::from_iter(nodes("pair")), nodes("feed"));
        let victims = of_feed.filter(|node| !of_pair.contains(node)).take(1).chain([of_pair[0]]);
        victims.for_each(|node| it.kill(node));
        it.notes.count = now(it).0;
        true
    }),
    ("two seconds pass", |it| now(it).0 > it.notes.count + 2_000),
    ("all shards have leaders", |it| {
        it.directory().placed().all(|shard| leader_of(shard.group(), it).is_some())
    }),
];

const SEEN_EXPIRY: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("a client has a lock", |it| {
        let acquire = Lock::Acquire { key: LOCK.into(), owner: "owner".into(), ms: LOCK_MS };
        let reply = ask_shard(NodeId(1), Extended::Lock(acquire).into(), 0, it);
        let Some(Reply::Integer(token)) = reply else { return false };
        it.notes.count = token.unsigned_abs();
        true
    }),
    ("the leader is known", choose_leader),
    ("the leader, whose clock is ahead, finds the lock expired and dies", |it| {
        let exists = Command::Exists { keys: vec![LOCK.into()] };
        let is_gone = ask_shard(it.notes.victim, exists, LOCK_MS, it) == Some(Reply::Integer(0));
        if is_gone {
            it.kill(it.notes.victim);
        }
        is_gone
    }),
    ("the next leader has answered an extension", |it| {
        let extend = Lock::Extend { key: LOCK.into(), token: it.notes.count, ms: LOCK_MS };
        let survivor = NodeId(it.notes.victim.0 % 3 + 1);
        let Some(reply) = ask_shard(survivor, Extended::Lock(extend).into(), 0, it) else {
            return false;
        };
        it.notes.count = u64::from(reply != Reply::Integer(0));
        true
    }),
    ("it has refused the extension", |it| it.notes.count == 0),
];

const DEATH_IN_A_SPLIT: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("three seconds pass", |it| it.clients.now().since_start() > Duration::from_secs(3)),
    ("a follower loses its disk", |it| {
        let (directory, leader) = (it.directory(), leader_of(SHARD, it));
        let Some(node) = directory.shards()[0].nodes().find(|node| Some(*node) != leader) else {
            return false;
        };
        it.notes.victim = node;
        it.wipe(node);
        true
    }),
    ("it dies before it has its vote back", |it| {
        let shard = members::committed(SHARD, &it.clients.cluster());
        let has_no_vote = shard.is_some_and(|shard| !shard.is_voter(it.notes.victim));
        if has_no_vote {
            it.kill(it.notes.victim);
        }
        has_no_vote
    }),
    ("a split is planned", |it| {
        it.ask_leader(SplitSlots { group: SHARD, at: None }.into());
        it.directory().planned().count() == 1
    }),
    ("both halves have three live replicas", |it| {
        let is_whole = |shard: &ShardEntry| {
            let members = members::committed(shard.group(), &it.clients.cluster());
            !shard.is_at(it.notes.victim) && members.is_some_and(|it| it.voters().len() == 3)
        };
        it.directory().shards().iter().filter(|shard| is_whole(shard)).count() == 2
    }),
];

impl Scenario {
    const fn of(
        mutant: &'static str,
        nodes: usize,
        configure: fn(&mut Config),
        steps: &'static [Step],
    ) -> Self {
        Scenario { mutant, broken_step: steps[steps.len() - 1].0, nodes, configure, steps }
    }

    const fn breaking(self, rule: &'static str) -> Self {
        Scenario { broken_step: rule, ..self }
    }

    /// Runs it.
    ///
    /// # Errors
    /// The step that did not come about.
    pub fn run(&self, mutants: Mutants) -> Result<(), String> {
        script::run(self.nodes, mutants, self.configure, self.steps)
    }
}

fn give_up_soon(config: &mut Config) {
    config.placement.down_after = Duration::from_secs(1);
    config.placement.lost_after = Duration::from_secs(3);
}

fn create_shard(stage: &mut Stage<'_, '_>) -> bool {
    stage.ask_leader(CreateSlots { shards: 1, replicas: 3 }.into());
    leader_of(SHARD, stage).is_some()
}

fn stop_balancer(stage: &mut Stage<'_, '_>) -> bool {
    stage.ask_leader(ChangePlacement(PlacementChange::Balancing(false)).into());
    stage.directory().placement().is_some_and(|it| !it.is_balancing)
}

fn choose_leader(stage: &mut Stage<'_, '_>) -> bool {
    leader_of(SHARD, stage).inspect(|leader| stage.notes.victim = *leader).is_some()
}

fn leader_of(group: GroupId, stage: &Stage<'_, '_>) -> Option<NodeId> {
    let rafts = members::rafts(group, &stage.clients.cluster());
    rafts.into_iter().find(|(_, raft)| raft.is_leader()).map(|(node, _)| node)
}

fn now(stage: &Stage<'_, '_>) -> UnixMillis {
    UnixMillis(stage.clients.now().0 / 1_000_000)
}

/// Sends a command through a node whose clock is so far ahead, until it has a reply.
fn ask_shard(
    node: NodeId,
    command: Command,
    ahead_ms: u32,
    stage: &mut Stage<'_, '_>,
) -> Option<Reply> {
    if let Some(Ok(reply)) =
        stage.notes.answer.as_ref().and_then(NodeResponse::reply::<SlotCommand>)
    {
        return Some(reply.clone());
    }
    let (slot, at) = (command.slot()?, now(stage).after(ahead_ms.into()));
    stage.ask(node, SlotCommand { slot, command, at }.into());
    None
}
