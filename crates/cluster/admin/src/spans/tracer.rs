//! Observes one event loop: its inputs, messages, records and syncs from the runtime, and its activities from the node.
//!
//! It is active only while it follows a sampled request or entry. It reads the clock, and the node reads nothing of it.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::{GroupId, NodeId, Protocol, RequestId, lock};
use quorate_frontend::spans::{SpanContext, Spans, Subject};
use quorate_multiraft::activity::{self, Activity};
use quorate_multiraft::{Envelope, Record, Traced, TracedPart};
use quorate_raft::Raft;
use quorate_runtime::trace::Observer;

use super::entries::Entries;
use super::requests::Requests;

/// For how long something is followed at most, and how often that is checked.
const FOLLOWED_FOR: Duration = Duration::from_secs(30);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How much is followed at one time. Beyond it, the older half is given up.
const FOLLOWED_MAX: usize = 16_384;
/// A message has waited for a sync if it is read within this part of the sync's time after it.
const READ_WITHIN_PART: u32 = 10;

/// The attributes of spans.
pub(super) const SHARD: &str = "quorate.shard";
pub(super) const PEER: &str = "quorate.peer";
/// The error of a span that is given up.
pub(super) const NO_ANSWER: &str = "no answer";

struct Tracer<N> {
    /// The runtime and the node share this state. Both are on the loop's thread, so the lock is never contended.
    followed: Arc<Mutex<Followed>>,
    set_observer: fn(&N, Option<activity::Observer>),
    raft: fn(&N, GroupId) -> Option<&Raft>,
}

struct Followed {
    spans: Arc<Spans>,
    requests: Requests,
    entries: Entries,
    swept: Instant,
}

/// An observer for one event loop of the node `me`. `set_observer` and `raft` are the node's methods with those names.
pub fn observer<N: Protocol<Message = Envelope, Record = Record> + 'static>(
    spans: &Arc<Spans>,
    me: NodeId,
    set_observer: fn(&N, Option<activity::Observer>),
    raft: fn(&N, GroupId) -> Option<&Raft>,
) -> Box<dyn Observer<N>> {
    let followed = Arc::new(Mutex::new(Followed {
        spans: spans.clone(),
        requests: Requests::new(spans.clone(), me),
        entries: Entries::new(spans.clone(), me),
        swept: Instant::now(),
    }));
    Box::new(Tracer { followed, set_observer, raft })
}

/// What a message says of the span that one of its parts belongs to.
pub(super) fn traced(part: TracedPart, SpanContext { trace, span }: SpanContext) -> Traced {
    Traced { part, trace, span }
}

impl Followed {
    fn on_activity(&mut self, activity: Activity) {
        let Followed { requests, entries, .. } = self;
        match activity {
            Activity::Calls { task, is_first } => requests.enter_task(task, is_first),
            Activity::Joins { batch, part } => requests.join(batch, part),
            Activity::Called => requests.leave_task(),
            Activity::Routes { id, earlier, group, to } => requests.route(id, earlier, group, to),
            Activity::Serves { node, id } => requests.serve(node, id),
            Activity::Proposes(group, origin) => entries.propose(group, origin, requests.propose()),
            Activity::Reads(group, id) => requests.read(group, id),
            Activity::Readable(group, id) => requests.end_read(group, id),
            Activity::Applies(after) => entries.before_apply(after),
            Activity::Applied(group, upto) => entries.after_apply(group, upto),
        }
    }

    fn len(&self) -> usize {
        self.requests.len() + self.entries.len()
    }

    fn give_up(&mut self, older_than: Duration) {
        self.requests.give_up(older_than);
        self.entries.give_up(older_than);
    }
}

impl<N: Protocol<Message = Envelope, Record = Record>> Observer<N> for Tracer<N> {
    fn activate(&mut self, node: &N) {
        let followed = self.followed.clone();
        (self.set_observer)(
            node,
            Some(Box::new(move |activity| lock(&followed).on_activity(activity))),
        );
    }

    fn before_request(&mut self, id: RequestId, parent: SpanContext) {
        lock(&self.followed).requests.enter_request(id, parent);
    }

    fn after_request(&mut self) {
        lock(&self.followed).requests.leave_request();
    }

    fn on_message(&mut self, from: NodeId, envelope: &Envelope, slow_sync: Option<Range<Instant>>) {
        let Followed { spans, requests, entries, .. } = &mut *lock(&self.followed);
        // The loop reads no socket during a sync. Without this span, a disk that was stalled by another write would be a gap.
        let waited_for = slow_sync
            .filter(|sync| sync.end.elapsed() < (sync.end - sync.start) / READ_WITHIN_PART);
        // A turn takes many messages, and only its end gives anything up.
        let room = (2 * FOLLOWED_MAX).saturating_sub(requests.len() + entries.len());
        for &Traced { part, trace, span } in envelope.traced.iter().take(room) {
            let parent = SpanContext { trace, span };
            if let Some(sync) = waited_for.clone() {
                spans.child(parent, Subject::Step("earlier sync")).took(sync);
            }
            match part {
                TracedPart::Forward(id) => requests.on_forward(from, id, parent),
                TracedPart::ReadIndex(group, ticket) => {
                    requests.on_read_index(from, group, ticket, parent);
                }
                TracedPart::Entry(group, origin) => entries.follow(group, origin, parent),
            }
        }
        requests.on_message(envelope);
        entries.on_message(from, envelope);
    }

    fn on_send(&mut self, to: NodeId, envelope: &mut Envelope) {
        let Followed { requests, entries, .. } = &mut *lock(&self.followed);
        requests.on_send(to, envelope);
        entries.on_send(to, envelope);
    }

    fn on_reply(&mut self, id: RequestId) {
        lock(&self.followed).requests.on_reply(id);
    }

    fn on_record(&mut self, record: &Record) {
        lock(&self.followed).entries.on_record(record);
    }

    fn before_sync(&mut self) {
        lock(&self.followed).entries.before_sync();
    }

    fn after_sync(&mut self, node: &N, records: u64) {
        let followers = |group| {
            let raft = (self.raft)(node, group).filter(|raft| raft.is_leader())?;
            Some(raft.membership().members.len().saturating_sub(1))
        };
        lock(&self.followed).entries.after_sync(records, followers);
    }

    fn end_turn(&mut self, node: &N) -> bool {
        let mut followed = lock(&self.followed);
        followed.requests.end_turn();
        if followed.swept.elapsed() >= SWEEP_EVERY {
            followed.swept = Instant::now();
            followed.give_up(FOLLOWED_FOR);
        }
        if followed.len() > FOLLOWED_MAX {
            let mut age = FOLLOWED_FOR;
            while followed.len() > FOLLOWED_MAX / 2 {
                age /= 2;
                followed.give_up(age);
            }
        }
        let is_active = followed.len() > 0;
        if !is_active {
            (self.set_observer)(node, None);
        }
        is_active
    }
}
