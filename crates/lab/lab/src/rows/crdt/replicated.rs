//! The harness that all state-based types share: clients, the claims that every such type makes, and the explorations.
//!
//! A row adds what its type means ([`Kind::judge`]): what a replica shows is a function of the updates that it knows, and of
//! which of them knew of which. The judges compute it from the history, and never merge anything.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::marker::PhantomData;

use quorate_core::{Input, LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::clock::vector_clock::Vector;
use quorate_protocols::clock::version_vector::Dot;
use quorate_protocols::crdt::Object;
use quorate_protocols::crdt::replica::{Config, Replica, Share, Update};
use quorate_trace::Fact;

use crate::about::{About, Claim, Mutant, Parameter};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates};
use crate::portrayal::{Moved, Portrayal};
use crate::setup::{Setup, ms};

pub(super) const STRONG_CONVERGENCE: Claim =
    Claim::new("strong_convergence", "Replicas that know the same updates are in the same state.");

pub(super) const EVENTUAL_DELIVERY: Claim =
    Claim::new("eventual_delivery", "In the end every replica knows every update.");

pub(super) const DURABILITY: Claim =
    Claim::new("durability", "A replica never loses an update that a client was told is done.");

pub(super) const ANSWERS_EARLY: Mutant = Mutant {
    name: "answers_before_its_disk",
    what: "A replica tells its client that an update is done before it is durable.",
    breaks: DURABILITY.name,
    setup: "crashes=6&requests=50",
};

pub(super) const SENDS_ONCE: Mutant = Mutant {
    name: "sends_once",
    what: "A replica sends its state with each update, and not again if the message is lost.",
    breaks: EVENTUAL_DELIVERY.name,
    setup: "loss=30",
};

pub(super) const BEYOND: Parameter = Parameter::new(
    "beyond",
    0..=1,
    0,
    "0 to judge what the type promises, 1 to judge also what no such type can promise",
);

/// Why a claim that a type does not promise is not checked.
pub(super) const NOT_PROMISED: &str = "It is not promised, and checked with beyond=1.";

/// A type that replicas keep, with what it takes to show it.
pub(crate) trait Kind:
    Object<Operation: Send + Sync, Done: Send + Sync> + super::picture::Parts + Send + Sync + 'static
{
    /// What the row says of itself.
    const ABOUT: About;
    /// What some run of the explorations must reach.
    const GOALS: &'static [Goal<Replicated<Self>>];

    /// What a client may ask of a replica, after so many requests.
    fn operations(asked: u32, node: NodeId, is_beyond: bool) -> Vec<Self::Operation>;

    /// The claim that breaks if a replica does something else than its client has asked.
    const MEANING: &'static str;

    /// Whether a replica has done what its client asked. This is its state right after the update.
    fn is_as_asked(replica: &Replica<Self>, operation: &Self::Operation, done: &Self::Done)
    -> bool;

    /// Judges what a replica shows that knows these updates.
    fn judge(&self, known: &Known<'_, Self::Done>, is_beyond: bool) -> Result<(), Broken>;

    /// What it shows, for people: each with its name.
    fn shown(&self) -> Vec<(&'static str, String)>;
}

/// The updates that a replica knows.
pub(crate) struct Known<'a, D>(Vec<(Dot, &'a Update<D>)>);

impl<'a, D> Known<'a, D> {
    /// What came of each.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Dot, &'a D)> {
        self.0.iter().map(|(dot, update)| (*dot, &update.done))
    }

    /// Whether one of them was made in knowledge of this one, and is such.
    pub(super) fn is_followed(&self, dot: Dot, is_such: impl Fn(&D) -> bool) -> bool {
        self.0.iter().any(|(_, later)| dot.is_in(&later.past) && is_such(&later.done))
    }
}

/// What has happened.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Observed<D, O = D> {
    /// Every update, by its replica and its number there.
    updates: SortedMap<Dot, Update<D>>,
    /// How many updates of each replica its clients were told are done.
    answered: SortedMap<NodeId, u64>,
    /// What clients have asked of each replica, and it has not done yet. Only simulations tell.
    asked: SortedMap<NodeId, VecDeque<O>>,
}

impl<D, O> Default for Observed<D, O> {
    fn default() -> Self {
        Observed { updates: SortedMap::new(), answered: SortedMap::new(), asked: SortedMap::new() }
    }
}

impl<D, O> Observed<D, O> {
    /// A client was told that an update of this replica is done.
    pub(super) fn answer(&mut self, node: NodeId) {
        *self.answered.entry(node).or_default() += 1;
    }

    /// A client has asked a replica for an operation.
    pub(super) fn ask(&mut self, node: NodeId, operation: O) {
        self.asked.entry(node).or_default().push_back(operation);
    }

