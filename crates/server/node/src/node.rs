//! One event loop of a node as one state machine: the shards that it hosts, each a Raft group with a store.
//!
//! *Follow one write.* An API sends it to [`Node`] as a call. The call's handler checks the command, encodes it and proposes
//! it to the shard's Raft. Raft carries it to the leader, into the logs of a majority, and back as a committed entry. Every
//! replica applies the entry to its store. The node that was asked answers.

use std::sync::Arc;

use quorate_core::{GroupId, Input, NodeId, Out, Protocol, RequestId, SortedMap};
use quorate_duties::table::Responses;
use quorate_engine::EngineError;
use quorate_hosting::{CallTable, Found, Hosts, KeyspaceHost, Shards, Step};
use quorate_kv::request::Level;
use quorate_multiraft::activity::Observer;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{Context, Envelope, Groups, Host, ROOT, Record, Timer, member};
use quorate_raft::Raft;
use quorate_root::{Root, Roots};

use crate::changing::ChangeWatch;
use crate::loops::RootWatch;
use crate::service::{NodeRequest, NodeResponse};
use crate::standby::HeldReads;
use crate::{Config, Durable, calls, inputs, loops};

/// The names of all deliberate bugs that [`Config::raft`]'s mutants can switch on in this crate's own code.
pub const MUTANTS: &[&str] = &[
    "applies_twice_after_restart",
    "reads_without_waiting",
    "deaf_to_newer",
    "skips_unknown_command",
    "gives_up_good_state",
    "answers_without_state",
    "raises_level_for_most",
    "announcements_outlive_their_run",
    "goes_on_behind_newer_level",
    "raises_level_after_it_was_judged",
    "quiet_groups_keep_the_log",
    "misses_no_peer",
    "deposes_a_busy_leader",
];

/// One event loop of a node.
pub struct Node {
    host: Host,
    roots: Roots,
    keyspaces: Hosts,
    calls: CallTable,
    root_watch: RootWatch,
    change_watch: ChangeWatch,
    held_reads: HeldReads,
    answers: Responses,
}

impl Node {
    /// The replica of root, or of another group of the configuration.
    pub fn shard(&self, group: GroupId) -> Option<&Root> {
        self.roots.0.get(&group)
    }

    /// All such replicas.
    pub fn shards(&self) -> impl Iterator<Item = (GroupId, &Root)> {
        self.roots.0.iter().map(|(group, root)| (*group, root))
    }

    /// The keyspace of a type, if the node hosts it.
    pub fn keyspace<T: KeyspaceHost>(&self) -> Option<&T> {
        self.keyspaces.get()
    }

    /// The Raft members of all replicas.
    pub fn rafts(&self) -> impl Iterator<Item = &Raft> {
        let of_shards = self.keyspaces.shards().flat_map(Shards::iter).map(|(_, it)| it.raft());
        self.roots.0.values().map(Root::raft).chain(of_shards)
    }

    /// The Raft member of a group's replica.
    pub fn raft(&self, group: GroupId) -> Option<&Raft> {
        self.roots.raft(group).or_else(|| self.keyspaces.shards().find_map(|it| it.raft(group)))
    }

    /// How much the usable replicas have yet to apply of what is committed; 0 once they have caught up.
    pub fn backlog(&self) -> u64 {
        let roots = self.shards().filter(|(_, root)| root.why_unusable().is_none());
        let roots = roots.map(|(_, it)| it.raft().commit().0.saturating_sub(it.applied().0));
        roots.chain(self.keyspaces.shards().map(Shards::backlog)).sum()
    }

    /// What the replicas share.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Sets or removes the observer of the node's [activities](quorate_multiraft::activity).
    pub fn set_observer(&self, observer: Option<Observer>) {
        self.host.set_observer(observer);
    }

    /// Which shards there are, as far as this node knows.
    pub fn directory(&self) -> &Directory {
        self.host.directory()
    }

    /// Why a state could not be read when the node started, though no damage is known. It must not run then: it would give
    /// root's state up for another member's, and all members may have the same trouble.
    pub fn why_unread(&self) -> Option<&EngineError> {
        let root =
            self.shards().find_map(|(_, it)| it.failure().filter(|error| !error.is_damage()));
        root.or(self.why_shard_unread())
    }

    /// Why this node can never serve: root's state is damaged or missing, and there is no other replica. A shard in that
    /// state does not keep the rest from serving.
    pub fn why_unservable(&self) -> Option<String> {
        self.shards()
            .find_map(|(group, root)| Some(format!("shard {group}: {}", root.why_unservable()?)))
    }

    /// Why this node must stop: its version cannot apply what the cluster has agreed upon, or a shard from before its start
    /// [cannot be read](Node::why_unread).
    pub fn why_halted(&self) -> Option<String> {
        let unread = self.why_shard_unread().map(ToString::to_string);
        unread
            .or_else(|| self.shards().find_map(|(_, root)| root.why_halted()))
            .or_else(|| self.keyspaces.iter().find_map(KeyspaceHost::why_halted))
    }

    /// The cluster's feature level.
    pub fn level(&self) -> Level {
        self.shards().map(|(_, root)| root.store().level()).max().unwrap_or_default()
    }

    /// The volumes of a node that has stopped, to be flushed.
    pub fn into_volumes(self) -> Durable {
        let roots = self.roots.0.into_iter().map(|(group, root)| (group, root.into_engine()));
        let mut volumes = Durable::new(roots.collect());
        self.keyspaces.0.into_iter().for_each(|it| it.close(&mut volumes));
        volumes
    }

    /// Counts up whenever the members or their peer URLs change; 0 while there are no members.
    pub fn peers_version(&self) -> u64 {
        match self.shards().next() {
            Some((_, root)) => root.members_version(),
            None => self.host.members_version(),
        }
    }

