//! Shards in other event loops than root's.
//!
//! Requests are coordinated beside root, in the first loop. Only a shard's own loop knows its leader. So the first loop
//! gives each question to the loop of its shard on the same node, which routes it and returns the reply. It also sends each loop
//! the commits of its shards (`commits.rs`).
//!
//! The process carries this *mail*. For each direction between the first loop and another, it waits for a [`Parcel`] at one and
//! gives it to the other. Mail may be lost: questions time out, and all else is sent again.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap};
use quorate_kv::store::PreparedPart;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Context, EventLoop, Failure, Host};
use quorate_root::Root;

use crate::calls::ShardCall;
use crate::commits::{Head, LedgerCopy};
use crate::messages::{Question, Reply};
use crate::usage::Usage;
use crate::{Ranges, replicas};

/// What one event loop of a node sends to another. It is opaque to the process.
#[derive(Clone)]
pub struct Parcel {
    from: EventLoop,
    /// The type of the mail depends on the engine, and that of a node's requests does not.
    mail: Arc<dyn Any + Send + Sync>,
}

/// For whom a loop routes a question.
pub struct Caller {
    pub(crate) group: GroupId,
    is_paged: bool,
    asker: Asker,
}

enum Asker {
    Task(ShardCall),
    FirstLoop(Ticket),
}

/// Names a question of the first loop: by that loop's run, and by a number.
type Ticket = (u64, u64);

#[derive(Clone)]
enum Mail {
    Question(Mailed),
    Reply(Ticket, Result<Reply, Failure>),
    /// An update for a copy with this head.
    Commits(Head, LedgerCopy),
    /// An update was lost, and the copy has this head.
    Missed(Head),
    /// One of the first shards needs its keys from root.
    WantsPart(GroupId),
    Part(GroupId, PreparedPart),
    Usage(Usage),
}

#[derive(Clone)]
struct Mailed {
    ticket: Ticket,
    group: GroupId,
    is_paged: bool,
    question: Question,
    timeout: Duration,
    /// A loop with an older directory would take the shard for one that was split.
    directory_version: u64,
}

/// What a loop keeps about the others.
#[derive(Default)]
pub(crate) struct Loops {
    outboxes: SortedMap<EventLoop, Outbox>,
    /// In the first loop: the calls that other loops route, each with the time at which it is given up.
    mailed: SortedMap<Ticket, (ShardCall, Duration)>,
    last_ticket: u64,
    /// In the first loop: the questions that wait for the node's layout.
    unaddressed: Vec<Mailed>,
    /// In the first loop: what the replicas of the others hold.
    pub(crate) usages: SortedMap<EventLoop, Usage>,
    /// In another loop: the questions that wait for their directory, each with the time at which it is dropped.
    early: Vec<(Mailed, Duration)>,
    pub(crate) ledger: LedgerCopy,
    /// In another loop: root's keys for the first shards that are being created.
    parts: SortedMap<GroupId, PreparedPart>,
}

struct Outbox {
    /// The request of the process that waits for the next parcel.
    poll: Option<RequestId>,
    mail: Vec<Mail>,
    /// The head of the last update, and the last head that had nothing urgent.
    told: Head,
    seen: Head,
    /// Whether a tick has passed since the last update.
    is_due: bool,
}

impl Loops {
    fn outbox(&mut self, to: EventLoop) -> &mut Outbox {
        self.outboxes.entry(to).or_insert_with(|| {
            let (told, seen) = Default::default();
            Outbox { poll: None, mail: Vec::new(), told, seen, is_due: false }
        })
    }

    /// Root's keys for one of the first shards. If they are not here, the first loop is asked for them.
    pub(crate) fn part_of_root(&mut self, group: GroupId) -> Option<PreparedPart> {
        let part = self.parts.get(&group).cloned();
        let outbox = self.outbox(EventLoop::FIRST);
        if part.is_none() && outbox.poll.is_some() {
            outbox.mail.push(Mail::WantsPart(group));
        }
        part
    }
}

