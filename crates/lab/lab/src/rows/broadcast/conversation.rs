//! The parts that the rows of broadcasts share: the clients, which hold a conversation, and the claims that all of them make.

use std::marker::PhantomData;

use quorate_core::{LabMutants, NodeId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::broadcast::causal_broadcast::CausalBroadcast;
use quorate_protocols::broadcast::fifo_broadcast::FifoBroadcast;
use quorate_protocols::broadcast::reliable_broadcast::{Config, ReliableBroadcast, Resend};
use quorate_protocols::broadcast::total_order_broadcast::TotalOrderBroadcast;
use quorate_protocols::broadcast::{Line, Parcel, ParcelId};

use crate::about::Claim;
use crate::check::checked_if;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, each_node};
use crate::setup::{Setup, ms};

/// The part of a [`Harness`](crate::harness::Harness) that all kinds of broadcast share. `$conversation` is the harness's field
/// of type [`Conversation`].
macro_rules! clients {
    ($conversation:tt) => {
        type Facts = $crate::rows::broadcast::conversation::Said;

        fn setup() -> $crate::setup::Setup {
            $crate::rows::broadcast::conversation::Conversation::setup()
        }

        fn config(&self, me: NodeId) -> quorate_protocols::broadcast::reliable_broadcast::Config {
            self.$conversation.config(me)
        }

        fn requests(&self, asked: u32, _: NodeId) -> Vec<Line> {
            vec![$crate::rows::broadcast::conversation::Conversation::line(asked)]
        }

        fn answered(
            &self,
            _: NodeId,
            _: quorate_core::RequestId,
            id: &quorate_protocols::broadcast::ParcelId,
            said: &mut Self::Facts,
        ) -> Result<(), Broken> {
            said.promise(*id);
            Ok(())
        }

        fn vouch(
            &self,
            answer: &$crate::harness::Answer<'_, Self::Protocol>,
            said: &Self::Facts,
        ) -> Result<(), Broken> {
            answer.demand("integrity", said.may_say(*answer.response, answer.request))
        }

        const PORTRAYAL: Option<$crate::portrayal::Portrayal<Self::Protocol>> =
            Some($crate::rows::broadcast::portrayal::portrayal());

        fn settled(
            &self,
            members: &Members<'_, Self::Protocol>,
            said: &Self::Facts,
        ) -> Result<(), Broken> {
            $crate::rows::broadcast::conversation::agreement(members, said)
        }
    };
}
pub(super) use clients;

pub(crate) const INTEGRITY: Claim = Claim::new(
    "integrity",
    "No node delivers a parcel twice, and all deliver it with the content that was broadcast.",
);

pub(crate) const AGREEMENT: Claim = Claim::new(
    "agreement",
    "Once there are no more faults, every node delivers each parcel that any node has delivered or was told to broadcast.",
);

/// The setup of the mutant `does_not_relay`: n1 reaches only n2 and crashes.
pub(crate) const SENDER_DIES: &str = "loss=0&duplicates=0&crashes=0&partitions=0&asks=n1@0&delay=10-10\
    &faults=cut:n3@0+15,crash:n1@12+5000&lasts=1000&patience=0";

/// A node that hears the conversation, whatever the order.
pub(crate) trait Hears {
    /// What was delivered here, in that order.
    fn delivered(&self) -> &[Parcel<Line>];

    /// Whether this node knows that every node has all parcels that it has received.
    fn is_quiet(&self) -> bool;

    /// How much came that is not delivered yet.
    fn held_back(&self) -> usize;
}

macro_rules! hears {
    ($($protocol:ident $held_back:expr;)*) => {
        $(impl Hears for $protocol<Line> {
            fn delivered(&self) -> &[Parcel<Line>] {
                self.delivered()
            }

            fn is_quiet(&self) -> bool {
                self.is_quiet()
            }

            fn held_back(&self) -> usize {
                $held_back(self)
            }
        })*
    };
}
hears! {
    ReliableBroadcast (|_: &Self| 0);
    FifoBroadcast Self::held_back;
    CausalBroadcast Self::held_back;
    TotalOrderBroadcast Self::held_back;
}

/// A group of nodes that talk.
pub(crate) struct Conversation {
    nodes: Vec<NodeId>,
    mutants: LabMutants,
}

