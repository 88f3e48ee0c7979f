//! Follows sampled requests through one event loop, up to the proposals and reads that they cause.
//!
//! A request has several names on its way: its id, a task, the attempts of a router, a read. Each is a [`Key`] here. The request
//! *owns* them, and they end with it at the latest.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::{GroupId, NodeId, RequestId, SortedMap};
use quorate_frontend::spans::{Attribute, OpenSpan, SpanContext, Spans, Subject};
use quorate_multiraft::router::{Outcome, Relay};
use quorate_multiraft::{Envelope, TracedPart};
use quorate_raft::{Message, Ticket};

use super::tracer::{NO_ANSWER, PEER, SHARD, traced};

/// How many attempts, reads and proposals of one request are followed. A long read has thousands.
const STEPS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Request(RequestId),
    Task(u64),
    /// An attempt of the router of this node or another.
    Routed(NodeId, u64),
    Read(GroupId, RequestId),
    /// A follower's question for a read index, and the trace. Many reads share one question.
    Confirmation(NodeId, GroupId, Ticket, [u8; 16]),
}

struct Work {
    /// The parent of the spans that it causes on this node.
    parent: SpanContext,
    span: Option<OpenSpan>,
    owner: Key,
    owned: Vec<Key>,
    /// The tasks of other sampled requests that share its entry.
    joined: Vec<Key>,
    steps: usize,
    since: Instant,
}

/// See the [module](self).
pub(super) struct Requests {
    spans: Arc<Spans>,
    me: NodeId,
    open: SortedMap<Key, Work>,
    /// The sampled request that the node takes in this step.
    request: Option<Key>,
    /// The task that makes a call, sampled or not.
    task: Option<Key>,
    /// The attempts that the next proposal or read is for, sampled or not.
    served: Vec<Key>,
    /// The reads of this turn. The next question of their replica for a read index covers them.
    unasked: SortedMap<GroupId, Vec<SpanContext>>,
}

