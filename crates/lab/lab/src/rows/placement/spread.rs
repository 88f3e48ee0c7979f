//! What the rows of hashing share: slots that are spread over nodes while these join and leave, and clients write.

use std::marker::PhantomData;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::placement::slots::{
    Config, Request, Response, Retry, Scheme, Slot, Slots, View,
};

use super::portrayal;
use crate::about::{About, Claim, Parameter};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::setup::{Setup, ms};

/// Who decides on the members.
const ROOT: NodeId = NodeId(1);

pub(crate) const ONE_OWNER: Claim =
    Claim::new("one_owner", "No two nodes have a slot at the same time, and none is lost.");
pub(crate) const NO_LOST_WRITE: Claim = Claim::new(
    "no_lost_write",
    "The node that has a slot knows every write to it that was acknowledged to a client.",
);
pub(crate) const ARRIVAL: Claim = Claim::new(
    "arrival",
    "In the end each slot is at the node that the list of members determines, and every client has its answer.",
);

pub(crate) const SLOTS: Parameter =
    Parameter::new("slots", 1..=16_384, 64, "how many slots there are");
pub(crate) const WRITES: Parameter =
    Parameter::new("writes", 0..=1, 1, "0 if clients only ask for other members");
pub(crate) const JOINING: Parameter = Parameter::new(
    "joining",
    0..=100,
    1,
    "how many nodes, the last by name, are not members at the start",
);

/// What one of the rows adds.
pub(crate) trait Hashing: Sized + Send + Sync + 'static {
    /// What the row says of itself.
    const ABOUT: About;

    /// Settings of its own that seeds draw.
    const SETTINGS: &'static [&'static str];

    /// How a node is found for a slot.
    fn scheme(setup: &Setup) -> Scheme;

    /// Judges where slots are after a change of members, and what moved.
    fn judge(scheme: Scheme, before: Option<&Spread>, after: &Spread) -> Result<(), Broken>;
}

/// The members at some time, with the node of each slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Spread {
    pub(crate) members: SortedSet<NodeId>,
    pub(crate) owners: Vec<NodeId>,
}

impl Spread {
    /// The most slots that a node has.
    pub(crate) fn fullest(&self) -> usize {
        let mut loads: SortedMap<NodeId, usize> = SortedMap::new();
        self.owners.iter().for_each(|node| *loads.entry(*node).or_default() += 1);
        loads.into_values().max().unwrap_or(0)
    }

    /// The slots that move from here to there, each with the nodes that had it and have it.
    pub(crate) fn moved(&self, to: &Spread) -> impl Iterator<Item = (NodeId, NodeId)> {
        let both = self.owners.iter().copied().zip(to.owners.iter().copied());
        both.filter(|(before, after)| before != after)
    }
}

pub(crate) struct Hashed<H> {
    nodes: Vec<NodeId>,
    founders: SortedSet<NodeId>,
    slots: u32,
    scheme: Scheme,
    has_writes: bool,
    /// A slot that goes to the last node when all are members.
    written: Slot,
    mutants: LabMutants,
    hashing: PhantomData<fn() -> H>,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The last write to each slot that a client was told of.
    answered: SortedMap<Slot, u64>,
    /// Each view of the root. A crash may take the last ones.
    views: SortedMap<u64, Spread>,
}