impl Outbox {
    /// Adds an update of the ledger: now if a shard of the loop has something to do, and else once in a tick.
    fn add_commits(&mut self, to: EventLoop, (root, head): (&Root, Head), host: &Host) {
        if host.directory().event_loops() == 1 {
            // All ranges are beside root.
            return;
        }
        let (store, told) = (root.store(), self.told);
        let has_commit = || {
            let mut shards = host.ranges_in(to);
            shards.any(|it| {
                store.ledger().and_then(|ledger| ledger.last(it.group().0)) > Some(told.revision)
            })
        };
        let is_urgent = std::mem::replace(&mut self.seen, head) != head
            && ((head.directory_version, head.compacted)
                != (told.directory_version, told.compacted)
                || has_commit());
        if is_urgent || self.is_due {
            let update = LedgerCopy::update_for((to, told), (store, head), host);
            self.mail.push(Mail::Commits(told, update));
            (self.told, self.is_due) = (head, false);
        }
    }
}

impl Ranges {
    /// The process waits for the next parcel to a loop. [`Ranges::take_parcel`] gives the answer.
    pub fn await_parcel(&mut self, id: RequestId, to: EventLoop) {
        self.loops.outbox(to).poll = Some(id);
    }

    /// A parcel that the process waits for. The node repeats this at the end of each step until there is none.
    pub fn take_parcel(&mut self, root: Option<&Root>, host: &Host) -> Option<(RequestId, Parcel)> {
        for (to, outbox) in self.loops.outboxes.iter_mut().filter(|(_, it)| it.poll.is_some()) {
            if let Some(root) = root.filter(|root| root.why_unusable().is_none())
                && let Some(head) = Head::of(root.store(), self.kept_for_backups)
                && head.directory_version == host.directory().version
            {
                outbox.add_commits(*to, (root, head), host);
            }
            if !outbox.mail.is_empty() {
                let (from, mail) =
                    (self.shards.config().event_loop, Arc::new(std::mem::take(&mut outbox.mail)));
                return outbox.poll.take().map(|id| (id, Parcel { from, mail }));
            }
        }
        None
    }

    /// Takes the parcel of another loop.
    ///
    /// # Panics
    /// If that loop has another type of engine.
    pub fn on_parcel(
        &mut self,
        Parcel { from, mail }: Parcel,
        mut root: Option<&mut Root>,
        cx: &mut Context<'_>,
    ) {
        let mail = mail.downcast::<Vec<Mail>>().expect("the loops send each other only mail");
        for mail in Arc::unwrap_or_clone(mail) {
            match mail {
                Mail::Question(mailed) => {
                    let dropped_at = self.now() + mailed.timeout;
                    self.loops.early.push((mailed, dropped_at));
                }
                Mail::Reply(ticket, result) => {
                    if let Some((call, _)) = self.loops.mailed.remove(&ticket) {
                        self.on_reply(call, result);
                    }
                }
                Mail::Commits(known, update) => match self.loops.ledger.update(known, update) {
                    Ok(()) => self.advance_led(None, cx),
                    Err(head) => self.loops.outbox(from).mail.push(Mail::Missed(head)),
                },
                Mail::Missed(head) => {
                    let outbox = self.loops.outbox(from);
                    (outbox.told, outbox.is_due) = (head, true);
                }
                Mail::WantsPart(group) => {
                    let part = root
                        .as_mut()
                        .and_then(|root| replicas::part_of_root(root, group, cx.host.directory()));
                    self.loops.outbox(from).mail.extend(part.map(|part| Mail::Part(group, part)));
                }
                Mail::Part(group, part) => drop(self.loops.parts.insert(group, part)),
                Mail::Usage(usage) => drop(self.loops.usages.insert(from, usage)),
            }
        }
    }

    /// Sends a question to its shard, in whichever loop that is. Exactly one [`Ranges::on_reply`] follows.
    pub(crate) fn send_question(
        &mut self,
        call: ShardCall,
        question: Question,
        timeout: Duration,
        cx: &mut Context<'_>,
    ) {
        let (directory, group, is_paged) = (cx.host.directory(), call.group, call.is_paged);
        let to = loop_of(group, cx.host);
        if to == Some(EventLoop::FIRST) {
            let caller = Caller { group, is_paged, asker: Asker::Task(call) };
            return self.shards.send(caller, question, timeout, cx);
        }
        self.loops.last_ticket += 1;
        let (ticket, directory_version) =
            ((cx.host.root().run, self.loops.last_ticket), directory.version);
        // The other loop answers when the time is up, unless the mail is lost or the loop does not run yet.
        let given_up_at = self.now() + timeout + self.config.raft.election_timeout;
        self.loops.mailed.insert(ticket, (call, given_up_at));
        let mailed = Mailed { ticket, group, is_paged, question, timeout, directory_version };
        match to {
            Some(to) => self.loops.outbox(to).mail.push(Mail::Question(mailed)),
            None => self.loops.unaddressed.push(mailed),
        }
    }

