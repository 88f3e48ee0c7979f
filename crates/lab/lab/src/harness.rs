//! A harness: a protocol with everything that is needed to test and show it.
//!
//! The protocol is a state machine that does not depend on the lab. A harness adds the clients' requests, the claims that must
//! hold after each step ([`Harness::observe`]) and in the end ([`Harness::settled`]), and the bounds of explorations. The same
//! claims judge simulations and explorations. A check that returns no error has not yet made its claim hold: it also has to
//! report that it had something to judge (`check.rs`).

use std::fmt::{self, Debug};
use std::hash::Hash;
use std::marker::PhantomData;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId, Protocol, RequestId, SortedSet};
use quorate_explore::{Bounds, Explored, Snapshot, Syncs};
use quorate_sim::Rng;
use quorate_trace::StepLog;

use crate::about::About;
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::erased::AnyProtocol;
use crate::explored::Explorable;
use crate::portrayal::Portrayal;
use crate::setup::Setup;

/// A claim that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The claim, by its name.
    pub claim: String,
    /// How, in one sentence.
    pub what: String,
}

impl Broken {
    /// That this claim did not hold, and how.
    pub fn new(claim: &str, what: impl Into<String>) -> Self {
        Broken { claim: claim.to_owned(), what: what.into() }
    }

    /// Tells the log of a run that this broke, with what the claim promises.
    pub(crate) fn tell(&self, log: &mut StepLog, about: &About) {
        match about.claim(&self.claim) {
            Some(claim) => log.fail_claim(claim.name, claim.what, &self.what),
            None => log.fail(&self.claim, &self.what),
        }
    }

    /// Reads back what was printed; all of it is the sentence if it names no claim.
    pub(crate) fn read(printed: &str) -> Self {
        match printed.split_once(": ") {
            Some((claim, what)) => Broken::new(claim, what),
            None => Broken::new("assertion", printed),
        }
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.claim, self.what)
    }
}

/// The nodes, to look at.
pub struct Members<'a, P> {
    pub(crate) count: u64,
    pub(crate) of: &'a dyn Fn(NodeId) -> Option<&'a P>,
    pub(crate) outside: Outside<'a>,
}

/// What a simulation knows without asking any node. In an exploration it is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outside<'a> {
    /// The nodes that are kept down while liveness is checked.
    pub(crate) kept_down: &'a [NodeId],
    /// The node of a client that waits for an answer.
    pub(crate) awaited: Option<NodeId>,
    /// Whether any client has had an answer.
    pub(crate) has_answered: bool,
}

impl<'a, P> Members<'a, P> {
    /// How many there are, live or not.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The state of a node, unless it is down.
    pub fn state(&self, node: NodeId) -> Option<&'a P> {
        (self.of)(node)
    }

    /// The nodes that are not down, with their states.
    pub fn live(&self) -> impl Iterator<Item = (NodeId, &'a P)> {
        (1..=self.count).map(NodeId).filter_map(|node| Some((node, self.state(node)?)))
    }

    /// The nodes that stay down while [`Harness::settled`] is asked. What needs them is not due yet.
    pub fn kept_down(&self) -> &'a [NodeId] {
        self.outside.kept_down
    }

    /// Whether any client of a simulation has had an answer.
    pub fn has_answered(&self) -> bool {
        self.outside.has_answered
    }

    /// Begins to check a claim that all correct nodes get somewhere. It is not met while all of them are down.
    pub fn has_one_up(&self, claim: &str, is_correct: impl Fn(&P) -> bool) -> Result<(), Broken> {
        let is_up = self.live().any(|(_, state)| is_correct(state));
        checked_if(claim, || is_up);
        if is_up || self.live().count() as u64 == self.count {
            return Ok(());
        }
        Err(Broken::new(claim, "every correct node is down"))
    }

    /// Checks a claim that every client is answered unless its node crashes. It goes by the clients, not by the nodes' queues.
    pub fn are_answered(&self, claim: &str) -> Result<(), Broken> {
        checked_if(claim, || self.has_answered());
        let waits = |node| Err(Broken::new(claim, format!("a client of {node} has no answer")));
        self.outside.awaited.map_or(Ok(()), waits)
    }
}