impl<H: Hashing> Hashed<H> {
    /// That no other node has a slot of this one, and that it knows of all writes.
    fn judge_slots(
        &self,
        members: &Members<'_, Slots>,
        moved: NodeId,
        facts: &Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        let others: Vec<_> = members.live().filter(|(node, _)| *node != moved).collect();
        checked_if(ONE_OWNER.name, || !state.held().0.is_empty());
        checked_if(NO_LOST_WRITE.name, || {
            facts.answered.keys().any(|slot| state.held().0.contains_key(slot))
        });
        for (slot, writes) in &state.held().0 {
            if let Some((other, _)) =
                others.iter().find(|(_, other)| other.held().0.contains_key(slot))
            {
                let what = format!("{moved} and {other} both have {slot:?}");
                return Err(Broken::new(ONE_OWNER.name, what));
            }
            let answered = facts.answered.get(slot).copied().unwrap_or(0);
            if *writes < answered {
                let what = format!(
                    "{moved} knows of {writes} writes to {slot:?}, and a client of {answered}"
                );
                return Err(Broken::new(NO_LOST_WRITE.name, what));
            }
        }
        let known = |(_, state): (NodeId, &Slots)| {
            let sent: usize = state.under_way().map(|parcel| parcel.0.len()).sum();
            state.held().0.len() + sent
        };
        let is_seen = members.live().count() as u64 == members.count();
        if is_seen && members.live().map(known).sum::<usize>() < self.slots as usize {
            return Err(Broken::new(ONE_OWNER.name, "a slot is at no node and on its way to none"));
        }
        Ok(())
    }

    /// How many slots move when one member leaves, of a hundred, on average over the members. As many move when it joins.
    fn moved(&self, spread: &Spread) -> f64 {
        let count = spread.members.len();
        let leaves = |node: &NodeId| {
            let mut members = spread.members.clone();
            members.remove(node);
            let owners = self.scheme.owners(&members, self.slots);
            spread.moved(&Spread { members, owners }).count()
        };
        let moved: usize = spread.members.iter().map(leaves).sum();
        100.0 * moved as f64 / (count * self.slots as usize) as f64
    }
}

fn is_at_rest<H: Hashing>(harness: &Hashed<H>, members: &Members<'_, Slots>) -> Result<(), Broken> {
    let newest = members.live().map(|(_, state)| state.view().number).max();
    for (node, state) in members.live() {
        let owned = state.owners().iter().filter(|owner| **owner == node).count();
        let is_wrong = |slot: &Slot| state.owners()[slot.0 as usize] != node;
        let what = if Some(state.view().number) != newest {
            "does not know the members"
        } else if state.is_waiting(&harness.config(node)) {
            "waits for an answer"
        } else if state.held().0.len() != owned || state.held().0.keys().any(is_wrong) {
            "does not have the slots that it should"
        } else {
            continue;
        };
        return Err(Broken::new(ARRIVAL.name, format!("{node} {what}")));
    }
    Ok(())
}

fn goals<H: Hashing>() -> &'static [Goal<Hashed<H>>] {
    &[
        ("a slot arrives at the node that joined", |cluster| !cluster.state(1).held().0.is_empty()),
        ("a slot with a write in it has moved", |cluster| {
            cluster.state(1).held().0.values().any(|writes| *writes > 0)
        }),
    ]
}

fn awaited<H: Hashing>() -> &'static [Eventually<Hashed<H>>] {
    &[Eventually {
        name: "arrival: no slot is in transit",
        after: Some(|cluster| cluster.states().any(|state| state.under_way().next().is_some())),
        comes: |cluster| cluster.states().all(|state| state.under_way().next().is_none()),
    }]
}

impl<H: Hashing> Harness for Hashed<H> {
    type Protocol = Slots;
    type Facts = Facts;

    const ABOUT: About = H::ABOUT;