    /// The members, and where their peers reach them.
    pub fn peer_urls(&self) -> SortedMap<NodeId, Vec<String>> {
        let newest = self.shards().next().map(|(_, root)| root.raft().membership());
        member::peer_urls(newest.unwrap_or(&self.host.root().members))
    }

    /// The number of messages that were invalid, or came for groups that are not here.
    pub fn nonsense(&self) -> u64 {
        self.host.invalid_inputs()
    }

    /// The number of messages that were of a kind which this version doesn't know.
    pub fn unread(&self) -> u64 {
        self.host.unread()
    }

    /// Why a shard from before the start cannot be read.
    fn why_shard_unread(&self) -> Option<&EngineError> {
        self.keyspaces.shards().find_map(Shards::why_unread)
    }

    /// Takes one input, if there is one, and lets all that it has begun go on as far as it can.
    fn take(&mut self, input: Option<Input<Self>>, out: &mut Out<'_, Self>) {
        let Node { host, roots, keyspaces, calls, root_watch, change_watch, held_reads, answers } =
            self;
        let is_tick = matches!(input, Some(Input::Fire(Timer::Tick)));
        let mut step = Step {
            id: RequestId(0),
            shard: ROOT,
            user: None,
            cx: Context::new(host, out),
            roots,
            answers,
        };
        let mut may_advance = true;
        match input {
            None => {}
            Some(Input::Deliver { from, mut message }) => {
                step.cx.host.hand_over(&keyspaces.owners(step.roots), from, &mut message);
                inputs::deliver(keyspaces, from, message, &mut step);
            }
            Some(Input::Fire(timer)) => inputs::fire(keyspaces, timer, &mut step),
            Some(Input::Ask { id, request })
                if step.cx.host.is_between_points()
                    && calls
                        .find(&request.body.call)
                        .is_some_and(|it| it.awaits_point(&request.body.call)) =>
            {
                held_reads.hold(id, request, step.answers);
            }
            Some(Input::Ask { id, request }) => {
                (step.id, step.shard, step.user) = (id, request.shard, request.user);
                let receivers = (&mut *keyspaces, &mut *root_watch, &mut *change_watch);
                may_advance = calls::handle(calls, receivers, request.body.call, &mut step);
            }
            Some(Input::Synced { upto }) => {
                step.cx.on_synced(&mut keyspaces.owners(step.roots), upto);
                keyspaces.iter_mut().for_each(|it| it.on_synced(upto, &mut step.cx));
            }
            Some(Input::Lost { peer }) => {
                step.cx.host.hand_over_loss(peer);
                inputs::lose(keyspaces, peer, &mut step);
            }
        }
        if may_advance {
            inputs::advance(keyspaces, &mut step);
        }
        if is_tick {
            change_watch.on_tick(keyspaces, &mut step);
            held_reads.tick(step.answers);
        }
        change_watch.end_step(&mut step);
        step.cx.end_step();
        loops::answer_polls(root_watch, host, out);
        answers.early.drain(..).for_each(|(id, answer)| out.reply_early(id, answer));
        answers.gated.drain(..).for_each(|(id, answer)| out.reply(id, answer));
    }
}

// `inline(never)` shortens builds: a crate reuses a dependency's copy of such a generic function. The tests of `quorate-trial`
// reuse the node of their library.
impl Protocol for Node {
    type Config = Config;
    type Message = Envelope;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Request = NodeRequest;
    type Response = NodeResponse;

    fn fold(durable: &mut Durable, number: u64, record: Record) {
        durable.logs.fold(number, record);
    }

    #[inline(never)]
    fn recover(config: &Config, mut durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let calls = calls::call_table(config.keyspaces);
        calls.check();

        let synced = out.persisted();
        let mut host =
            Host::start(Arc::new(config.of_host()), durable.groups(), &durable.logs, out)
                .with_layout(config.layout.clone());
        host.expect_clock_readings(config.has_clock_readings);
        host.repair_rate = config.repair_rate.clone();
        host.shard_elections = config.shard_elections.clone();
        let mut cx = Context::new(&mut host, out);
        let configs = (Arc::new(config.of_root()), Arc::new(config.of_root_replica()));
        let recover = |group: &GroupId| {
            let engine = durable.engines.remove(group).expect("a shard was given no engine");
            let log = durable.logs.groups.remove(group).unwrap_or_default();
            (*group, Root::recover(*group, configs.clone(), log, engine, &mut cx))
        };
        let roots = Roots(config.groups.iter().map(recover).collect());
        let mut found = Found::new(durable, synced);
        let open = config.keyspaces.0.iter().map(|it| it.open(config, &mut found, &mut cx));
        let keyspaces = Hosts(open.collect());

        let (root_watch, answers) = Default::default();
        let change_watch = ChangeWatch::new(config.upkeep_interval);
        let held_reads = HeldReads::new(config);
        let mut node =
            Node { host, roots, keyspaces, calls, root_watch, change_watch, held_reads, answers };
        node.take(None, out);
        node
    }

    #[inline(never)]
    fn step(&mut self, _: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        self.take(Some(input), out);
        while !self.host.is_between_points()
            && let Some((id, request)) = self.held_reads.release()
        {
            self.take(Some(Input::Ask { id, request }), out);
        }
    }

    fn view(&self) -> String {
        let roots = self.shards().map(|(group, root)| (group, root.view()));
        let shards =
            self.keyspaces.shards().flat_map(Shards::iter).map(|(group, it)| (group, it.view()));
        match &Vec::from_iter(roots.chain(shards))[..] {
            [(_, only)] => only.clone(),
            all => {
                Vec::from_iter(all.iter().map(|(group, view)| format!("{group} {view}"))).join("; ")
            }
        }
    }
}
