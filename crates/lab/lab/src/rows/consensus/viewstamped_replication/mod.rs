//! Viewstamped Replication on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::viewstamped_replication::{
    Config, Operation, Replica, Response, Status, Timer, View,
};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::{Allowed, Crashes};
use crate::harness::{
    Answer, Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct ViewstampedReplication {
    nodes: Vec<NodeId>,
    is_view_on_disk: bool,
    asked: Option<NodeId>,
    mutants: LabMutants,
}

/// What replicas may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// What was committed, in order, each with the view of the replica that executed it first.
    committed: Vec<(Operation, View)>,
    /// How far each replica had come when it last took part: its view, and how much of its log.
    known: SortedMap<NodeId, (View, usize)>,
    /// The replicas that have had to recover.
    crashed: SortedSet<NodeId>,
    /// What clients were told, by op-number. Only simulations show it.
    told: SortedMap<usize, Operation>,
}

const GOALS: &[Goal<ViewstampedReplication>] =
    &[("something is committed in a later view", |cluster| {
        cluster.facts().committed.iter().any(|(_, view)| *view > View(0))
    })];

const RECOVERED: &[Goal<ViewstampedReplication>] =
    &[("every replica has executed the request, and none is recovering", |cluster| {
        cluster
            .states()
            .all(|replica| replica.status() == Status::Normal && !replica.executed().is_empty())
    })];

const AWAITED: &[Eventually<ViewstampedReplication>] = &[Eventually {
    name: "termination: all have executed what a client waits for, and none is recovering",
    after: Some(|cluster| cluster.states().any(|replica| replica.waiting() > 0)),
    comes: |cluster| {
        let longest = cluster.states().map(|replica| replica.log().len()).max().unwrap_or(0);
        all_are_normal(cluster)
            && cluster
                .states()
                .all(|replica| replica.waiting() == 0 && replica.executed().len() == longest)
    },
}];

const WHOLE_AGAIN: &[Eventually<ViewstampedReplication>] = &[Eventually {
    name: "termination: a replica that has crashed is back in a view",
    after: Some(|cluster| !all_are_normal(cluster)),
    comes: all_are_normal,
}];

fn all_are_normal(cluster: &Moment<'_, ViewstampedReplication>) -> bool {
    cluster.states().all(|replica| replica.status() == Status::Normal)
}