    fn setup() -> Setup {
        Setup { nodes: 5, requests: 12, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: H::SETTINGS, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let joining = setup.parameter(&H::ABOUT, JOINING.name).unsigned_abs();
        if joining >= setup.nodes {
            let nodes = setup.nodes;
            return Err(format!(
                "joining={joining}: of {nodes} nodes, one is a member at the start"
            ));
        }
        let slots = setup.parameter(&H::ABOUT, SLOTS.name).unsigned_abs() as u32;
        let scheme = H::scheme(setup);
        let owners = scheme.owners(&setup.ids().collect(), slots);
        let written = owners.iter().position(|owner| *owner == NodeId(setup.nodes)).unwrap_or(0);
        Ok(Hashed {
            nodes: setup.ids().collect(),
            founders: setup.ids().take((setup.nodes - joining) as usize).collect(),
            slots,
            scheme,
            has_writes: setup.parameter(&H::ABOUT, WRITES.name) == 1,
            written: Slot(written as u32),
            mutants,
            hashing: PhantomData,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            root: ROOT,
            founders: self.founders.clone(),
            slots: self.slots,
            scheme: self.scheme,
            retry: ms(100)..ms(150),
            mutants: self.mutants,
        }
    }

    /// A write; and of the root, that the last node joins, or that the second leaves.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Request> {
        let mut requests = vec![Request::Write(self.written)];
        if node == ROOT {
            requests.push(Request::Join(NodeId(self.nodes.len() as u64)));
            requests.push(Request::Leave(NodeId(2)));
        }
        if !self.has_writes {
            requests.remove(0);
        }
        requests
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if asking.asked == 0 && self.has_writes {
            // A run of one request shows what it costs where another node has the slot.
            let owners = self.scheme.owners(&self.founders, self.slots);
            let other = owners.iter().position(|owner| *owner != ROOT).unwrap_or(0);
            return Some((ROOT, Request::Write(Slot(other as u32))));
        }
        let node = asking.any_node();
        Some(match asking.rng.below(if self.has_writes { 4 } else { 2 }) {
            0 => (ROOT, Request::Join(node)),
            1 => (ROOT, Request::Leave(node)),
            _ => (node, Request::Write(Slot(asking.rng.below(self.slots.into()) as u32))),
        })
    }

    fn observe(
        &self,
        members: &Members<'_, Slots>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        self.judge_slots(members, moved, facts)?;
        let Some(state) = members.state(moved).filter(|_| moved == ROOT) else { return Ok(()) };
        let View { number, members } = state.view();
        if facts.views.get(number).is_some_and(|known| known.members == *members) {
            return Ok(());
        }
        let after = Spread { members: members.clone(), owners: state.owners().to_vec() };
        H::judge(self.scheme, facts.views.get(&(number - 1)), &after)?;
        facts.views.insert(*number, after);
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, Slots>, _: &Self::Facts) -> Result<(), Broken> {
        let (Request::Write(asked), Response::Written(slot, _)) = (answer.request, answer.response)
        else {
            return Ok(());
        };
        answer.demand(NO_LOST_WRITE.name, asked == slot)
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if let Response::Written(slot, writes) = response {
            let last = facts.answered.entry(*slot).or_default();
            *last = (*last).max(*writes);
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Slots>, _: &Facts) -> Result<(), Broken> {
        is_at_rest(self, members)?;
        members.are_answered(ARRIVAL.name)
    }

    const PORTRAYAL: Option<Portrayal<Slots>> = Some(portrayal::PORTRAYAL);

    fn scopes() -> Vec<Scope<Self>> {
        let setup = "nodes=2&slots=3";
        vec![
            Scope {
                timers: vec![(Retry, 1)],
                goals: goals::<H>(),
                ..Scope::new(
                    "two requests, one crash, one repeated message",
                    setup,
                    Bounds::new(1, 1, 2),
                )
            },
            Scope {
                goals: goals::<H>(),
                ..Scope::new("three requests, one repeated message", setup, Bounds::new(0, 1, 3))
            },
            Scope {
                timers: vec![(Retry, UNBOUNDED)],
                goals: &goals::<H>()[..1],
                awaited: awaited::<H>(),
                ..Scope::new(
                    "another member, one crash, and all is said again without end",
                    "nodes=2&slots=3&writes=0",
                    Bounds::new(1, 0, 1),
                )
            },
        ]
    }

    const COUNTS_RECORDS: bool = false;

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(&self, members: &Members<'_, Slots>, _: &Facts) -> Vec<(&'static str, f64)> {
        let Some((_, state)) = members.live().next() else { return Vec::new() };
        let members = state.view().members.clone();
        let owners = self.scheme.owners(&members, self.slots);
        let spread = Spread { members, owners };
        let average = f64::from(self.slots) / spread.members.len() as f64;
        let mut measures = vec![("fullest", spread.fullest() as f64 / average)];
        if spread.members.len() > 1 {
            measures.push(("moved", self.moved(&spread)));
        }
        measures
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}
