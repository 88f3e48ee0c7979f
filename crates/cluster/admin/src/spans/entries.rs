//! Follows the entries of sampled requests through one event loop: to the leader, to the followers, to the disk, into the state.
//!
//! An entry is known by its origin, which it has in every message and record anyway. So no entry holds a trace.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_frontend::spans::Attribute::{Node, Number};
use quorate_frontend::spans::{OpenSpan, SpanContext, Spans, Subject};
use quorate_multiraft::{Envelope, Record, Traced, TracedPart};
use quorate_raft::{self as raft, Append, Index, Message, Origin, Outcome};

use super::tracer::{NO_ANSWER, PEER, SHARD, traced};

/// How many traces of one entry are followed. The scripts of several requests share an entry.
const TRACES_MAX: usize = 64;
const INDEX: &str = "quorate.index";
/// How many records share a sync, or how many entries are applied together.
const BATCH: &str = "quorate.batch";

type Key = (GroupId, Origin);

struct Entry {
    /// The parent of its spans on this node, for each trace.
    parents: Vec<SpanContext>,
    /// The spans from its submission to a leader until it is applied here.
    forwards: Vec<OpenSpan>,
    /// Its place in the log here.
    index: Option<Index>,
    is_applied: bool,
    /// The followers that it was sent to.
    sent_to: SortedSet<NodeId>,
    /// How many it is to be sent to; none until it is durable here.
    followers: Option<usize>,
    since: Instant,
}

/// The spans of an entry that a follower has not acknowledged.
struct Replication {
    spans: Vec<OpenSpan>,
    since: Instant,
}

/// See the [module](self).
pub(super) struct Entries {
    spans: Arc<Spans>,
    me: NodeId,
    open: SortedMap<Key, Entry>,
    unapplied: SortedMap<(GroupId, Index), Origin>,
    unacknowledged: SortedMap<(GroupId, NodeId, Index), Replication>,
    unsynced: SortedSet<Key>,
    /// The entries in the sync that has begun. Later ones may be recorded before it ends.
    syncing: SortedSet<Key>,
    sync_began: Option<Instant>,
    /// When the replica began to apply entries, and behind which index.
    apply_began: Option<(Instant, Index)>,
}

