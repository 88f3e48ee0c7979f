//! Checkpoint and recovery on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::snapshot::bank::{Account, OPENING_BALANCE, Payment};
use quorate_protocols::snapshot::chandy_lamport;
use quorate_protocols::snapshot::checkpoint_recovery::{self, Config, Interval, Request, Response};

use super::payments;
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

type Node = checkpoint_recovery::CheckpointRecovery;

const COORDINATOR: NodeId = NodeId(1);

pub(crate) struct CheckpointRecovery {
    nodes: Vec<NodeId>,
    interval: Duration,
    holds_answers: bool,
    pays_only: bool,
    mutants: LabMutants,
}

/// What clients know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The requests without an answer.
    waiting: SortedMap<(NodeId, RequestId), Request>,
    /// The payments that were confirmed, each with the epoch of its checkpoint.
    kept: SortedMap<Payment, u64>,
    /// The payments that were said to be undone.
    undone: SortedSet<Payment>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "consistent",
        "Among the nodes of one epoch, a payment that has arrived was sent, and it has arrived once.",
    ),
    Claim::new(
        "nothing_lost",
        "A confirmed payment stays with its payer, and its payee has it after every later restart.",
    ),
    Claim::new("undone", "A payment that was said to be undone does not come back at its payer."),
    Claim::new(
        "recovery",
        "In the end all nodes run in one epoch, every client has its answer, and the accounts have all the money.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "restarts_alone" breaks "consistent": "A node that has crashed goes back to its last part, and the others go on.";
    "ignores_epochs" breaks "consistent" in "late=20": "A node takes messages that were sent before the rollback.";
    "restores_no_channel_state" breaks "nothing_lost": "A node restores its account without the payments that were in flight.";
    "keeps_one_checkpoint" breaks "nothing_lost": "A node overwrites its part before the new checkpoint is committed.";
    "commits_without_the_last_part" breaks "nothing_lost": "The coordinator commits a checkpoint when one part is still missing.";
    "takes_held_payments_for_undone" breaks "undone":
        "At a rollback, a node tells all waiting clients that their payments are undone, without a look at the checkpoint.";
    "never_times_out" breaks "recovery": "The coordinator waits for a checkpoint without a timeout.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("interval", 100..=2_000, 200, "the time between two checkpoints, in ms"),
    Parameter::new("held", 0..=1, 1, "1 if an answer waits for a checkpoint, 0 if it does not"),
    Parameter::new("pays_only", 0..=1, 0, "1 if clients ask for no checkpoints"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_restart_from_the_cut" in "asks=n1.2@0,n2@5,n3.1@50&delay=10-10&lasts=150&faults=crash:n2@70+20":
        "A checkpoint has $20 in flight. Then n3 pays, and n2 crashes. All go back: the first payment is kept, the second is undone.";
    "a_crash_during_a_checkpoint" in "asks=n2@0,n1.2@15,n3@60,n1.2@80&delay=10-10&lasts=200&faults=crash:n3@95+30":
        "n3 crashes while the second checkpoint is under way. That one is never committed, and all go back to the first.";
    "answered_before_the_checkpoint" breaks "nothing_lost" in "held=0&asks=n3@0&delay=10-10&lasts=150&faults=crash:n2@30+20":
        "n3 confirms a payment that no checkpoint has. Another node crashes, and the rollback takes the payment away.";
};

/// The account of a node that runs in this epoch.
fn account_in<'a>(members: &Members<'a, Node>, node: NodeId, epoch: u64) -> Option<&'a Account> {
    members.state(node).filter(|state| state.epoch().number == epoch)?.account()
}

/// Whether all that has arrived at the nodes of an epoch was sent, and has arrived once. Only what concerns `moved` can be new.
fn is_consistent(members: &Members<'_, Node>, moved: NodeId, epoch: u64) -> Result<(), Broken> {
    for (node, _) in members.live() {
        let Some(account) = account_in(members, node, epoch) else { continue };
        for payment in account.received().filter(|it| node == moved || it.from == moved) {
            checked("consistent");
            let from = payment.from;
            let what = if account_in(members, from, epoch).is_some_and(|it| !it.has_sent(payment)) {
                format!("{node} has {payment:?}, which {from} has not sent")
            } else if account.received().filter(|other| *other == payment).count() > 1 {
                format!("{node} has {payment:?} twice")
            } else {
                continue;
            };
            return Err(Broken::new("consistent", what));
        }
    }
    Ok(())
}