/// What was said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Said {
    /// The content of each parcel. If an origin lost a parcel in a crash before any node received it, the next parcel gets
    /// the same id.
    lines: SortedMap<ParcelId, Line>,
    /// What was delivered at the origin of each parcel before it.
    before: SortedMap<ParcelId, SortedSet<ParcelId>>,
    /// What clients were told is broadcast.
    promised: SortedSet<ParcelId>,
}

impl Said {
    /// A client was told that this is broadcast.
    pub(crate) fn promise(&mut self, id: ParcelId) {
        self.promised.insert(id);
    }

    /// Whether the parcel that a client is told of has the line that it asked for, as far as the parcel is known.
    pub(crate) fn may_say(&self, id: ParcelId, line: &Line) -> bool {
        self.lines.get(&id).is_none_or(|said| said == line)
    }
}

impl Conversation {
    pub(crate) fn new(setup: &Setup, mutants: LabMutants) -> Self {
        Conversation { nodes: setup.ids().collect(), mutants }
    }

    /// Faults that strike a conversation by chance.
    pub(crate) fn setup() -> Setup {
        Setup {
            requests: 6,
            lasts_ms: 1_000,
            loss: 20,
            duplicates: 20,
            crashes: 2,
            partitions: 1,
            ..Setup::default()
        }
    }

    pub(crate) fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            resend_interval: ms(40)..ms(60),
            mutants: self.mutants,
        }
    }

    /// The first line is the question; all the others are replies.
    pub(crate) fn line(asked: u32) -> Line {
        if asked == 0 { Line::Question } else { Line::Reply(asked) }
    }
}

/// Records the parcels that a node has broadcast, which are among those that have come to it, and checks integrity.
pub(crate) fn integrity(
    node: NodeId,
    come: impl Iterator<Item = Parcel<Line>>,
    delivered: &[Parcel<Line>],
    said: &mut Said,
) -> Result<(), Broken> {
    checked_if(INTEGRITY.name, || !delivered.is_empty());
    let own = come.filter(|parcel| parcel.id.origin == node);
    said.lines.extend(own.map(|Parcel { id, content }| (id, content)));
    let mut before = SortedSet::new();
    for Parcel { id, content } in delivered {
        if said.lines.get(id) != Some(content) {
            let what = format!("{node} delivered {content:?} as {id:?}, which its origin did not");
            return Err(Broken::new(INTEGRITY.name, what));
        }
        if !before.insert(*id) {
            return Err(Broken::new(INTEGRITY.name, format!("{node} delivered {id:?} twice")));
        }
    }
    Ok(())
}

/// Judges whether a node delivered the parcels of each origin one after the other.
pub(crate) fn fifo_order(
    claim: &str,
    node: NodeId,
    delivered: &[Parcel<Line>],
) -> Result<(), Broken> {
    let mut counts: SortedMap<NodeId, u64> = SortedMap::new();
    for Parcel { id, .. } in delivered {
        let count = counts.entry(id.origin).or_default();
        *count += 1;
        checked_if(claim, || id.number > 1);
        if id.number != *count {
            let what = format!("{node} delivered {id:?} before {}.{count}", id.origin);
            return Err(Broken::new(claim, what));
        }
    }
    Ok(())
}

/// Takes note of what a node had delivered before it broadcast, and judges whether it delivered, before each parcel, what its
/// origin had delivered before.
pub(crate) fn causal_order(
    claim: &str,
    node: NodeId,
    delivered: &[Parcel<Line>],
    said: &mut Said,
) -> Result<(), Broken> {
    let mut seen = SortedSet::new();
    for Parcel { id, .. } in delivered {
        if id.origin == node {
            said.before.insert(*id, seen.clone());
        }
        checked_if(claim, || {
            id.origin != node && said.before.get(id).is_some_and(|it| !it.is_empty())
        });
        let mut needed = said.before.get(id).into_iter().flatten();
        if let Some(missing) = needed.find(|before| !seen.contains(before)) {
            let what = format!(
                "{node} delivered {id:?} without {missing:?}, which {} had delivered before",
                id.origin
            );
            return Err(Broken::new(claim, what));
        }
        seen.insert(*id);
    }
    Ok(())
}

