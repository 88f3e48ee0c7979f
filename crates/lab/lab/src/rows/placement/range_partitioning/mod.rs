//! Range partitioning on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::placement::range_partitioning::{
    Config, Key, Ranges, Request, Response, Retry,
};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

/// The node that has all keys at the start.
const FIRST: NodeId = NodeId(1);

pub(crate) struct RangePartitioning {
    nodes: Vec<NodeId>,
    keys: u32,
    in_turn: i64,
    mutants: LabMutants,
}

/// The last write to each key that a client was told of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Answered(SortedMap<Key, u64>);

const CLAIMS: &[Claim] = &[
    Claim::new(
        "one_owner",
        "No two nodes have a key at the same time, and none is lost in a move.",
    ),
    Claim::new(
        "no_lost_write",
        "The node that has a key knows every write to it that was acknowledged to a client.",
    ),
    Claim::new("arrival", "In the end no range is in transit, and every client has its answer."),
];

const MUTANTS: &[Mutant] = mutants! {
    "both_halves_serve" breaks "one_owner": "After a split, the node goes on serving the upper half in the lower one.";
    "sends_before_durable" breaks "one_owner" in "crashes=8": "A range is sent before its departure is durable.";
    "takes_a_range_again" breaks "one_owner" in "duplicates=50&delay=1-300&requests=50":
        "A node accepts a late copy of a range that it has given away since.";
    "keeps_writes_in_memory" breaks "no_lost_write" in "crashes=8&requests=50": "A node does not persist a client's write.";
    "sends_once" breaks "arrival": "A node does not repeat messages without an answer.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("keys", 2..=1_000, 8, "how many keys there are, in order"),
    Parameter::new(
        "in_turn",
        0..=2,
        0,
        "what explorations ask for: 0 anything; 1 a split, a write, a move, a write and a move back; 2 the same without writes",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_split_and_a_move_during_writes" in "asks=n1.1@0,n1.3@5,n2@1,n1@9&delay=10-10&lasts=300":
        "n1 splits its range and gives the upper half to n2. A write that n2 passes on comes too late: n1 says where the key is now, and n2 makes the write itself.";
    "the_sender_crashes" in "asks=n1.1@0,n1.3@5,n1@6&delay=10-10&lasts=400&faults=link:n1.n2@0+60,crash:n1@20+100":
        "n1 crashes after the message with the upper half was lost. It knows that it has given up that half, and sends it again.";
    "the_receiver_is_down" breaks "arrival" in "asks=n1.1@0,n1.3@5,n1@6&delay=10-10&lasts=400&patience=0&faults=crash:n2@2+9000":
        "n2 is down when the upper half comes. n1 does not take it back, since n2 may have it. So no node serves it.";
};

const IN_TURN: &str = "nodes=2&keys=2&in_turn=1";

const GOALS: &[Goal<RangePartitioning>] = &[
    ("two nodes have a range each", |cluster| {
        cluster.states().filter(|state| state.parts().next().is_some()).count() == 2
    }),
    ("a write has moved", |cluster| cluster.state(1).parts().any(|part| !part.writes.is_empty())),
];

const ARRIVES: &[Eventually<RangePartitioning>] = &[Eventually {
    name: "arrival: no range is in transit",
    after: Some(|cluster| cluster.states().any(|state| state.under_way().next().is_some())),
    comes: |cluster| cluster.states().all(|state| state.under_way().next().is_none()),
}];

impl Harness for RangePartitioning {
    type Protocol = Ranges;
    type Facts = Answered;

    const ABOUT: About = about!(Placement, "range_partitioning", "placement/range_partitioning.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup { requests: 20, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5", "keys=2", "keys=100"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let keys = setup.parameter(&Self::ABOUT, "keys").unsigned_abs() as u32;
        let in_turn = setup.parameter(&Self::ABOUT, "in_turn");
        Ok(RangePartitioning { nodes: setup.ids().collect(), keys, in_turn, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            first: FIRST,
            keys: self.keys,
            retry: ms(100)..ms(150),
            mutants: self.mutants,
        }
    }

    /// A write of the key in the middle; and of n1, a split there, a merge, and a move to n2.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let middle = Key(self.keys / 2);
        let next = match (self.in_turn, asked % 5) {
            (0, _) => None,
            (1, 0) | (2, 0) => Some(Request::Split(middle)),
            (1, 2) | (2, 1) => Some(Request::Move(middle, NodeId(2))),
            (1, 4) | (2, 2) => Some(Request::Move(middle, FIRST)),
            _ => Some(Request::Write(middle)),
        };
        if let Some(next) = next {
            let is_asked = node == FIRST || matches!(next, Request::Write(_));
            return is_asked.then_some(next).into_iter().collect();
        }
        let mut requests = vec![Request::Write(middle)];
        if node == FIRST {
            let to = NodeId(2);
            requests.extend([
                Request::Split(middle),
                Request::Merge(middle),
                Request::Move(middle, to),
            ]);
        }
        requests
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if asking.asked == 0 {
            // A run of one request shows what it costs at a node that does not have the key.
            let other = if asking.nodes > 1 { NodeId(2) } else { FIRST };
            return Some((other, Request::Write(Key(0))));
        }
        let (node, to) = (asking.any_node(), asking.any_node());
        let key = Key(asking.rng.below(self.keys.into()) as u32);
        let request = match asking.rng.below(8) {
            0 | 1 => Request::Split(key),
            2 => Request::Merge(key),
            3 | 4 => Request::Move(key, to),
            _ => Request::Write(key),
        };
        Some((node, request))
    }

    fn observe(
        &self,
        members: &Members<'_, Ranges>,
        moved: NodeId,
        Answered(answered): &mut Answered,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        let others: Vec<_> = members.live().filter(|(node, _)| *node != moved).collect();
        checked_if("one_owner", || state.parts().next().is_some());
        checked_if("no_lost_write", || answered.keys().any(|key| state.writes(*key).is_some()));
        let are_all_up = others.len() + 1 == self.nodes.len();
        for key in (0..self.keys).map(Key) {
            let elsewhere = others.iter().find(|(_, other)| other.writes(key).is_some());
            match (state.writes(key), elsewhere) {
                (Some(_), Some((other, _))) => {
                    let what = format!("{moved} and {other} both have {key:?}");
                    return Err(Broken::new("one_owner", what));
                }
                (Some(writes), None) => {
                    let known = answered.get(&key).copied().unwrap_or(0);
                    if writes < known {
                        let what = format!(
                            "{moved} knows of {writes} writes to {key:?}, and a client of {known}"
                        );
                        return Err(Broken::new("no_lost_write", what));
                    }
                }
                (None, None) if are_all_up => {
                    let is_sent = members.live().any(|(_, state)| {
                        state.under_way().any(|part| part.start <= key && key < part.end)
                    });
                    if !is_sent {
                        let what = format!("{key:?} is at no node and on its way to none");
                        return Err(Broken::new("one_owner", what));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, Ranges>, _: &Self::Facts) -> Result<(), Broken> {
        let (Request::Write(asked), Response::Written(key, _)) = (answer.request, answer.response)
        else {
            return Ok(());
        };
        answer.demand("no_lost_write", asked == key)
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        response: &Response,
        Answered(answered): &mut Answered,
    ) -> Result<(), Broken> {
        if let Response::Written(key, writes) = response {
            let last = answered.entry(*key).or_default();
            *last = (*last).max(*writes);
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Ranges>, _: &Answered) -> Result<(), Broken> {
        match members.live().find(|(_, state)| state.is_waiting()) {
            Some((node, _)) => Err(Broken::new("arrival", format!("{node} waits for an answer"))),
            None => members.are_answered("arrival"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, repeats, requests| Scope {
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
        };
        vec![
            Scope {
                timers: vec![(Retry, 1)],
                ..scope(
                    "a split, a write, a move and a write, one crash, one repeated message",
                    IN_TURN,
                    1,
                    1,
                    4,
                )
            },
            scope("the same and a move back, one repeated message, no crash", IN_TURN, 0, 1, 5),
            Scope {
                timers: vec![(Retry, UNBOUNDED)],
                awaited: ARRIVES,
                goals: &GOALS[..1],
                ..scope(
                    "a split and a move, one crash, and all is said again without end",
                    "nodes=2&keys=2&in_turn=2",
                    1,
                    0,
                    2,
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}