    /// A replica has crashed, and will not do what it was asked.
    pub(super) fn crash(&mut self, node: NodeId) {
        self.asked.remove(&node);
    }

    /// Checks that an update which a replica has just made is the one that its client asked for. All other checks go by the
    /// replica's account of its updates, and this one makes that account the clients' own.
    pub(super) fn judge_update<P: Carries<Done = D>>(
        &mut self,
        members: &Members<'_, P>,
        moved: NodeId,
        claim: &str,
        is_as_asked: impl FnOnce(&P, &O, &D) -> bool,
    ) -> Result<(), Broken>
    where
        O: Debug,
    {
        let Some(replica) = members.state(moved) else { return Ok(()) };
        let dot = Dot { of: moved, number: replica.updates().len() as u64 };
        let Some(update) = replica.updates().last().filter(|_| !self.updates.contains_key(&dot))
        else {
            return Ok(());
        };
        match self.asked.get_mut(&moved).and_then(VecDeque::pop_front) {
            Some(operation) if !is_as_asked(replica, &operation, &update.done) => {
                let what =
                    format!("{moved} was asked to {operation:?}, and has {:?}", replica.object());
                Err(Broken::new(claim, what))
            }
            _ => Ok(()),
        }
    }
}

/// A replica, however it tells others of its updates.
pub(super) trait Carries {
    /// What it keeps.
    type Object: Debug + PartialEq;
    /// What came of an update.
    type Done: Clone;

    /// What it keeps.
    fn object(&self) -> &Self::Object;

    /// How many updates of each replica it knows.
    fn known(&self) -> &Vector;

    /// Its own updates, in their order.
    fn updates(&self) -> &[Update<Self::Done>];
}

impl<T: Object> Carries for Replica<T> {
    type Object = T;
    type Done = T::Done;

    fn object(&self) -> &T {
        self.object()
    }

    fn known(&self) -> &Vector {
        self.known()
    }

    fn updates(&self) -> &[Update<T::Done>] {
        self.updates()
    }
}

/// Takes note of the updates of a replica, and judges what it has: beside the other replicas, and by what it means.
pub(super) fn judge_replicas<P: Carries, O>(
    members: &Members<'_, P>,
    moved: NodeId,
    history: &mut Observed<P::Done, O>,
    judge: impl FnOnce(&P::Object, &Known<'_, P::Done>) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let Some(replica) = members.state(moved) else { return Ok(()) };
    let count = replica.updates().len() as u64;
    let answered = history.answered.get(&moved).copied().unwrap_or(0);
    checked_if(DURABILITY.name, || answered > 0);
    if count < answered {
        let what = format!("{moved} has {count} updates of its clients, which know of {answered}");
        return Err(Broken::new(DURABILITY.name, what));
    }
    // An update that a crash has undone was not sent to any other replica. Its number is given again.
    history.updates.retain(|dot, _| dot.of != moved || dot.number <= count);
    for (update, number) in replica.updates().iter().zip(1..) {
        history.updates.insert(Dot { of: moved, number }, update.clone());
    }
    checked_if(STRONG_CONVERGENCE.name, || {
        replica.known().entries() > 0
            && members.live().any(|(node, other)| node != moved && other.known() == replica.known())
    });
    let is_equal =
        |other: &P| other.known() != replica.known() || other.object() == replica.object();
    if let Some((other, its)) = members.live().find(|(_, other)| !is_equal(other)) {
        let (ours, its) = (replica.object(), its.object());
        let what =
            format!("{moved} has {ours:?}, and {other}, which knows the same updates, has {its:?}");
        return Err(Broken::new(STRONG_CONVERGENCE.name, what));
    }
    let known = history.updates.iter().filter(|(dot, _)| dot.is_in(replica.known()));
    let known = Known(known.map(|(dot, update)| (*dot, update)).collect());
    judge(replica.object(), &known)
        .map_err(|Broken { claim, what }| Broken { claim, what: format!("{moved} {what}") })
}

/// Checks whether all replicas know the same updates.
pub(super) fn know_the_same<P: Carries>(members: &Members<'_, P>) -> Result<(), Broken> {
    let mut live = members.live();
    let Some((one, first)) = live.next() else { return Ok(()) };
    checked_if(EVENTUAL_DELIVERY.name, || {
        first.known().entries() > 0 && members.live().count() > 1
    });
    match live.find(|(_, other)| other.known() != first.known()) {
        Some((other, _)) => {
            let what = format!("{one} and {other} do not know the same updates");
            Err(Broken::new(EVENTUAL_DELIVERY.name, what))
        }
        None => Ok(()),
    }
}

/// Replicas of an object, which send their whole state.
pub(crate) struct Replicated<T> {
    nodes: Vec<NodeId>,
    is_beyond: bool,
    mutants: LabMutants,
    kind: PhantomData<fn() -> T>,
}

/// Whether some replica knows what another does not.
pub(super) fn do_replicas_differ<E: Harness<Protocol: Carries>>(cluster: &Moment<'_, E>) -> bool {
    let mut known = cluster.states().map(Carries::known);
    let first = known.next();
    known.any(|known| Some(known) != first)
}

/// Faults that strike replicas by chance.
pub(super) fn usual_setup() -> Setup {
    Setup { requests: 12, ..Setup::faulty() }
}

/// What every fair run comes to.
pub(super) struct Due<E>(PhantomData<E>);

impl<E: Harness<Protocol: Carries>> Due<E> {
    pub(super) const DELIVERY: &'static [Eventually<E>] = &[Eventually {
        name: "eventual_delivery: replicas that differ come to know the same",
        after: Some(do_replicas_differ),
        comes: |cluster| !do_replicas_differ(cluster),
    }];
}