    /// Routes the questions of the first loop whose directory this loop has.
    pub(crate) fn route_mailed(&mut self, cx: &mut Context<'_>) {
        let version = cx.host.directory().version;
        for (mailed, _) in
            self.loops.early.extract_if(.., |(it, _)| it.directory_version <= version)
        {
            let Mailed { ticket, group, is_paged, question, timeout, .. } = mailed;
            let caller = Caller { group, is_paged, asker: Asker::FirstLoop(ticket) };
            self.shards.send(caller, question, timeout, cx);
        }
    }

    /// A question that this loop has routed has ended.
    pub(crate) fn on_finished(&mut self, caller: Caller, result: Result<Reply, Failure>) {
        if let Ok(Reply { replica, .. }) = &result {
            let next = replica.leader.filter(|_| !caller.is_paged).unwrap_or(replica.node);
            self.shards.prefer(caller.group, NodeId(next));
        }
        match caller.asker {
            Asker::Task(call) => self.on_reply(call, result),
            Asker::FirstLoop(ticket) => {
                self.loops.outbox(EventLoop::FIRST).mail.push(Mail::Reply(ticket, result))
            }
        }
    }

    /// Gives up what has waited too long, and has the regular mail sent.
    pub(crate) fn tick_loops(&mut self, host: &Host) {
        let directory = host.directory();
        let (now, here) = (self.now(), self.shards.config().event_loop);
        let overdue: Vec<_> = self.loops.mailed.extract_if(.., |_, (_, at)| *at <= now).collect();
        for (_, (call, _)) in overdue {
            self.on_reply(call, Err(Failure::Unavailable));
        }
        for mailed in std::mem::take(&mut self.loops.unaddressed) {
            match loop_of(mailed.group, host).filter(|to| *to != here) {
                _ if !self.loops.mailed.contains_key(&mailed.ticket) => {}
                Some(to) => self.loops.outbox(to).mail.push(Mail::Question(mailed)),
                None => self.loops.unaddressed.push(mailed),
            }
        }
        let Loops { outboxes, mailed, early, parts, .. } = &mut self.loops;
        early.retain(|(_, dropped_at)| *dropped_at > now);
        // A part keeps a view of root's store.
        parts.retain(|group, _| {
            self.shards.get(*group).is_none()
                && directory.shard(*group).is_some_and(|it| it.parent().is_some())
        });
        for (to, outbox) in outboxes {
            outbox.is_due = host.ranges_in(*to).next().is_some();
            outbox.mail.retain(
                |mail| !matches!(mail, Mail::Question(it) if !mailed.contains_key(&it.ticket)),
            );
            if *to == EventLoop::FIRST
                && outbox.poll.is_some()
                && host.ranges_in(here).next().is_some()
            {
                outbox.mail.push(Mail::Usage(Usage::of(&self.shards, directory)));
            }
        }
    }
}

/// The loop that routes the questions for a range; none while that depends on a layout that the node lacks.
fn loop_of(group: GroupId, host: &Host) -> Option<EventLoop> {
    let directory = host.directory();
    let shard = || directory.ranges().iter().find(|shard| shard.group() == group);
    let spread = (directory.event_loops() > 1).then(shard).flatten();
    spread.map_or(Some(EventLoop::FIRST), |it| host.loop_of(Kind::RANGES, it))
}

impl fmt::Debug for Parcel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parcel").field("from", &self.from).finish_non_exhaustive()
    }
}

/// Two parcels are equal if one is a clone of the other.
impl PartialEq for Parcel {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.mail, &other.mail)
    }
}

impl Eq for Parcel {}