impl Entries {
    pub(super) fn new(spans: Arc<Spans>, me: NodeId) -> Self {
        let (open, unapplied, unacknowledged, unsynced) = Default::default();
        let (syncing, sync_began, apply_began) = Default::default();
        Entries {
            spans,
            me,
            open,
            unapplied,
            unacknowledged,
            unsynced,
            syncing,
            sync_began,
            apply_began,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len() + self.unacknowledged.len()
    }

    pub(super) fn propose(&mut self, group: GroupId, origin: Origin, parents: Vec<SpanContext>) {
        parents.into_iter().for_each(|parent| self.follow(group, origin, parent));
    }

    /// Follows an entry for a trace. The newest parent counts: the node that has proposed an entry may get it as a follower.
    pub(super) fn follow(&mut self, group: GroupId, origin: Origin, parent: SpanContext) {
        let Entry { parents, .. } = self.open.entry((group, origin)).or_insert_with(|| Entry {
            parents: Vec::new(),
            forwards: Vec::new(),
            index: None,
            is_applied: false,
            sent_to: SortedSet::new(),
            followers: None,
            since: Instant::now(),
        });
        parents.retain(|known| known.trace != parent.trace);
        if parents.len() < TRACES_MAX {
            parents.push(parent);
        }
    }

    pub(super) fn on_message(&mut self, from: NodeId, envelope: &Envelope) {
        for (group, message) in &envelope.messages {
            if let Message::Appended { outcome, .. } = message
                && let Outcome::Matched(upto) | Outcome::NeedsSnapshot(upto) = *outcome
            {
                let range = (*group, from, Index(0))..=(*group, from, upto);
                let matched = self.unacknowledged.extract_if(range, |_, _| true);
                matched.flat_map(|(_, it)| it.spans).for_each(|span| span.end(None));
            }
        }
    }

    pub(super) fn on_send(&mut self, to: NodeId, envelope: &mut Envelope) {
        for (group, message) in &envelope.messages {
            match message {
                Message::Append(append) => self.replicate(to, *group, append, &mut envelope.traced),
                Message::Submit(submission) => {
                    for (request, _) in &submission.proposals {
                        let origin =
                            Origin { node: self.me, boot: submission.boot, request: *request };
                        self.forward(to, (*group, origin), &mut envelope.traced);
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn on_record(&mut self, Record { group, record }: &Record) {
        let quorate_multiraft::RecordBody::Raft(raft::Record::Appended { after, entries, .. }) =
            record
        else {
            return;
        };
        for (entry, index) in entries.iter().zip(after.0 + 1..) {
            let place = (*group, Index(index));
            // The record may replace the entries of a deposed leader.
            let replaced = self.unapplied.remove(&place).filter(|it| Some(*it) != entry.origin);
            if let Some(replaced) = replaced.and_then(|it| self.open.get_mut(&(*group, it))) {
                replaced.index.take_if(|it| *it == place.1);
            }
            let Some(origin) = entry.origin else { continue };
            let Some(open) = self.open.get_mut(&(*group, origin)).filter(|it| !it.is_applied)
            else {
                continue;
            };
            self.unapplied.insert(place, origin);
            // A log that is shortened writes its last entries again.
            if open.index.replace(place.1) != Some(place.1) {
                open.followers = None;
                self.unsynced.insert((*group, origin));
            }
        }
    }

    pub(super) fn before_sync(&mut self) {
        self.syncing.append(&mut self.unsynced);
        if !self.syncing.is_empty() {
            self.sync_began.get_or_insert_with(Instant::now);
        }
    }

    /// Gives each trace that has waited for a sync a span of its own. `followers` counts those of a group that this node leads.
    pub(super) fn after_sync(
        &mut self,
        records: u64,
        followers: impl Fn(GroupId) -> Option<usize>,
    ) {
        let Some(began) = self.sync_began.take() else { return };
        let times = began..Instant::now();
        for key @ (group, _) in std::mem::take(&mut self.syncing) {
            let Some(entry) = self.open.get_mut(&key) else { continue };
            let (Some(index), followers) = (entry.index, followers(group)) else { continue };
            let name = if followers.is_some() { "leader sync" } else { "follower sync" };
            for parent in &entry.parents {
                let span = self.spans.child(*parent, Subject::Step(name));
                at(span, group, index).with(BATCH, Number(records)).took(times.clone());
            }
            entry.followers = Some(followers.unwrap_or(0));
            self.forget_if_done(key);
        }
    }

    pub(super) fn before_apply(&mut self, after: Index) {
        self.apply_began = (!self.unapplied.is_empty()).then(|| (Instant::now(), after));
    }

    pub(super) fn after_apply(&mut self, group: GroupId, upto: Index) {
        let Some((began, after)) = self.apply_began.take() else { return };
        let times = began..Instant::now();
        let applied = self.unapplied.extract_if((group, Index(0))..=(group, upto), |_, _| true);
        for ((_, index), origin) in applied.collect::<Vec<_>>() {
            let entry = self.open.get_mut(&(group, origin));
            let Some(entry) = entry.filter(|it| it.index == Some(index)) else { continue };
            // A snapshot has taken the place of earlier entries.
            for parent in entry.parents.iter().filter(|_| index > after) {
                let span = self.spans.child(*parent, Subject::Step("apply"));
                at(span, group, index).with(BATCH, Number(upto.0 - after.0)).took(times.clone());
            }
            entry.forwards.drain(..).for_each(|span| span.end(None));
            entry.is_applied = true;
            self.forget_if_done((group, origin));
        }
    }

    pub(super) fn give_up(&mut self, older_than: Duration) {
        let now = Instant::now();
        let entries = self.open.extract_if(.., |_, it| now - it.since >= older_than);
        let sent = self.unacknowledged.extract_if(.., |_, it| now - it.since >= older_than);
        let spans =
            entries.flat_map(|(_, it)| it.forwards).chain(sent.flat_map(|(_, it)| it.spans));
        spans.for_each(|span| span.end(Some(NO_ANSWER)));
        self.unapplied.retain(|(group, _), origin| self.open.contains_key(&(*group, *origin)));
        self.unsynced.retain(|key| self.open.contains_key(key));
        self.syncing.retain(|key| self.open.contains_key(key));
    }

    fn forward(&mut self, to: NodeId, (group, origin): Key, parts: &mut Vec<Traced>) {
        let Some(entry) = self.open.get_mut(&(group, origin)) else { return };
        if entry.forwards.is_empty() {
            let forward = |parent: &SpanContext| {
                let span = self.spans.child(*parent, Subject::Call("forward"));
                span.with(SHARD, Number(group.0.into())).with(PEER, Node(to))
            };
            entry.forwards = entry.parents.iter().map(forward).collect();
        }
        let part = TracedPart::Entry(group, origin);
        parts.extend(entry.forwards.iter().map(|span| traced(part, span.context())));
    }

    fn replicate(&mut self, to: NodeId, group: GroupId, append: &Append, parts: &mut Vec<Traced>) {
        for (sent, index) in append.entries.iter().zip(append.previous_index.0 + 1..) {
            let (Some(origin), index) = (sent.origin, Index(index)) else { continue };
            let Some(entry) = self.open.get_mut(&(group, origin)) else { continue };
            if entry.sent_to.insert(to) {
                let replicate = |parent: &SpanContext| {
                    let span = self.spans.child(*parent, Subject::Call("replicate"));
                    at(span, group, index).with(PEER, Node(to))
                };
                let spans = entry.parents.iter().map(replicate).collect();
                let replication = Replication { spans, since: Instant::now() };
                self.unacknowledged.insert((group, to, index), replication);
            }
            let spans = self.unacknowledged.get(&(group, to, index)).into_iter();
            let part = TracedPart::Entry(group, origin);
            parts.extend(spans.flat_map(|it| &it.spans).map(|span| traced(part, span.context())));
            self.forget_if_done((group, origin));
        }
    }

    /// A slow follower may be sent an entry after the leader has applied it, and may apply it before its own sync.
    fn forget_if_done(&mut self, key: Key) {
        let is_done =
            |it: &Entry| it.is_applied && it.followers.is_some_and(|all| it.sent_to.len() >= all);
        if self.open.get(&key).is_some_and(is_done) {
            self.open.remove(&key);
        }
    }
}

fn at(span: OpenSpan, group: GroupId, index: Index) -> OpenSpan {
    span.with(SHARD, Number(group.0.into())).with(INDEX, Number(index.0))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use quorate_core::RequestId;
    use quorate_frontend::spans::Span;
    use quorate_raft::{Handshake, Term};
    use tokio::sync::mpsc::Receiver;

    use super::*;

    const GROUP: GroupId = GroupId(7);
    const ME: NodeId = NodeId(1);
    const FOLLOWER: NodeId = NodeId(2);

    fn origin(request: u8) -> Origin {
        Origin { node: ME, boot: 1, request: RequestId(request.into()) }
    }

    fn log(requests: &[u8]) -> Vec<raft::Entry> {
        let entry = |request: &u8| raft::Entry {
            term: Term(1),
            origin: Some(origin(*request)),
            payload: "p".into(),
            membership: None,
        };
        requests.iter().map(entry).collect()
    }

    /// Follows these requests, each for the trace of its number.
    fn following(requests: &[u8]) -> (Entries, Receiver<Span>) {
        let (spans, ended) = Spans::new(0);
        let mut entries = Entries::new(spans, ME);
        for request in requests {
            let parent = SpanContext { trace: [*request; 16], span: NonZeroU64::MIN };
            entries.follow(GROUP, origin(*request), parent);
        }
        (entries, ended)
    }

    /// Writes a log from its beginning, and syncs it.
    fn write(entries: &mut Entries, requests: &[u8], followers: Option<usize>) {
        let (after, commit) = (Index(0), Index(0));
        let record = raft::Record::Appended { after, entries: log(requests), commit };
        entries.on_record(&Record::of_raft(GROUP, record));
        entries.before_sync();
        entries.after_sync(1, |_| followers);
    }

    fn apply(entries: &mut Entries, upto: u64) {
        entries.before_apply(Index(0));
        entries.after_apply(GROUP, Index(upto));
    }

    fn taken(ended: &mut Receiver<Span>) -> Vec<(u8, Subject, Option<&'static str>)> {
        let spans = std::iter::from_fn(|| ended.try_recv().ok());
        spans.map(|span| (span.context.trace[0], span.subject, span.error)).collect()
    }

    #[test]
    fn one_sync_has_a_span_in_each_trace_and_a_replaced_entry_has_no_apply() {
        let (mut entries, mut ended) = following(&[1, 3]);
        write(&mut entries, &[1, 2, 3], None);
        write(&mut entries, &[1, 2, 4], None);
        apply(&mut entries, 3);
        let (sync, applied) = (Subject::Step("follower sync"), Subject::Step("apply"));
        assert_eq!(taken(&mut ended), [(1, sync, None), (3, sync, None), (1, applied, None)]);
        assert_eq!(entries.len(), 1);
        entries.give_up(Duration::ZERO);
        assert_eq!(entries.len(), 0);
    }

    #[test]
    fn a_leader_follows_an_entry_until_its_last_follower_has_it_or_is_given_up() {
        let (mut entries, mut ended) = following(&[1]);
        write(&mut entries, &[1, 2], Some(1));
        apply(&mut entries, 2);
        assert_eq!(taken(&mut ended).len(), 2);
        let append = Append {
            term: Term(1),
            previous_index: Index(0),
            previous_term: Term(0),
            entries: log(&[1, 2]),
            commit: Index(2),
            round: 0,
            handshake: Handshake::default(),
        };
        let messages = vec![(GROUP, Message::Append(append))];
        let mut envelope = Envelope { messages, ..Envelope::default() };
        entries.on_send(FOLLOWER, &mut envelope);
        let parts: Vec<_> = envelope.traced.iter().map(|it| it.part).collect();
        assert_eq!(parts, [TracedPart::Entry(GROUP, origin(1))], "the other entry is not sampled");
        entries.give_up(Duration::ZERO);
        assert_eq!(taken(&mut ended), [(1, Subject::Call("replicate"), Some(NO_ANSWER))]);
        assert_eq!(entries.len(), 0);
    }
}