/// Checks whether of the sequences that two nodes have delivered, one is a prefix of the other.
pub(crate) fn total_order<'a>(
    claim: &str,
    (node, delivered): (NodeId, &[Parcel<Line>]),
    others: impl Iterator<Item = (NodeId, &'a [Parcel<Line>])>,
) -> Result<(), Broken> {
    for (other, theirs) in others {
        checked_if(claim, || delivered.len().min(theirs.len()) > 1);
        let mut both = delivered.iter().zip(theirs);
        if let Some((ours, theirs)) = both.find(|(ours, theirs)| ours.id != theirs.id) {
            let (ours, theirs) = (ours.id, theirs.id);
            let what = format!("{node} delivered {ours:?} where {other} delivered {theirs:?}");
            return Err(Broken::new(claim, what));
        }
    }
    Ok(())
}

/// Checks whether every node has delivered each parcel that any node has delivered or that a client was told is broadcast,
/// and whether no node still waits for another to have a parcel.
pub(crate) fn agreement<P: Hears>(members: &Members<'_, P>, said: &Said) -> Result<(), Broken> {
    let names = |node: &P| -> SortedSet<ParcelId> {
        node.delivered().iter().map(|parcel| parcel.id).collect()
    };
    // A parcel may be only at its origin.
    let mut due = said.promised.clone();
    due.retain(|id| !members.kept_down().contains(&id.origin));
    members.live().for_each(|(_, node)| due.extend(names(node)));
    for (id, node) in members.live() {
        if let Some(missing) = due.difference(&names(node)).next() {
            let what = format!("{id} has not delivered {missing:?}");
            return Err(Broken::new(AGREEMENT.name, what));
        }
    }
    checked_if(AGREEMENT.name, || !due.is_empty());
    match members.live().find(|(_, node)| members.kept_down().is_empty() && !node.is_quiet()) {
        Some((id, _)) => {
            let what = format!("{id} doesn't know that all others have its parcels");
            Err(Broken::new(AGREEMENT.name, what))
        }
        None => Ok(()),
    }
}

/// The states that every fair run of a conversation reaches.
struct Due<E>(PhantomData<E>);

impl<E: Harness<Protocol: Hears>> Due<E> {
    /// Agreement, of each of three nodes.
    const AGREEMENT: &'static [Eventually<E>] = each_node!(lacks_some, "agreement: ", [0 "n1", 1 "n2", 2 "n3"], " delivers each parcel that another node has delivered");
}

/// Whether another node has delivered a parcel that this node has not.
pub(crate) fn lacks_some<E: Harness<Protocol: Hears>>(
    cluster: &Moment<'_, E>,
    node: usize,
) -> bool {
    let delivered = cluster.state(node).delivered();
    cluster.states().flat_map(Hears::delivered).any(|parcel| !delivered.contains(parcel))
}

/// Whether each node has delivered two parcels.
pub(crate) fn all_deliver_two<E: Harness<Protocol: Hears>>(cluster: &Moment<'_, E>) -> bool {
    cluster.states().all(|node| node.delivered().len() == 2)
}

/// The scopes of broadcasts without a sequencer.
pub(crate) fn scopes<E>(goals: &'static [Goal<E>]) -> Vec<Scope<E>>
where
    E: Harness<Protocol: Hears + quorate_core::Protocol<Timer = Resend>>,
{
    let scope = |what, setup| Scope {
        // No message is lost, so none has to be sent again.
        timers: Vec::new(),
        goals,
        awaited: Due::<E>::AGREEMENT,
        ..Scope::new(what, setup, Bounds { requests: 2, ..Bounds::default() })
    };
    vec![
        scope("two parcels of three nodes", "nodes=3"),
        scope(
            "two parcels of three nodes, of which two never hear each other",
            "nodes=3&faults=link:n1.n3@0+0",
        ),
        Scope {
            bounds: Bounds { crashes: 1, repeats: 1, requests: 2, hints: 0 },
            timers: vec![(Resend, UNBOUNDED)],
            awaited: Due::<E>::AGREEMENT.split_at(2).0,
            ..scope("two parcels, a crash, a repeat", "nodes=2")
        },
    ]
}