/// Nodes that would stay down, and the others.
pub struct Down<'a, 'm, P> {
    /// The nodes that would stay down.
    pub nodes: &'a [NodeId],
    /// All nodes. Some that are down now are about to restart.
    pub members: &'a Members<'m, P>,
}

impl<P> Down<'_, '_, P> {
    /// Whether a node is up, or about to restart.
    pub fn spares(&self, node: NodeId) -> bool {
        !self.nodes.contains(&node)
    }

    /// The number of such nodes.
    pub fn spared(&self) -> usize {
        self.members.count as usize - self.nodes.len()
    }

    /// Whether a majority is left.
    pub fn is_minority(&self) -> bool {
        self.spared() > self.nodes.len()
    }

    /// Whether all nodes up to this one are left: in many rows the first nodes are the servers.
    pub fn spares_up_to(&self, last: NodeId) -> bool {
        self.nodes.iter().all(|node| *node > last)
    }
}

/// Whether a protocol promises progress while these nodes stay down.
pub type Tolerates<E> = fn(&E, &Down<'_, '_, <E as Harness>::Protocol>) -> bool;

/// An answer to a simulated client, with its request.
pub struct Answer<'a, P: Protocol> {
    /// The node that answers.
    pub node: NodeId,
    /// Its state.
    pub state: &'a P,
    /// What the client has asked.
    pub request: &'a P::Request,
    /// What it is told.
    pub response: &'a P::Response,
}

impl<P: Protocol<Request: Debug, Response: Debug>> Answer<'_, P> {
    /// Checks a claim that is broken unless the answer `is_true`.
    pub fn demand(&self, claim: &str, is_true: bool) -> Result<(), Broken> {
        if is_true {
            return Ok(());
        }
        let Answer { node, request, response, .. } = self;
        Err(Broken::new(
            claim,
            format!("{node} answers {request:?} with {response:?}, which is not what happened"),
        ))
    }
}

/// What a simulated client knows when it asks.
pub struct Asking<'a> {
    /// How many requests have been put before.
    pub asked: u32,
    /// The virtual time since the start.
    pub now: Duration,
    /// The number of nodes.
    pub nodes: u64,
    /// The clients' own chance.
    pub rng: &'a mut Rng,
}

impl Asking<'_> {
    /// A random node.
    pub fn any_node(&mut self) -> NodeId {
        NodeId(self.rng.below(self.nodes) + 1)
    }
}

/// A state of an exploration, as the goals of a harness see it.
pub struct Moment<'a, E> {
    cluster: &'a Snapshot<'a, Explorable>,
    harness: PhantomData<fn() -> E>,
}

impl<'a, E: Harness> Moment<'a, E> {
    pub(crate) fn new(cluster: &'a Snapshot<'a, Explorable>) -> Self {
        Moment { cluster, harness: PhantomData }
    }

    /// The state of the node at a position.
    pub fn state(&self, position: usize) -> &'a E::Protocol {
        self.cluster.state(position).get()
    }

    /// The states of all nodes, in order.
    pub fn states(&self) -> impl Iterator<Item = &'a E::Protocol> {
        self.cluster.states().map(AnyProtocol::get)
    }

    /// What nodes may have forgotten.
    pub fn facts(&self) -> &'a E::Facts {
        self.cluster.history().get()
    }
}