impl Harness for ViewstampedReplication {
    type Protocol = Replica;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "No two replicas execute different operations at one op-number.",
            ),
            Claim::new(
                "survival",
                "Each committed operation is in the log of the primary of every later view, at its place.",
            ),
            Claim::new(
                "wholeness",
                "A replica that has recovered is in no earlier view, and has no shorter log of it, than before it crashed.",
            ),
            Claim::new("at_most_once", "No request is executed twice, however often it is sent."),
            Claim::new(
                "termination",
                "Once there are no more faults, all replicas are in one view and have executed all requests that clients wait for.",
            ),
        ],
        mutants: mutants! {
            "keeps_its_tail" breaks "agreement" in "nodes=3&requests=16&partitions=6&crashes=0":
                "A replica keeps the operations after its commit-number when it catches up with a later view.";
            "takes_the_longest_log" breaks "survival" in "nodes=3&requests=16&partitions=6&crashes=0":
                "A primary begins a view with the longest log, whichever view it is from.";
            "recovering_replica_votes" breaks "survival" in "nodes=3&loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=2000&asks=n1@0&faults=cut:n3@0+60,crash:n2@40+10,cut:n1@45+1500":
                "A replica takes part in view changes before it has recovered its state.";
            "recovers_from_one_answer" breaks "wholeness" in "nodes=3&faults=crash:n2@600+10,crash:n2@1000+10,cut:n1@0+900&crashes=0&partitions=0&requests=16&view_on_disk=0":
                "A recovering replica trusts the first primary that answers, which may be that of an old view.";
            "ignores_the_nonce" breaks "wholeness" in "nodes=3&loss=0&duplicates=50&crashes=0&partitions=0&delay=1-300&requests=30&lasts=2000&faults=crash:n2@300+10,crash:n2@600+10,crash:n2@900+10,crash:n2@1200+10,crash:n2@1500+10,crash:n2@1800+10":
                "A replica counts answers to an earlier recovery of its own.";
            "forgets_the_client_table" breaks "at_most_once": "A primary begins a view with an empty client table.";
        },
        parameters: &[
            Parameter::new(
                "view_on_disk",
                0..=1,
                1,
                "1 if a replica that has crashed still knows its view-number, 0 if not, as in the paper",
            ),
            Parameter::new(
                "asked",
                0..=9,
                0,
                "the replica that clients ask, by its number; 0 if they ask any",
            ),
        ],
        scenarios: scenarios! {
            "view_change_during_recovery" in "nodes=5&asks=n1@0&delay=10-10&lasts=100&faults=crash:n3@40+15,crash:n1@50+40":
                "A backup has crashed and asks for its state when the primary crashes too: of five, the three others change the view first, and then both recover their state from the new primary.";
            "a_request_sent_again_is_executed_once" in "nodes=3&asks=n1@0,n2.1@60&delay=10-10&lasts=100&faults=crash:n1@21+300":
                "The primary crashes before it answers; the client asks another replica, which knows of the request.";
            "a_majority_forgets" breaks "termination" in "nodes=3&asks=n1@0&delay=10-10&lasts=100&patience=400&faults=crash:n2@50+10,crash:n3@50+10":
                "Two of three crash at one time: one alone cannot tell them what they knew.";
        },
        ..about!(Consensus, "viewstamped_replication", "consensus/viewstamped_replication/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A replica that recovers, or is about to, counts as one that is down.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| {
        let whole =
            down.members.live().filter(|(_, replica)| replica.status() != Status::Recovering);
        2 * whole.count() as u64 > down.members.count()
    });

    fn setup() -> Setup {
        Setup {
            nodes: 5,
            requests: 8,
            loss: 5,
            duplicates: 5,
            crashes: 2,
            partitions: 2,
            ..Setup::default()
        }
    }

    /// At most f replicas have lost their state at one time.
    fn allowed() -> Allowed {
        Allowed { crashes: Crashes::Minority, settings: &["", "nodes=3"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 3 {
            return Err(format!("nodes={}: with fewer than 3 nothing may crash", setup.nodes));
        }
        let is_view_on_disk = setup.parameter(&Self::ABOUT, "view_on_disk") == 1;
        let asked = setup.parameter(&Self::ABOUT, "asked") as u64;
        let asked = (asked > 0).then_some(NodeId(asked));
        Ok(ViewstampedReplication { nodes: setup.ids().collect(), is_view_on_disk, asked, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            heartbeat: ms(40)..ms(50),
            primary_timeout: ms(150)..ms(300),
            again: ms(100)..ms(150),
            is_view_on_disk: self.is_view_on_disk,
            mutants: self.mutants,
        }
    }

    /// The next request of one of two clients, or the last one of the other again.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Operation> {
        if self.asked.is_some_and(|asked| asked != node) {
            return Vec::new();
        }
        let asked = u64::from(asked);
        let operation = |asked: u64| Operation { client: asked % 2 + 1, request: asked / 2 + 1 };
        let again = asked.checked_sub(1).map(operation);
        [operation(asked)].into_iter().chain(again).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Operation)> {
        // The first is put to the primary, so that a run of one request shows what it costs.
        let node = match (self.asked, asking.asked) {
            (Some(asked), _) => asked,
            (None, 0) => NodeId(1),
            (None, _) => asking.any_node(),
        };
        let mut requests = self.requests(asking.asked, node);
        let which = asking.rng.below((requests.len() as u64).max(1)) as usize;
        (which < requests.len()).then(|| (node, requests.swap_remove(which)))
    }

    fn observe(
        &self,
        members: &Members<'_, Replica>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(replica) = members.state(moved) else { return Ok(()) };
        if replica.status() == Status::Normal {
            whole(moved, replica, facts)?;
            self.survived(moved, replica, facts)?;
            checked_if("wholeness", || facts.crashed.contains(&moved));
        } else if replica.status() == Status::Recovering && facts.known.contains_key(&moved) {
            facts.crashed.insert(moved);
        }
        let executed = replica.executed();
        checked_if("at_most_once", || !executed.is_empty());
        checked_if("agreement", || {
            members.live().filter(|(_, it)| !it.executed().is_empty()).count() > 1
        });
        let mut once = SortedSet::new();
        for (at, operation) in executed.iter().enumerate() {
            if !once.insert(operation) {
                let what = format!("{moved} has executed {operation:?} twice");
                return Err(Broken::new("at_most_once", what));
            }
            match facts.committed.get(at) {
                None => facts.committed.push((*operation, replica.view_number())),
                Some((first, _)) if first == operation => {}
                Some((first, _)) => {
                    let what = format!(
                        "{moved} has executed {operation:?} at {}, where {first:?} was executed",
                        at + 1
                    );
                    return Err(Broken::new("agreement", what));
                }
            }
        }
        match facts.told.iter().find(|(at, told)| !is_at(facts, **at, **told)) {
            Some((at, told)) => {
                let what = format!("{told:?} was said to be executed at {}, and is not", at + 1);
                Err(Broken::new("agreement", what))
            }
            None => Ok(()),
        }
    }

    fn vouch(&self, answer: &Answer<'_, Replica>, _: &Self::Facts) -> Result<(), Broken> {
        let is_of_another = matches!(answer.response, Response::Executed(operation, _) if operation != answer.request);
        answer.demand("agreement", !is_of_another)
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Response::Executed(operation, at) = response else { return Ok(()) };
        let told = facts.told.insert(at.0 as usize - 1, *operation);
        if told.is_none_or(|told| told == *operation) {
            return Ok(());
        }
        let what =
            format!("{node} says that {operation:?} was executed at {at:?}, where another was");
        Err(Broken::new("agreement", what))
    }

    fn settled(&self, members: &Members<'_, Replica>, _: &Facts) -> Result<(), Broken> {
        let lacks = |what: String| Err(Broken::new("termination", what));
        let mut views = SortedSet::new();
        let longest = members.live().map(|(_, replica)| replica.log().len()).max().unwrap_or(0);
        for (node, replica) in members.live() {
            views.insert(replica.view_number());
            if replica.status() != Status::Normal {
                return lacks(format!("{node} is not in a view: it is {:?}", replica.status()));
            }
            if replica.waiting() > 0 {
                return lacks(format!("{} requests are open at {node}", replica.waiting()));
            }
            if replica.executed().len() < longest {
                return lacks(format!("{node} has not executed all that is in the logs"));
            }
        }
        if views.len() > 1 {
            return lacks(format!("there are {} views", views.len()));
        }
        members.are_answered("termination")
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, bounds, timers, goals, awaited| Scope {
            timers,
            goals,
            awaited,
            ..Scope::new(what, setup, bounds)
        };
        let bounds = |requests, crashes| Bounds { requests, crashes, repeats: 0, hints: 0 };
        let again = |timers: [Timer; 2]| timers.map(|timer| (timer, UNBOUNDED)).to_vec();
        vec![
            scope(
                "one request of the primary, one view change",
                "nodes=3&asked=1",
                bounds(1, 0),
                vec![(Timer::Suspect, 1)],
                GOALS,
                &[],
            ),
            scope("one request, one crash", "nodes=3", bounds(1, 1), vec![], RECOVERED, &[]),
            scope(
                "one request, and all is said again without end",
                "nodes=3",
                bounds(1, 0),
                again([Timer::Heartbeat, Timer::Resubmit]),
                RECOVERED,
                AWAITED,
            ),
            scope(
                "a backup's crash, and all is said again without end",
                "nodes=3&faults=crash:n2@0+1",
                bounds(0, 1),
                again([Timer::Heartbeat, Timer::Plead]),
                &[],
                WHOLE_AGAIN,
            ),
            Scope {
                breaks: Some("termination"),
                ..scope(
                    "two of three crash, and ask for their state without end",
                    "nodes=3&faults=crash:n2@0+1,crash:n3@0+1",
                    bounds(0, 2),
                    again([Timer::Heartbeat, Timer::Plead]),
                    &[],
                    WHOLE_AGAIN,
                )
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((3.0, 3 * (nodes - 1)))
    }
}

fn is_at(facts: &Facts, at: usize, operation: Operation) -> bool {
    facts.committed.get(at).is_some_and(|(committed, _)| *committed == operation)
}

/// A recovered replica knows at least what it knew before.
fn whole(node: NodeId, replica: &Replica, facts: &mut Facts) -> Result<(), Broken> {
    let knows = (replica.view_number(), replica.log().len());
    let knew = facts.known.insert(node, knows);
    match knew.filter(|knew| *knew > knows) {
        Some((view, log)) => Err(Broken::new(
            "wholeness",
            format!(
                "{node} was in {view:?} with {log} operations, and is in {:?} with {}",
                knows.0, knows.1
            ),
        )),
        None => Ok(()),
    }
}

impl ViewstampedReplication {
    /// The primary of a view has what was committed before.
    fn survived(&self, node: NodeId, replica: &Replica, facts: &Facts) -> Result<(), Broken> {
        let view = replica.view_number();
        if self.config(node).primary(view) != node {
            return Ok(());
        }
        let before = facts.committed.iter().enumerate().filter(|(_, (_, when))| *when <= view);
        for (at, (operation, when)) in before {
            checked_if("survival", || *when < view);
            if replica.log().get(at) != Some(operation) {
                let what = format!(
                    "{operation:?}, committed at {} in {when:?}, is not in the log of {node}, the primary of {view:?}",
                    at + 1
                );
                return Err(Broken::new("survival", what));
            }
        }
        Ok(())
    }
}