impl<T: Kind> Harness for Replicated<T> {
    type Protocol = Replica<T>;
    type Facts = Observed<T::Done, T::Operation>;

    const ABOUT: About = T::ABOUT;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        usual_setup()
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=2", "nodes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let has_beyond = T::ABOUT.parameters.iter().any(|it| it.name == BEYOND.name);
        let is_beyond = has_beyond && setup.parameter(&T::ABOUT, BEYOND.name) == 1;
        Ok(Replicated { nodes: setup.ids().collect(), is_beyond, mutants, kind: PhantomData })
    }

    fn config(&self, me: NodeId) -> Config {
        let nodes = self.nodes.clone();
        Config { me, nodes, share_interval: ms(200)..ms(300), mutants: self.mutants }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<T::Operation> {
        T::operations(asked, node, self.is_beyond)
    }

    fn observe(
        &self,
        members: &Members<'_, Replica<T>>,
        moved: NodeId,
        history: &mut Self::Facts,
    ) -> Result<(), Broken> {
        history.judge_update(members, moved, T::MEANING, T::is_as_asked)?;
        judge_replicas(members, moved, history, |object: &T, known| {
            object.judge(known, self.is_beyond)
        })
    }

    fn asked(
        &self,
        node: NodeId,
        _: RequestId,
        operation: &T::Operation,
        history: &mut Self::Facts,
    ) {
        history.ask(node, operation.clone());
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, history: &mut Self::Facts) {
        history.crash(node);
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        (): &(),
        history: &mut Self::Facts,
    ) -> Result<(), Broken> {
        history.answer(node);
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Replica<T>>, _: &Self::Facts) -> Result<(), Broken> {
        know_the_same(members)
    }

    const PORTRAYAL: Option<Portrayal<Replica<T>>> =
        Some(Portrayal::new(tell, draw).pictured(super::picture::of_states));

    fn scopes() -> Vec<Scope<Self>> {
        let scope =
            |what, setup, bounds| Scope { goals: T::GOALS, ..Scope::new(what, setup, bounds) };
        vec![
            scope("three updates, one repeated message", "nodes=2", Bounds::new(0, 1, 3)),
            scope("three updates, one crash", "nodes=2", Bounds::new(1, 0, 3)),
            Scope {
                goals: &[],
                ..scope("three updates of three replicas", "nodes=3", Bounds::new(0, 0, 3))
            },
            Scope {
                timers: vec![(Share, UNBOUNDED)],
                goals: &[],
                awaited: Due::<Self>::DELIVERY,
                ..scope(
                    "two updates, one crash, and states are sent again without end",
                    "nodes=2",
                    Bounds::new(1, 0, 2),
                )
            },
        ]
    }

    const COUNTS_RECORDS: bool = false;

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((1.0, nodes - 1))
    }
}

fn draw<T: Kind>(replica: &Replica<T>) -> Vec<Fact> {
    let shown = replica.object().shown().into_iter();
    let values = shown.map(|(name, value)| Fact::Value { name, value });
    [Fact::Role("replica".to_owned())].into_iter().chain(values).collect()
}

fn tell<T: Kind>(moved: &Moved<'_, Replica<T>>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    Some(match moved.input {
        Input::Ask { request, .. } => format!(
            "A client asks {me} to {request:?}. {me} does so without asking the others. It has {:?} now, and sends them that.",
            after.object()
        ),
        Input::Deliver { from, .. } if before.known() == after.known() => {
            format!("{me} gets the state of {from}, which has nothing new.")
        }
        Input::Deliver { from, message } if message.known == *after.known() => {
            format!("{me} merges the state of {from}, and has the same now: {:?}.", after.object())
        }
        Input::Deliver { from, .. } => format!(
            "{me} merges the state of {from}, which lacks something that {me} knows: together they have {:?}.",
            after.object()
        ),
        Input::Fire(Share) => {
            format!("{me} sends its state to the others again, in case a message was lost.")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