/// Whether an account is as clients were told.
fn is_as_told(node: NodeId, epoch: u64, account: &Account, facts: &Facts) -> Result<(), Broken> {
    checked_if("nothing_lost", || facts.kept.keys().any(|it| it.from == node));
    checked_if("undone", || facts.undone.iter().any(|it| it.from == node));
    for (payment, kept_in) in &facts.kept {
        let is_lost = (payment.from == node && !account.has_sent(*payment))
            || (payment.to == node
                && epoch > *kept_in
                && account.received().all(|other| other != *payment));
        if is_lost {
            let what = format!("{payment:?} was confirmed, and {node} has lost it");
            return Err(Broken::new("nothing_lost", what));
        }
    }
    match facts.undone.iter().find(|it| it.from == node && account.has_sent(**it)) {
        Some(payment) => Err(Broken::new("undone", format!("{node} still has {payment:?}"))),
        None => Ok(()),
    }
}

const GOALS: &[Goal<CheckpointRecovery>] = &[
    ("a confirmed payment outlives a rollback", |cluster| {
        let is_later = |epoch: &u64| cluster.states().all(|node| node.epoch().number > *epoch);
        cluster.facts().kept.values().any(is_later)
    }),
    ("a payment is undone", |cluster| !cluster.facts().undone.is_empty()),
];

impl Harness for CheckpointRecovery {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(Snapshot, "checkpoint_recovery", "snapshot/checkpoint_recovery.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup {
            requests: 16,
            lasts_ms: 1_000,
            patience_ms: 10_000,
            delay_ms: (1, 30),
            loss: 2,
            duplicates: 10,
            crashes: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=2", "nodes=4", "interval=100"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        Ok(CheckpointRecovery {
            nodes: payments::nodes(setup)?,
            interval: Duration::from_millis(parameter("interval")),
            holds_answers: parameter("held") == 1,
            pays_only: parameter("pays_only") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let peers = payments::peers(&self.nodes, me);
        Config {
            node: chandy_lamport::Config { me, peers, is_fifo: true, mutants: self.mutants },
            coordinator: COORDINATOR,
            interval: self.interval,
            holds_answers: self.holds_answers,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let payments = payments::to_each(&self.nodes, asked, node).into_iter().map(Request::Pay);
        let checkpoint = (node == COORDINATOR && !self.pays_only).then_some(Request::Checkpoint);
        payments.chain(checkpoint).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if !self.pays_only && asking.asked.is_multiple_of(10) {
            return Some((COORDINATOR, Request::Checkpoint));
        }
        let payment = payments::any(asking);
        Some((payment.from, Request::Pay(payment)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        let Some(account) = state.account() else { return Ok(()) };
        is_consistent(members, moved, state.epoch().number)?;
        is_as_told(moved, state.epoch().number, account, facts)
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        facts.waiting.insert((node, id), *request);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        match (facts.waiting.remove(&(node, id)), response) {
            (Some(Request::Pay(payment)), Response::Kept(_, checkpoint)) => {
                facts.kept.insert(payment, checkpoint.epoch);
            }
            (Some(Request::Pay(payment)), Response::Undone) => {
                facts.undone.insert(payment);
            }
            _ => {}
        }
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.waiting.retain(|(asked, _), _| *asked != node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("recovery", || members.has_answered());
        let broken = |what: String| Err(Broken::new("recovery", what));
        if let Some((node, _)) = facts.waiting.keys().next() {
            return broken(format!("a client of {node} has no answer"));
        }
        let epoch = members.state(COORDINATOR).map_or(0, |state| state.epoch().number);
        let mut sum = 0;
        for node in &self.nodes {
            match account_in(members, *node, epoch) {
                Some(account) => sum += account.balance(),
                None => return broken(format!("{node} does not run in epoch {epoch}")),
            }
        }
        let money = OPENING_BALANCE * self.nodes.len() as i64;
        if sum == money { Ok(()) } else { broken(format!("the accounts have ${sum} of ${money}")) }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, intervals| Scope {
            timers: vec![(Interval, intervals)],
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes, requests: 1, ..Bounds::default() })
        };
        vec![
            scope("a payment, three checkpoints or timeouts, a crash", "nodes=2&pays_only=1", 1, 3),
            Scope {
                breaks: Some("nothing_lost"),
                ..scope("answers that do not wait", "nodes=2&pays_only=1&held=0", 1, 0)
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((3.0, (nodes + 2) * (nodes - 1)))
    }
}