impl Requests {
    pub(super) fn new(spans: Arc<Spans>, me: NodeId) -> Self {
        let (open, served, unasked) = Default::default();
        Requests { spans, me, open, request: None, task: None, served, unasked }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn enter_request(&mut self, id: RequestId, parent: SpanContext) {
        let key = Key::Request(id);
        self.insert(key, key, parent, None);
        self.request = Some(key);
    }

    pub(super) fn leave_request(&mut self) {
        self.request = None;
    }

    pub(super) fn enter_task(&mut self, task: u64, is_first: bool) {
        let key = Key::Task(task);
        if is_first && let Some((owner, parent)) = self.step_of(self.request) {
            self.insert(key, owner, parent, None);
        }
        self.task = Some(key);
    }

    /// A batch belongs to its first sampled request. The others get the spans of the entries that are proposed here.
    pub(super) fn join(&mut self, batch: u64, part: u64) {
        let (key, part) = (Key::Task(batch), Key::Task(part));
        if !self.open.contains_key(&part) {
            return;
        }
        if let Some(work) = self.open.get_mut(&key) {
            work.joined.push(part);
        } else if let Some((owner, parent)) = self.step_of(Some(part)) {
            self.insert(key, owner, parent, None);
        }
    }

    pub(super) fn leave_task(&mut self) {
        self.task = None;
    }

    pub(super) fn route(
        &mut self,
        id: u64,
        earlier: Option<u64>,
        group: GroupId,
        to: Option<NodeId>,
    ) {
        let earlier = earlier.map(|id| Key::Routed(self.me, id));
        let cause = earlier.or(self.task).or(self.request);
        let (step, joined) = (self.step_of(cause), self.joined(cause));
        earlier.into_iter().for_each(|key| self.end(key, Some(NO_ANSWER)));
        let Some((owner, parent)) = step else { return };
        let span = to.filter(|to| *to != self.me).map(|to| {
            let span = self.spans.child(parent, Subject::Call("forward"));
            span.with(SHARD, Attribute::Number(group.0.into())).with(PEER, Attribute::Node(to))
        });
        self.insert(Key::Routed(self.me, id), owner, parent, span);
        self.open.entry(Key::Routed(self.me, id)).and_modify(|work| work.joined = joined);
    }

    pub(super) fn serve(&mut self, node: NodeId, id: u64) {
        self.served.push(Key::Routed(node, id));
    }

    /// The parents of the spans of an entry that is proposed now.
    pub(super) fn propose(&mut self) -> Vec<SpanContext> {
        self.causes().into_iter().map(|(_, parent)| parent).collect()
    }

    pub(super) fn read(&mut self, group: GroupId, id: RequestId) {
        if let Some((owner, parent)) = self.causes().pop() {
            let span = self.spans.child(parent, Subject::Step("read index"));
            self.unasked.entry(group).or_default().push(span.context());
            let span = span.with(SHARD, Attribute::Number(group.0.into()));
            self.insert(Key::Read(group, id), owner, parent, Some(span));
        }
    }

    pub(super) fn end_read(&mut self, group: GroupId, id: RequestId) {
        self.end(Key::Read(group, id), None);
    }

    pub(super) fn on_reply(&mut self, id: RequestId) {
        self.end(Key::Request(id), None);
    }

    pub(super) fn on_forward(&mut self, from: NodeId, id: u64, parent: SpanContext) {
        self.answer(Key::Routed(from, id), parent, "serve");
    }

    pub(super) fn on_read_index(
        &mut self,
        from: NodeId,
        group: GroupId,
        ticket: Ticket,
        parent: SpanContext,
    ) {
        self.answer(Key::Confirmation(from, group, ticket, parent.trace), parent, "confirm leader");
    }

    pub(super) fn on_message(&mut self, envelope: &Envelope) {
        for relay in &envelope.relays {
            // The key stays, because the next attempt names this one.
            if let Relay::Answer { id, outcome, .. } = relay
                && let Some(work) = self.open.get_mut(&Key::Routed(self.me, *id))
                && let Some(span) = work.span.take()
            {
                span.end(error_of(outcome));
            }
        }
    }

    pub(super) fn on_send(&mut self, to: NodeId, envelope: &mut Envelope) {
        for relay in &envelope.relays {
            match relay {
                Relay::Forward(forward) => {
                    let work = self.open.get(&Key::Routed(self.me, forward.id));
                    let span = work.and_then(|work| work.span.as_ref());
                    let part = TracedPart::Forward(forward.id);
                    envelope.traced.extend(span.map(|span| traced(part, span.context())));
                }
                Relay::Answer { id, outcome, .. } => {
                    self.end(Key::Routed(to, *id), error_of(outcome))
                }
                Relay::Inquiry(_) => {}
            }
        }
        for (group, message) in &envelope.messages {
            match message {
                Message::ReadIndex { ticket } => {
                    let reads = self.unasked.remove(group).into_iter().flatten();
                    let part = TracedPart::ReadIndex(*group, *ticket);
                    envelope.traced.extend(reads.map(|read| traced(part, read)));
                }
                Message::ReadIndexAnswer { ticket, .. } => {
                    let key = |trace| Key::Confirmation(to, *group, *ticket, trace);
                    let confirmed =
                        self.open.extract_if(key([0; 16])..=key([0xff; 16]), |_, _| true);
                    confirmed.filter_map(|(_, work)| work.span).for_each(|span| span.end(None));
                }
                _ => {}
            }
        }
    }

    /// A read that no question has covered in its turn is a leader's, or waits for a leader.
    pub(super) fn end_turn(&mut self) {
        self.unasked.clear();
    }

    pub(super) fn give_up(&mut self, older_than: Duration) {
        let now = Instant::now();
        let old = self.open.extract_if(.., |_, work| now - work.since >= older_than);
        old.filter_map(|(_, work)| work.span).for_each(|span| span.end(Some(NO_ANSWER)));
    }

    /// Begins the work for another node, unless its message is a repetition.
    fn answer(&mut self, key: Key, parent: SpanContext, name: &'static str) {
        if !self.open.contains_key(&key) {
            let span = self.spans.child(parent, Subject::Answer(name));
            self.insert(key, key, span.context(), Some(span));
        }
    }

    /// The owner and the parent for each sampled request that the next proposal or read is for.
    fn causes(&mut self) -> Vec<(Key, SpanContext)> {
        let mut keys = std::mem::take(&mut self.served);
        if keys.is_empty() {
            keys.extend(self.task.or(self.request));
        }
        keys.extend(keys.iter().flat_map(|key| self.joined(Some(*key))).collect::<Vec<_>>());
        let causes = keys.drain(..).filter_map(|key| self.step_of(Some(key))).collect();
        self.served = keys;
        causes
    }

    fn joined(&self, key: Option<Key>) -> Vec<Key> {
        key.and_then(|key| self.open.get(&key)).map(|work| work.joined.clone()).unwrap_or_default()
    }

    /// Counts a step of some work. Returns its owner and the parent, if it is sampled and has steps left.
    fn step_of(&mut self, key: Option<Key>) -> Option<(Key, SpanContext)> {
        let &Work { owner, parent, .. } = self.open.get(&key?)?;
        let steps = &mut self.open.get_mut(&owner)?.steps;
        *steps += 1;
        (*steps <= STEPS_MAX).then_some((owner, parent))
    }

    fn insert(&mut self, key: Key, owner: Key, parent: SpanContext, span: Option<OpenSpan>) {
        if let Some(owner) = self.open.get_mut(&owner) {
            owner.owned.push(key);
        }
        let (owned, joined) = Default::default();
        let work = Work { parent, span, owner, owned, joined, steps: 0, since: Instant::now() };
        self.open.insert(key, work);
    }

    fn end(&mut self, key: Key, error: Option<&'static str>) {
        let Some(Work { span, owned, .. }) = self.open.remove(&key) else { return };
        // If they have failed, the request's own span says so.
        owned.into_iter().for_each(|key| self.end(key, None));
        if let Some(span) = span {
            span.end(error);
        }
    }
}

fn error_of(outcome: &Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Reply(_) => None,
        Outcome::ReplyLost => Some("reply lost"),
        Outcome::NotLeader { .. } => Some("not the leader"),
        Outcome::NotNow => Some("not ready"),
        Outcome::Overloaded => Some("overloaded"),
        Outcome::NoSpace => Some("no space"),
        Outcome::Damaged => Some("damaged"),
        Outcome::Unknown => Some("unknown outcome"),
    }
}