/// Whether a state is such.
pub type Predicate<E> = fn(&Moment<'_, E>) -> bool;

/// A state that some run must reach: what it is, in a few words, and whether a state is such.
pub type Goal<E> = (&'static str, Predicate<E>);

/// Something that every fair run must come to.
pub struct Eventually<E> {
    /// What it is, in a few words.
    pub name: &'static str,
    /// From which states on it is awaited. None: from the start.
    pub after: Option<Predicate<E>>,
    /// Whether it has come.
    pub comes: Predicate<E>,
}

/// For each of some nodes: once it waits, it stops waiting in the end. The two strings are the text before and after the node's
/// name. `$is_waiting` takes the cluster and the position of the node.
macro_rules! each_node {
    ($is_waiting:ident, $before:literal, [$($position:literal $name:literal),*], $after:literal) => {
        &[$(crate::harness::Eventually {
            name: concat!($before, $name, $after),
            after: Some(|cluster| $is_waiting(cluster, $position)),
            comes: |cluster| !$is_waiting(cluster, $position),
        }),*]
    };
}
pub(crate) use each_node;

/// The bounds within which a protocol is explored. Everything that may happen within them is tried.
pub struct Scope<E: Harness> {
    /// What is explored, in a few words.
    pub what: &'static str,
    /// The setup: nodes and parameters. Of its faults, a `cut` and a `link` count, all the time; and if it names a `crash`,
    /// no other node crashes. Delays and times are ignored here.
    pub setup: &'static str,
    /// How often what is rare may happen.
    pub bounds: Bounds,
    /// The timers that may fire, each with how often in one run; or [`quorate_explore::UNBOUNDED`], and then no message is
    /// under way twice at a time, so that repeated messages do not create more states. At most eight.
    pub timers: Vec<(<E::Protocol as Protocol>::Timer, u8)>,
    /// When disks sync.
    pub syncs: Syncs,
    /// Whether states that differ in the names of nodes alone are taken for one: only if nothing in the protocol, its
    /// configuration, its requests and its claims treats nodes differently.
    pub is_symmetric: bool,
    /// The claim that some run within the scope breaks, where the protocol cannot keep it: a boundary.
    pub breaks: Option<&'static str>,
    /// What some run must reach.
    pub goals: &'static [Goal<E>],
    /// What every fair run must come to; each name begins with that of a claim and a colon. With any, no two states are taken
    /// for one.
    pub awaited: &'static [Eventually<E>],
}

impl<E: Harness> Scope<E> {
    /// A scope without timers, goals or awaited states, in which every claim must hold and nodes are not symmetric.
    pub fn new(what: &'static str, setup: &'static str, bounds: Bounds) -> Self {
        Scope {
            what,
            setup,
            bounds,
            timers: Vec::new(),
            syncs: Syncs::EachTurn,
            is_symmetric: false,
            breaks: None,
            goals: &[],
            awaited: &[],
        }
    }
}

/// A protocol with everything that it takes to show it.
pub trait Harness: Sized + Send + Sync + 'static {
    /// The protocol.
    type Protocol: Explored<Config: 'static, Durable: Debug + Default, Request: Eq + Hash> + 'static;
    /// What nodes may forget and claims speak of. A function of what happened, and small: it is part of every state that
    /// is explored.
    type Facts: Clone + Debug + Default + Eq + Hash + Send + Sync + 'static;

    /// What the row says of itself.
    const ABOUT: About;

    /// How its steps are told, its nodes drawn and its messages labelled. The default serves while a row is written: the
    /// tests demand one of its own.
    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = None;

    /// Whether the protocol keeps the numbers of records. If not, states that differ in nothing but how many were written are
    /// one, so that a run which writes again and again may come back to where it was.
    const COUNTS_RECORDS: bool = true;

    /// Which nodes may stay down. When the faults end, a simulation keeps such nodes down until the claims of liveness hold
    /// without them. Then it restarts them, and checks the claims again. None: progress needs every node.
    const TOLERATES: Option<Tolerates<Self>> = None;

    /// The setup in which its claims are tried, unless another is given.
    fn setup() -> Setup;

    /// What may go wrong in its model, for settings that seeds draw.
    fn allowed() -> Allowed {
        Allowed::default()
    }

    /// What may go wrong in its model with this setup, for warnings. Seeds may draw less than that.
    fn model(_setup: &Setup) -> Allowed {
        Self::allowed()
    }

    /// A fault that the row's own settings ask for and its model excludes, such as too many liars. It is a clause of a warning.
    fn excess(_setup: &Setup) -> Option<String> {
        None
    }

    /// The harness for a setup. An error is a sentence that names the bound that the setup breaks.
    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String>;

    /// What a node is configured with.
    fn config(&self, node: NodeId) -> <Self::Protocol as Protocol>::Config;

    /// The requests that a client may send to a node, after `asked` requests in all. An exploration tries each, at each node. By
    /// default there are none.
    fn requests(&self, _asked: u32, _node: NodeId) -> Vec<<Self::Protocol as Protocol>::Request> {
        Vec::new()
    }

    /// The next request of a simulated client, and the node that it asks. By default both are random.
    fn ask(
        &self,
        asking: &mut Asking<'_>,
    ) -> Option<(NodeId, <Self::Protocol as Protocol>::Request)> {
        let node = asking.any_node();
        let mut requests = self.requests(asking.asked, node);
        let count = requests.len() as u64;
        (count > 0).then(|| (node, requests.swap_remove(asking.rng.below(count) as usize)))
    }

    /// Judges the nodes after a step of one of them, and takes note of what they may forget.
    fn observe(
        &self,
        members: &Members<'_, Self::Protocol>,
        moved: NodeId,
        facts: &mut Self::Facts,
    ) -> Result<(), Broken>;

    /// Whether a simulation judges a node only when all its writes are durable. This is for protocols that decide. A crash can
    /// undo a decision that is not durable, and no other node knows of it yet: a message leaves only when what it depends on is
    /// durable.
    fn judges_durable_states(&self) -> bool {
        false
    }

    /// A client has sent a request to a node. Explorations call this only if the harness [hears
    /// clients](Harness::hears_clients).
    fn asked(
        &self,
        _node: NodeId,
        _id: RequestId,
        _request: &<Self::Protocol as Protocol>::Request,
        _facts: &mut Self::Facts,
    ) {
    }

    /// Judges an answer to a client. Explorations call this only if the harness [hears clients](Harness::hears_clients).
    fn answered(
        &self,
        _node: NodeId,
        _id: RequestId,
        _response: &<Self::Protocol as Protocol>::Response,
        _facts: &mut Self::Facts,
    ) -> Result<(), Broken> {
        Ok(())
    }

    /// Judges whether an answer is true of its request, by the state that [`Harness::observe`] judges. This ties the claims about
    /// states to what clients see. Only simulations ask.
    fn vouch(
        &self,
        _answer: &Answer<'_, Self::Protocol>,
        _facts: &Self::Facts,
    ) -> Result<(), Broken> {
        Ok(())
    }

    /// A node has crashed, and these requests will not be answered. Only simulations tell.
    fn crashed(&self, _node: NodeId, _orphans: &SortedSet<RequestId>, _facts: &mut Self::Facts) {}

    /// Checks the claims of liveness, once all faults are over and every request was sent. An error says what is still missing. A
    /// run waits for that, and fails if it never comes. By default nothing is required.
    fn settled(
        &self,
        _members: &Members<'_, Self::Protocol>,
        _facts: &Self::Facts,
    ) -> Result<(), Broken> {
        Ok(())
    }

    /// Within which bounds it is explored. None only if its states have no end, and then its header says so.
    fn scopes() -> Vec<Scope<Self>>;

    /// Whether explorations tell what clients ask and are answered. What is noted of it is part of each state.
    fn hears_clients(&self) -> bool {
        false
    }

    /// The timers that have fired when an exploration begins, each at the node of that position, every message having
    /// arrived before the next; they use up nothing of the bounds.
    fn prelude(&self) -> Vec<(usize, <Self::Protocol as Protocol>::Timer)> {
        Vec::new()
    }

    /// Whether an exploration begins only when all that nodes sent at the start has arrived, and then the prelude. If not, it is
    /// still under way, and may be for as long as one likes.
    fn begins_settled(&self) -> bool {
        true
    }

    /// Whether a message may arrive in an exploration. One that may not is lost as soon as it is sent.
    fn may_arrive(&self, _: &<Self::Protocol as Protocol>::Message) -> bool {
        true
    }

    /// Whether an exploration goes on from nodes that are such. If not, they are judged, and left alone.
    fn is_within(&self, _: &Members<'_, Self::Protocol>) -> bool {
        true
    }

    /// What a run measures besides messages and time.
    fn measures(
        &self,
        _members: &Members<'_, Self::Protocol>,
        _facts: &Self::Facts,
    ) -> Vec<(&'static str, f64)> {
        Vec::new()
    }

    /// What one request costs without faults: message delays, and messages in a cluster of so many nodes. Measured by a
    /// test. None if the row has no such figure.
    fn cost(_nodes: u64) -> Option<(f64, u64)> {
        None
    }
}
