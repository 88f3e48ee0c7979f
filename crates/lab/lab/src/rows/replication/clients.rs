//! The clients of a replicated register: what they ask, what they saw, and whether a single copy could have answered like that.

use quorate_check::register::{Register, RegisterInput, RegisterOutput};
use quorate_check::{ClientId, History, check_within};
use quorate_core::{NodeId, RequestId, SortedSet};
use quorate_protocols::replication::{Request, Response, Value};

use crate::about::Claim;
use crate::check::{applies, checked, checked_if};
use crate::harness::{Asking, Broken};

pub(crate) const LINEARIZABILITY: Claim = Claim::new(
    "linearizability",
    "Clients are answered as by a single copy that takes each request at one moment between the question and the answer.",
);

pub(crate) const TERMINATION: Claim =
    Claim::new("termination", "In the end every request is answered, unless its node has crashed.");

/// The part of a harness that notes what clients see, where [`Clients`] are all that a row has to remember.
macro_rules! heard {
    () => {
        fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Clients) {
            facts.asked(node, id, *request);
        }

        fn answered(
            &self,
            node: NodeId,
            id: RequestId,
            response: &Response,
            facts: &mut Clients,
        ) -> Result<(), Broken> {
            facts.answered(node, id, *response)
        }

        fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, facts: &mut Clients) {
            facts.crashed(node, orphans);
        }

        fn hears_clients(&self) -> bool {
            true
        }
    };
}
pub(super) use heard;

/// After how many steps the judge gives a history up. Few take a thousand.
const STEPS_MAX: u64 = 20_000;

/// Whether the search for an order has found that there is none. A search that gave up leaves the claim not checked.
pub(crate) fn is_violation(claim: &str, verdict: &quorate_check::Verdict) -> bool {
    let is_decided = verdict.is_linearizable() || verdict.is_violation();
    applies(claim, is_decided, "The search for an order of the requests gave up.");
    checked(claim);
    verdict.is_violation()
}

/// What a client may ask next. Each write has a value of its own.
pub(crate) fn requests(asked: u32) -> Vec<Request> {
    vec![Request::Read, Request::Write(Value(u64::from(asked) + 1))]
}

/// The next request where every node but the first is a server. The first one writes at `first`, so that a run of one shows
/// what a request costs.
pub(crate) fn ask_a_server(asking: &mut Asking<'_>, first: NodeId) -> Option<(NodeId, Request)> {
    let mut requests = requests(asking.asked);
    if asking.asked == 0 {
        return Some((first, requests.pop()?));
    }
    let node = NodeId(asking.rng.below(asking.nodes - 1) + 2);
    let which = asking.rng.below(requests.len() as u64) as usize;
    Some((node, requests.swap_remove(which)))
}

/// One request, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Operation {
    asked_at: u64,
    request: Request,
    answered: Option<(u64, Response)>,
    /// Of whom an answer is awaited. None if it has come, or never will.
    awaited: Option<(NodeId, RequestId)>,
}

/// What all clients saw.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Clients {
    /// Counts how often a request came after an answer: no clock, so that runs which differ in nothing else are one.
    now: u64,
    has_answered: bool,
    /// In order, whatever the order in which they came.
    operations: Vec<Operation>,
}

impl Clients {
    pub(crate) fn asked(&mut self, node: NodeId, id: RequestId, request: Request) {
        if std::mem::take(&mut self.has_answered) {
            self.now += 1;
        }
        // A node that has crashed may count its requests from the start again.
        self.give_up(|awaited| awaited == (node, id));
        let awaited = Some((node, id));
        self.operations.push(Operation { asked_at: self.now, request, answered: None, awaited });
        self.operations.sort_unstable();
    }

