//! Calvin on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::transaction::calvin::{
    self, Account, Config, Key, Position, Timer, Transfer,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct Calvin {
    nodes: Vec<NodeId>,
    partitions: usize,
    keys: u64,
    balance: u64,
    mutants: LabMutants,
}

/// What clients know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The last place in the order of a transaction that was answered.
    newest: Option<Position>,
    /// The open requests, each with what that was when it was put.
    begun: SortedMap<(NodeId, RequestId), (Transfer, Option<Position>)>,
    /// How often clients have asked for each transfer.
    asked: SortedMap<Transfer, usize>,
    /// What clients were told: the place of their transfer, and whether it moved a unit.
    told: SortedMap<Position, (Transfer, bool)>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "replicas_agree",
        "All nodes have the same batches, and come to the same result in each transaction.",
    ),
    Claim::new(
        "serializability",
        "The results are those of one transaction after another, in the order of the batches.",
    ),
    Claim::new(
        "real_time",
        "A transaction that begins after another was answered comes later in the order.",
    ),
    Claim::new("termination", "In the end every transaction in a batch is carried out everywhere."),
];

const MUTANTS: &[Mutant] = mutants! {
    "sends_before_durable" breaks "replicas_agree" in "crashes=6": "A sequencer sends a batch before it is durable, and makes another for the same epoch after a crash.";
    "tosses_a_coin" breaks "replicas_agree": "What a transaction does depends on more than what it reads.";
    "ignores_locks" breaks "serializability" in "keys=1&balance=1": "A transaction overtakes one that has locked the same key and waits for another partition.";
    "always_reports_a_move" breaks "serializability" in "keys=1&balance=1":
        "A node tells its client that a unit was moved, although the account was empty.";
    "takes_batches_as_they_come" breaks "real_time": "A node does not wait for the batches of all sequencers, so an earlier transaction may still come.";
    "sends_once" breaks "termination": "A node does not repeat what was not answered.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("replicas", 1..=10, 1, "how many copies there are of all data"),
    Parameter::new("keys", 1..=1_000, 2, "how many accounts each partition has"),
    Parameter::new("balance", 0..=1_000, 2, "what is in each account at the start"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "two_replicas_no_votes" in "nodes=4&replicas=2&asks=n1@0,n2@5&delay=10-10&lasts=200":
        "Two clients move money in opposite directions. Each partition of both replicas learns the order, and does its part without asking whether the others can.";
    "a_slow_partition" in "nodes=2&asks=n1@0,n2@5&delay=10-10&lasts=300&faults=slow:n1.n2-80@0+60":
        "What passes between the partitions takes long. Both wait, since neither may go on before it knows all batches of the epoch.";
    "a_node_does_it_all_again" in "nodes=2&asks=n1@0,n2@60&delay=10-10&lasts=300&faults=crash:n2@100+50":
        "n2 crashes and has only its log of batches. It carries out all transactions again, and comes to the same balances.";
    "a_silent_partition_stops_all" breaks "termination" in "nodes=3&asks=n1@0&delay=10-10&lasts=300&patience=0&faults=crash:n3@0+9000":
        "n3 is down and has no part in the transaction, but the others cannot know that its batch is empty.";
};

/// Whether two nodes have the same batches, and have come to the same results.
fn agree(
    (one, state): (NodeId, &calvin::Calvin),
    (other, other_state): (NodeId, &calvin::Calvin),
) -> Result<(), Broken> {
    if let Some((epoch, sequencer)) = state.log().first_difference(other_state.log()) {
        let what = format!(
            "{one} and {other} have different batches of p{} in epoch {epoch}",
            sequencer + 1
        );
        return Err(Broken::new("replicas_agree", what));
    }
    checked_if("replicas_agree", || {
        one != other && state.results().keys().any(|it| other_state.results().contains_key(it))
    });
    let differs = |(position, result): &(&Position, &bool)| {
        other_state.results().get(position).is_some_and(|it| it != *result)
    };
    match state.results().iter().find(differs) {
        Some((position, _)) => {
            let what = format!("{one} and {other} come to different results in {position:?}");
            Err(Broken::new("replicas_agree", what))
        }
        None => Ok(()),
    }
}

const TWO: &[Goal<Calvin>] = &[
    ("one finds nothing to move", |cluster| {
        cluster.states().any(|state| state.results().values().any(|is_moved| !is_moved))
    }),
    ("both move a unit", |cluster| {
        cluster
            .states()
            .all(|state| state.results().values().filter(|is_moved| **is_moved).count() == 2)
    }),
];

impl Calvin {
    /// Executes the order that a node knows, one transfer after another. Checks that clients have asked for these transfers, and
    /// that they and the node have these results. Returns the balances that have changed.
    fn replay(
        &self,
        node: NodeId,
        state: &calvin::Calvin,
        facts: &Facts,
    ) -> Result<SortedMap<Account, u64>, Broken> {
        let broken = |what: String| Err(Broken::new("serializability", what));
        let mut balances: SortedMap<Account, u64> = SortedMap::new();
        let mut unused = facts.asked.clone();
        for (position, transfer @ Transfer { from, to }) in state.log().order(self.partitions) {
            match unused.get_mut(&transfer) {
                Some(count) if *count > 0 => *count -= 1,
                _ => {
                    return broken(format!(
                        "{node} has a transfer in {position:?} that no client asked for"
                    ));
                }
            }
            let mut balance = |account| *balances.entry(account).or_insert(self.balance);
            let (left, gained) = (balance(from), balance(to));
            if left > 0 {
                balances.extend([(from, left - 1), (to, gained + 1)]);
            }
            let found = if left > 0 { "nothing to move" } else { "a unit" };
            let serial = || {
                format!(
                    "{found} in {position:?}, and one after another there is {left} in {from:?}"
                )
            };
            if state.results().get(&position).is_some_and(|is_moved| *is_moved != (left > 0)) {
                return broken(format!("{node} finds {}", serial()));
            }
            match facts.told.get(&position) {
                Some((asked, _)) if *asked != transfer => {
                    return broken(format!(
                        "{node} has another transfer in {position:?} than its client"
                    ));
                }
                Some((_, is_moved)) if *is_moved != (left > 0) => {
                    return broken(format!("a client is told of {}", serial()));
                }
                Some(_) => checked("serializability"),
                None => {}
            }
        }
        Ok(balances)
    }
}

impl Harness for Calvin {
    type Protocol = calvin::Calvin;
    type Facts = Facts;

    const ABOUT: About = about!(Transaction, "calvin", "transaction/calvin.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<calvin::Calvin>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup { requests: 10, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings =
            &["", "nodes=4&replicas=2", "nodes=6&replicas=3&keys=1", "nodes=2&keys=1&balance=1"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let replicas = parameter("replicas");
        if !setup.nodes.is_multiple_of(replicas) || setup.nodes == replicas {
            let nodes = setup.nodes;
            return Err(format!(
                "nodes={nodes} and replicas={replicas}: each replica has the same number of nodes, two or more"
            ));
        }
        Ok(Calvin {
            nodes: setup.ids().collect(),
            partitions: (setup.nodes / replicas) as usize,
            keys: parameter("keys"),
            balance: parameter("balance"),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            partitions: self.partitions,
            balance: self.balance,
            epoch: ms(10)..ms(10),
            reply_timeout: ms(100)..ms(150),
            mutants: self.mutants,
        }
    }

    /// One that moves a unit to the next partition.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Transfer> {
        let from = node.0 as usize - 1;
        if from >= self.partitions {
            return Vec::new();
        }
        let to = (from + 1) % self.partitions;
        vec![Transfer { from: Account(from, Key(1)), to: Account(to, Key(1)) }]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Transfer)> {
        // The first request concerns two partitions, so that a run of one shows what it costs.
        if asking.asked == 0 {
            return Some((NodeId(1), self.requests(0, NodeId(1)).swap_remove(0)));
        }
        let mut account = || {
            let partition = asking.rng.below(self.partitions as u64) as usize;
            Account(partition, Key(asking.rng.below(self.keys) + 1))
        };
        let (from, mut to) = (account(), account());
        if from == to {
            to.0 = (from.0 + 1) % self.partitions;
        }
        Some((NodeId(from.0 as u64 + 1), Transfer { from, to }))
    }

    fn observe(
        &self,
        members: &Members<'_, calvin::Calvin>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        members.live().try_for_each(|other| agree((moved, state), other))?;
        self.replay(moved, state, facts).map(|_| ())
    }

    fn asked(&self, node: NodeId, id: RequestId, transfer: &Transfer, facts: &mut Facts) {
        facts.begun.insert((node, id), (*transfer, facts.newest));
        *facts.asked.entry(*transfer).or_default() += 1;
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        answer: &Option<(Position, bool)>,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(((transfer, before), (position, is_moved))) =
            facts.begun.remove(&(node, id)).zip(*answer)
        else {
            return Ok(());
        };
        if facts.told.insert(position, (transfer, is_moved)).is_some() {
            return Err(Broken::new(
                "serializability",
                format!("two clients are told of the place {position:?}"),
            ));
        }
        checked_if("real_time", || before.is_some());
        if let Some(before) = before.filter(|before| position < *before) {
            let what =
                format!("{position:?} began when {before:?} was answered, and comes before it");
            return Err(Broken::new("real_time", what));
        }
        facts.newest = facts.newest.max(Some(position));
        Ok(())
    }

    fn settled(&self, members: &Members<'_, calvin::Calvin>, facts: &Facts) -> Result<(), Broken> {
        if let Some((node, _)) =
            members.live().find(|(node, state)| !state.is_idle(&self.config(*node)))
        {
            return Err(Broken::new(
                "termination",
                format!("{node} has not done its part everywhere"),
            ));
        }
        members.are_answered("termination")?;
        for (node, state) in members.live() {
            let order: Vec<Position> =
                state.log().order(self.partitions).map(|(position, _)| position).collect();
            if let Some(position) = facts.told.keys().find(|it| order.binary_search(it).is_err()) {
                return Err(Broken::new(
                    "termination",
                    format!("a client was told of {position:?}, and {node} does not have it"),
                ));
            }
            let partition = (node.0 as usize - 1) % self.partitions;
            for (account @ Account(of, key), due) in self.replay(node, state, facts)? {
                let has = state.balances().get(&key).copied().unwrap_or(self.balance);
                if of == partition && has != due {
                    let what = format!(
                        "{node} has {has} in {account:?}, and one after another there is {due}"
                    );
                    return Err(Broken::new("serializability", what));
                }
            }
        }
        Ok(())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, (crashes, repeats, requests)| Scope {
            timers: vec![(Timer::Epoch, 2)],
            goals: TWO,
            ..Scope::new(what, "nodes=2&balance=1", Bounds { crashes, repeats, requests, hints: 0 })
        };
        vec![
            scope("three transactions", (0, 0, 3)),
            scope("two transactions, one repeated message", (0, 1, 2)),
            scope("two transactions, one crash", (1, 0, 2)),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((4.0, 2 * nodes * (nodes - 1) + 1))
    }
}
