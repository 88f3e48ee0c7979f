//! Delta-state replication on show.

use quorate_core::{Input, LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::clock::vector_clock::Vector;
use quorate_protocols::crdt::delta_state::{DeltaReplica, Message, News};
use quorate_protocols::crdt::replica::{Config, Share, Update};
use quorate_protocols::crdt::sets::{Change, OrSet};
use quorate_trace::Fact;

use super::replicated::{
    ANSWERS_EARLY, Carries, DURABILITY, Due, EVENTUAL_DELIVERY, Observed, SENDS_ONCE,
    STRONG_CONVERGENCE, judge_replicas, know_the_same, usual_setup,
};
use super::sets::{ADD_WINS, add_wins, has_addition_won, has_removal_come};
use crate::about::{About, about, mutants};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::{Moved, Portrayal};
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct DeltaState {
    nodes: Vec<NodeId>,
    mutants: LabMutants,
}

impl Carries for DeltaReplica {
    type Object = OrSet<char>;
    type Done = Change;

    fn object(&self) -> &OrSet<char> {
        self.set()
    }

    fn known(&self) -> &Vector {
        self.known()
    }

    fn updates(&self) -> &[Update<Change>] {
        self.updates()
    }
}

const REMOVED: &[Goal<DeltaState>] = &[("a removal has come to all", has_removal_come)];

const ADDED: &[Goal<DeltaState>] =
    &[("an addition has won against a concurrent removal", has_addition_won)];

impl Harness for DeltaState {
    type Protocol = DeltaReplica;
    type Facts = Observed<Change>;

    const ABOUT: About = About {
        claims: &[STRONG_CONVERGENCE, ADD_WINS, DURABILITY, EVENTUAL_DELIVERY],
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "sends_what_is_there" breaks "strong_convergence":
                "The delta of a removal is empty, because nothing is there any more.";
            "takes_sent_for_received" breaks "add_wins" in "loss=30":
                "A replica begins the next delta after what it has sent, whether that has arrived or not.";
        },
        scenarios: scenarios! {
            "a_lost_delta_is_in_the_next" in "nodes=2&asks=n1.2@0,n1.2@30,n1.2@60&delay=10-10&lasts=100&faults=cut:n2@25+20":
                "n1 adds three elements. The second delta is lost, and the third has both, because n2 has not acknowledged the second.";
            "a_crash_forgets_the_deltas" in "nodes=2&asks=n1.2@0,n1.2@100&delay=10-10&lasts=200&faults=crash:n1@50+20":
                "n1 forgets in a crash what n2 has acknowledged. Its next message has the whole set.";
        },
        curves: &[Curve {
            name: "message_and_state",
            what: "The elements in the longest message, by the number of updates: the set grows to 26 elements, and messages do not.",
            vary: "requests",
            x: "updates",
            values: &[20, 40, 80],
            measure: "longest",
            y: "elements",
            lines: &[Series { label: "two replicas", setup: "nodes=2&lasts=20000" }],
            seeds: 5,
            holds: messages_stay_short,
        }],
        ..about!(Crdt, "delta_state", "crdt/delta_state.rs")
    };

    const PORTRAYAL: Option<Portrayal<DeltaReplica>> =
        Some(Portrayal::new(tell, draw).pictured(super::picture::of_deltas));

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        usual_setup()
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=2", "nodes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(DeltaState { nodes: setup.ids().collect(), mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let nodes = self.nodes.clone();
        Config { me, nodes, share_interval: ms(200)..ms(300), mutants: self.mutants }
    }

    fn requests(&self, asked: u32, _: NodeId) -> Vec<Change> {
        changes(asked)
    }

    fn observe(
        &self,
        members: &Members<'_, DeltaReplica>,
        moved: NodeId,
        history: &mut Observed<Change>,
    ) -> Result<(), Broken> {
        history.judge_update(members, moved, ADD_WINS.name, |_, asked, done| asked == done)?;
        judge_replicas(members, moved, history, |set, known| {
            add_wins(known, &set.iter().copied().collect())
        })
    }

    fn asked(&self, node: NodeId, _: RequestId, operation: &Change, history: &mut Self::Facts) {
        history.ask(node, *operation);
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, history: &mut Self::Facts) {
        history.crash(node);
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        (): &(),
        history: &mut Observed<Change>,
    ) -> Result<(), Broken> {
        history.answer(node);
        Ok(())
    }

    fn settled(
        &self,
        members: &Members<'_, DeltaReplica>,
        _: &Observed<Change>,
    ) -> Result<(), Broken> {
        know_the_same(members)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, nodes, bounds| Scope {
            goals: ADDED,
            timers: vec![(Share, 1)],
            ..Scope::new(what, nodes, bounds)
        };
        vec![
            scope("three updates, one repeated message", "nodes=2", Bounds::new(0, 1, 3)),
            Scope {
                goals: REMOVED,
                ..scope("two updates, one crash", "nodes=2", Bounds::new(1, 0, 2))
            },
            Scope {
                goals: &[],
                timers: Vec::new(),
                ..scope("two updates of three replicas", "nodes=3", Bounds::new(0, 0, 2))
            },
            Scope {
                goals: &[],
                timers: vec![(Share, UNBOUNDED)],
                awaited: Due::<Self>::DELIVERY,
                ..scope(
                    "two updates, one crash, and news are sent again without end",
                    "nodes=2",
                    Bounds::new(1, 0, 2),
                )
            },
        ]
    }

    fn measures(
        &self,
        members: &Members<'_, DeltaReplica>,
        _: &Observed<Change>,
    ) -> Vec<(&'static str, f64)> {
        let longest = members.live().map(|(_, replica)| replica.longest()).max();
        vec![("longest", longest.unwrap_or(0) as f64)]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((1.0, nodes - 1))
    }
}

/// What clients may do after so many requests: add or remove an element that others may be changing, or add a new one.
pub(super) fn changes(asked: u32) -> Vec<Change> {
    let letter = |number: u32| char::from(b'a' + (number % 26) as u8);
    let (element, new) = (letter(asked / 4), letter(asked));
    vec![Change::Add(element), Change::Remove(element), Change::Add(new)]
}

fn messages_stay_short(lines: &[Points]) -> Result<(), String> {
    match lines[0].iter().find(|(_, longest)| *longest > 8.0) {
        Some((updates, longest)) => Err(format!("{longest} elements after {updates} updates")),
        None => Ok(()),
    }
}

fn draw(replica: &DeltaReplica) -> Vec<Fact> {
    let elements = replica.set().iter().collect();
    vec![Fact::Role("replica".to_owned()), Fact::Value { name: "set", value: elements }]
}

fn tell(moved: &Moved<'_, DeltaReplica>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    Some(match moved.input {
        Input::Ask { request, .. } => {
            format!(
                "A client asks {me} to {request:?}. {me} does so, and sends the others what is new to them."
            )
        }
        Input::Deliver { from, message: Message::News { news, .. } } => {
            let is_new = before.known() != after.known();
            match (news, is_new) {
                (_, false) => format!("{me} gets from {from} what it has already, and says so."),
                (News::Whole(_), true) => {
                    format!("{me} gets the whole set of {from}, and merges it into its own.")
                }
                (News::Changed(_), true) => {
                    format!(
                        "{me} merges what has changed at {from}, and says up to where it has all."
                    )
                }
            }
        }
        Input::Deliver { from, message: Message::Have(upto) } => format!(
            "{me} learns that {from} has its first {upto} changes. The next delta begins after them."
        ),
        Input::Fire(Share) => format!("{me} sends again what others have not acknowledged."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