    /// Takes note of an answer, and does not judge it. False if none was awaited.
    pub(crate) fn note(&mut self, node: NodeId, id: RequestId, response: Response) -> bool {
        let awaited = Some((node, id));
        let Some(operation) = self.operations.iter_mut().find(|it| it.awaited == awaited) else {
            return false;
        };
        operation.awaited = None;
        operation.answered = Some((self.now, response));
        self.has_answered = true;
        self.operations.sort_unstable();
        true
    }

    /// Judges an answer. Only a read can show that something is wrong.
    pub(crate) fn answered(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: Response,
    ) -> Result<(), Broken> {
        if !self.note(node, id, response) {
            return Ok(());
        }
        let Response::Holds(value) = response else { return Ok(()) };
        if !is_violation(LINEARIZABILITY.name, &check_within(&Register, &self.history(), STEPS_MAX))
        {
            return Ok(());
        }
        let value = value.map_or("nothing".to_owned(), |value| format!("{value:?}"));
        let what = format!("{node} answers {value}, which a single copy could not");
        Err(Broken::new(LINEARIZABILITY.name, what))
    }

    pub(crate) fn crashed(&mut self, node: NodeId, orphans: &SortedSet<RequestId>) {
        self.give_up(|(asked, id)| asked == node && orphans.contains(&id));
    }

    fn give_up(&mut self, is_gone: impl Fn((NodeId, RequestId)) -> bool) {
        for operation in &mut self.operations {
            operation.awaited = operation.awaited.filter(|awaited| !is_gone(*awaited));
        }
    }

    /// Whether a read was answered with this value.
    pub(crate) fn has_read(&self, value: Value) -> bool {
        self.operations.iter().any(
            |it| matches!(it.answered, Some((_, Response::Holds(Some(read)))) if read == value),
        )
    }

    /// How many of a hundred reads were stale: a write began after their value was written, and ended before they began.
    pub(crate) fn stale_percent(&self) -> Option<f64> {
        let writes = || self.operations.iter().filter(|it| it.request != Request::Read);
        let ended = |write: &Operation| write.answered.map_or(u64::MAX, |(at, _)| at);
        let (mut reads, mut stale) = (0, 0);
        for read in &self.operations {
            let Some((_, Response::Holds(value))) = read.answered else { continue };
            let own = writes().find(|it| Some(it.request) == value.map(Request::Write));
            let is_later = |write: &Operation| own.is_none_or(|own| ended(own) < write.asked_at);
            reads += 1;
            stale += u32::from(writes().any(|it| is_later(it) && ended(it) < read.asked_at));
        }
        (reads > 0).then(|| 100.0 * f64::from(stale) / f64::from(reads))
    }

    /// Checks that every client has its answer.
    pub(crate) fn are_answered(&self) -> Result<(), Broken> {
        checked_if(TERMINATION.name, || self.operations.iter().any(|it| it.answered.is_some()));
        match self.operations.iter().find_map(|operation| operation.awaited) {
            Some((node, _)) => {
                Err(Broken::new(TERMINATION.name, format!("a client of {node} has no answer")))
            }
            None => Ok(()),
        }
    }

    /// All operations that say something. A write without an answer whose value was never read need not have happened, and
    /// many of those would make the search long.
    fn history(&self) -> History<RegisterInput, RegisterOutput> {
        let mut history = History::new();
        let says_something = |operation: &&Operation| match (operation.request, operation.answered)
        {
            (_, Some(_)) => true,
            (Request::Write(value), None) => self.has_read(value),
            (Request::Read, None) => false,
        };
        for (operation, client) in self.operations.iter().filter(says_something).zip(1..) {
            let input = match operation.request {
                Request::Read => RegisterInput::Read,
                Request::Write(value) => RegisterInput::Write(value.0),
            };
            let id = history.invoke(ClientId(client), input, operation.asked_at);
            if let Some((at, response)) = operation.answered {
                let output = match response {
                    Response::Holds(value) => RegisterOutput::Value(value.map(|value| value.0)),
                    Response::Written => RegisterOutput::Written,
                };
                history.complete(id, output, at);
            }
        }
        history
    }
}
