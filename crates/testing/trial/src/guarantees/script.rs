//! Runs a list of steps on a cluster without other faults. Each step is repeated until it is done.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::root_calls::Tick;
use quorate_node::directory::Directory;
use quorate_node::levels::LEVEL;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{Config, DEFAULT_GROUP, Node};
use quorate_raft::Membership;
use quorate_redis_eventual::EventualSettings;
use quorate_sim::{Bounds, Clients, Cluster, Fault, Plan, Ruin, Workload};

use super::foreign_disks::Identities;
use crate::backups::archive::ArchiveTrial;
use crate::disk::Word;
use crate::engine_disks::Disks;
use crate::kafka::files;
use crate::member_checks::MemberChecks;
use crate::members;
use crate::testbed::Testbed;

const POLL: u64 = 0;
const POLL_EVERY: Duration = Duration::from_millis(1);
const POLLS_PER_TICK: u64 = 100;
const LASTS: Duration = Duration::from_secs(30);

/// What must come about, and a function that works towards it and says whether it has.
pub(super) type Step = (&'static str, fn(&mut Stage<'_, '_>) -> bool);

/// What a step acts on.
pub(super) struct Stage<'a, 'b> {
    pub(super) clients: &'a mut Clients<'b, Node>,
    pub(super) notes: &'a mut Notes,
    is_tick: bool,
}

/// What steps remember.
#[derive(Default)]
pub(super) struct Notes {
    /// The node that the fault strikes.
    pub(super) victim: NodeId,
    pub(super) count: u64,
    /// The answer to the last request of the present step.
    pub(super) answer: Option<NodeResponse>,
    asked: Option<RequestId>,
    /// The duties of the members, once a step has started them.
    pub(super) checks: Option<MemberChecks>,
    /// The archiver, once a step has started it. A script has either this or `checks`.
    pub(super) archive: Option<ArchiveTrial>,
    /// The duties for the cluster's identity, once a step has started them. Such a script has no other duties.
    pub(super) identities: Option<Identities>,
    pub(super) word: Word,
    pub(super) step_began: Duration,
    /// How many restore points there were when the present step began.
    pub(super) points_before: u64,
    pub(super) mutants: Mutants,
    pub(super) engines: SortedMap<NodeId, Disks>,
}

struct Script {
    steps: &'static [Step],
    notes: Notes,
    polls: u64,
}

/// Runs the steps. The error names the first one that does not come about.
pub(super) fn run(
    nodes: usize,
    mutants: Mutants,
    configure: fn(&mut Config),
    steps: &'static [Step],
) -> Result<(), String> {
    let bounds = Bounds { nodes, safety: LASTS, memory_loss: true, ..Bounds::default() };
    let mut plan = Plan::calm(1, &bounds);
    plan.mix.network.in_order = true;
    plan.mix.network.delay = 2 * POLL_EVERY..3 * POLL_EVERY;
    let mut testbed = Testbed::new(&plan, 1, LEVEL);
    testbed.add_partition_disks();
    let (engines, word) = (testbed.engines(), testbed.word.clone());
    let notes = Notes { mutants, engines, word, ..Notes::default() };
    let script = Script { steps, notes, polls: 0 };
    let outcome = testbed.simulate(script, &|config| {
        config.raft.mutants = mutants;
        config.settings.change(|EventualSettings(it)| it.mutants = mutants);
        configure(config);
    });
    outcome.result.map(drop).map_err(|failure| failure.what)
}

impl Notes {
    pub(super) fn points(&self) -> u64 {
        self.archive.as_ref().map_or(0, ArchiveTrial::points)
    }

    fn duties(&mut self) -> Option<&mut dyn Workload<Node>> {
        match (&mut self.checks, &mut self.archive) {
            (Some(checks), _) => Some(checks),
            (_, Some(archive)) => Some(archive),
            (None, None) => Some(&mut self.identities.as_mut()?.duties),
        }
    }
}

impl Stage<'_, '_> {
    /// Sends a request, at most ten times a second and while no other is unanswered.
    pub(super) fn ask(&mut self, node: NodeId, body: RequestBody) {
        if self.is_tick {
            self.ask_now(node, body);
        }
    }

    /// Sends a request, unless another is unanswered.
    pub(super) fn ask_now(&mut self, node: NodeId, body: RequestBody) {
        if self.notes.asked.is_none() {
            self.notes.asked = self.clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
        }
    }

    /// The same, to root's leader.
    pub(super) fn ask_leader(&mut self, body: RequestBody) {
        let rafts = members::rafts(DEFAULT_GROUP, &self.clients.cluster());
        if let Some((leader, _)) = rafts.into_iter().find(|(_, raft)| raft.is_leader()) {
            self.ask(leader, body);
        }
    }

    pub(super) fn directory(&self) -> Directory {
        members::directory(&self.clients.cluster())
    }

    pub(super) fn root(&self) -> Membership {
        members::committed(DEFAULT_GROUP, &self.clients.cluster()).cloned().unwrap_or_default()
    }

    /// Stops a node for the rest of the script.
    pub(super) fn kill(&mut self, node: NodeId) {
        self.clients.inflict(Fault::Crash { node, down: LASTS, mid_write: false });
    }

    /// Cuts a link for the rest of the script.
    pub(super) fn cut(&mut self, ends: (NodeId, NodeId)) {
        self.clients.inflict(Fault::Flap { ends, period: LASTS, lasts: LASTS });
    }

    /// Restarts a node with an empty disk.
    pub(super) fn wipe(&mut self, node: NodeId) {
        let (after, down) = (Duration::ZERO, 100 * POLL_EVERY);
        self.clients.inflict(Fault::Ruin { node, ruin: Ruin::Wiped, after, down });
    }
}

impl Workload<Node> for Script {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let Some(((_, step), rest)) = self.steps.split_first().filter(|_| !clients.is_healed())
        else {
            return;
        };
        if let Some(duties) = self.notes.duties().filter(|_| token != POLL) {
            return duties.wake(token, clients);
        }
        files::run_threads();
        self.polls += 1;
        let is_tick = self.polls.is_multiple_of(POLLS_PER_TICK);
        for node in clients.machines().into_iter().filter(|_| is_tick) {
            clients.ask(node, NodeRequest::new(DEFAULT_GROUP, Tick.into()));
        }
        if step(&mut Stage { clients, notes: &mut self.notes, is_tick }) {
            (self.steps, self.notes.asked, self.notes.answer) = (rest, None, None);
            (self.notes.step_began, self.notes.points_before) =
                (clients.now().since_start(), self.notes.points());
        }
        clients.wake_after(POLL_EVERY, token);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        answer: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if self.notes.asked.take_if(|asked| *asked == id).is_some() {
            self.notes.answer = Some(answer);
        } else if let Some(duties) = self.notes.duties() {
            duties.reply(node, id, answer, clients);
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.notes.asked.take_if(|asked| orphans.contains(asked));
        self.notes.duties().into_iter().for_each(|it| it.crashed(node, orphans, clients));
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        match &mut self.notes.identities {
            Some(identities) => identities.booted(node, clients),
            None => self.notes.duties().into_iter().for_each(|it| it.booted(node, clients)),
        }
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.notes.archive.as_mut().map_or(Ok(()), |it| it.invariant(stepped, cluster))
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        let Some((what, _)) = self.steps.first() else { return Ok(()) };
        Err(format!("this never happens: {what}; the last answer is {:?}", self.notes.answer))
    }
}
