//! Operation-based replication on show.

use quorate_core::{Input, LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::broadcast::ParcelId;
use quorate_protocols::broadcast::reliable_broadcast::{Config, Message, Resend};
use quorate_protocols::clock::vector_clock::Vector;
use quorate_protocols::crdt::operation_based::OperationReplica;
use quorate_protocols::crdt::replica::Update;
use quorate_protocols::crdt::sets::Change;
use quorate_trace::Fact;

use super::delta_state::changes;
use super::replicated::{
    Carries, Due, EVENTUAL_DELIVERY, Observed, STRONG_CONVERGENCE, judge_replicas, know_the_same,
    usual_setup,
};
use super::sets::{ADD_WINS, add_wins, has_addition_won};
use crate::about::{About, about, mutants};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::{Moved, Portrayal};
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct OperationBased {
    nodes: Vec<NodeId>,
    mutants: LabMutants,
}

impl Carries for OperationReplica {
    type Object = SortedSet<(char, ParcelId)>;
    type Done = Change;

    fn object(&self) -> &SortedSet<(char, ParcelId)> {
        self.elements()
    }

    fn known(&self) -> &Vector {
        self.known()
    }

    fn updates(&self) -> &[Update<Change>] {
        self.updates()
    }
}

const HELD_BACK: &[Goal<OperationBased>] = &[("an operation is held back", |cluster| {
    cluster.states().any(|replica| replica.held_back() > 0)
})];

const ADDED: &[Goal<OperationBased>] =
    &[("an addition has won against a concurrent removal", has_addition_won)];

impl Harness for OperationBased {
    type Protocol = OperationReplica;
    type Facts = Observed<Change>;

    const ABOUT: About = About {
        claims: &[STRONG_CONVERGENCE, ADD_WINS, EVENTUAL_DELIVERY],
        mutants: mutants! {
            "removes_without_tags" breaks "add_wins":
                "A removal takes away every addition of the element that came before it, also those that it did not know of.";
            "delivers_before_the_dependency" breaks "strong_convergence":
                "A replica performs operations as they arrive. An addition that comes after its removal stays for good.";
            "never_sends_again" breaks "eventual_delivery" in "loss=30":
                "A replica broadcasts an operation once, and not again if the message is lost.";
        },
        scenarios: scenarios! {
            "a_removal_waits_for_its_addition" in "asks=n1@0,n2.1@25&delay=10-10&faults=cut:n3@0+24&lasts=100":
                "n1 adds an element and n2 removes it. n3 has missed the addition, and holds the removal back until it comes.";
        },
        ..about!(Crdt, "operation_based", "crdt/operation_based.rs")
    };

    const PORTRAYAL: Option<Portrayal<OperationReplica>> =
        Some(Portrayal::new(tell, draw).pictured(super::picture::of_operations));

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        usual_setup()
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=2", "nodes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(OperationBased { nodes: setup.ids().collect(), mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let nodes = self.nodes.clone();
        Config { me, nodes, resend_interval: ms(40)..ms(60), mutants: self.mutants }
    }

    fn requests(&self, asked: u32, _: NodeId) -> Vec<Change> {
        changes(asked)
    }

    fn observe(
        &self,
        members: &Members<'_, OperationReplica>,
        moved: NodeId,
        history: &mut Observed<Change>,
    ) -> Result<(), Broken> {
        history.judge_update(members, moved, ADD_WINS.name, |_, asked, done| asked == done)?;
        judge_replicas(members, moved, history, |elements, known| {
            add_wins(known, &elements.iter().map(|(element, _)| *element).collect())
        })
    }

    fn asked(&self, node: NodeId, _: RequestId, operation: &Change, history: &mut Self::Facts) {
        history.ask(node, *operation);
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, history: &mut Self::Facts) {
        history.crash(node);
    }

    fn settled(
        &self,
        members: &Members<'_, OperationReplica>,
        _: &Observed<Change>,
    ) -> Result<(), Broken> {
        know_the_same(members)?;
        match members
            .live()
            .find(|(_, replica)| members.kept_down().is_empty() && !replica.is_quiet())
        {
            Some((node, _)) => {
                let what = format!("{node} doesn't know that all others have its operations");
                Err(Broken::new(EVENTUAL_DELIVERY.name, what))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope =
            |what, nodes, bounds| Scope { goals: HELD_BACK, ..Scope::new(what, nodes, bounds) };
        vec![
            scope("two operations of three replicas", "nodes=3", Bounds::new(0, 0, 2)),
            Scope {
                goals: ADDED,
                ..scope("three operations, one repeated message", "nodes=2", Bounds::new(0, 1, 3))
            },
            Scope {
                goals: &[],
                timers: vec![(Resend, UNBOUNDED)],
                awaited: Due::<Self>::DELIVERY,
                ..scope(
                    "two operations, one crash, and they are sent again without end",
                    "nodes=2",
                    Bounds::new(1, 0, 2),
                )
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * (nodes - 1)))
    }
}

fn draw(replica: &OperationReplica) -> Vec<Fact> {
    let elements: SortedSet<char> =
        replica.elements().iter().map(|(element, _)| *element).collect();
    let mut facts = vec![
        Fact::Role("replica".to_owned()),
        Fact::Value { name: "set", value: elements.iter().collect() },
    ];
    if replica.held_back() > 0 {
        facts.push(Fact::Value { name: "held back", value: replica.held_back().to_string() });
    }
    facts
}

fn tell(moved: &Moved<'_, OperationReplica>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    Some(match moved.input {
        Input::Ask { request, .. } => {
            format!(
                "A client asks {me} to {request:?}. {me} does so, and broadcasts the operation."
            )
        }
        Input::Deliver { from, message: Message::Relay(parcel) | Message::Again(parcel) } => {
            let operation = &parcel.content.content;
            if after.held_back() > before.held_back() {
                format!(
                    "{me} is told to {operation:?}, and holds that back until what came before it arrives."
                )
            } else if before.known() == after.known() {
                format!("{me} hears again from {from} what it has already.")
            } else if after.held_back() < before.held_back() {
                format!(
                    "{me} is told to {operation:?}. It does so, and then what had to wait for this."
                )
            } else {
                format!("{me} is told to {operation:?}, does so, and passes it on.")
            }
        }
        Input::Deliver { from, message: Message::Have(id) } => {
            format!("{me} learns that {from} has the operation {id:?}.")
        }
        Input::Fire(_) => format!("{me} sends again what others may lack."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
