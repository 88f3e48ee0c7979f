//! A stream and a list as queues, beside the clients of the usual trial and under its faults, splits and moves.
//!
//! Producers add to both. Two consumers of a group read the stream and acknowledge, a plain reader follows it from `$`, and two
//! clients pop the list. All of them wait as the Redis API does: after an attempt that finds nothing, they poll the shard
//! until it makes an offer. Once all is well, an auditor reads both queues, and `history.rs` judges.
//! `race.rs` checks that no later command overtakes a blocked client.

mod history;
mod race;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_node::error::Error;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::blocking::{Block, Poll, Status, WaiterId, question};
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::{Kind, UnixMillis};
use quorate_redis::stream::{Action, GroupAction, GroupPosition, Id, NewId, Start, Stream};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Outcome, Plan, Workload};

use super::{has_keyspace, has_moved, list, push, run_beside};
use crate::ensemble::{Part, Tallies};
use history::{Audit, Fate, History, entries, id, items};
use race::Races;

/// The keys are in one slot, so that the auditor reads them at one moment.
const STREAM: &str = "{queues}stream";
const LIST: &str = "{queues}list";
const GROUP: &str = "workers";
/// How many elements the producers add at most, and how many of them once all is well.
const ADDS: u32 = 80;
const ADDS_WHEN_HEALED: u32 = 4;

/// Runs one plan with queues, and judges it.
pub fn judge_queues(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run_beside(mutants, plan, |_| (), Queues::new())
}

/// The workload of one run.
pub(crate) struct Queues {
    /// What each actor does next, or is doing.
    actors: Vec<Step>,
    /// Which actor has made which request.
    open: SortedMap<(NodeId, RequestId), usize>,
    adds_left: u32,
    /// Where the plain reader is.
    read_from: Start,
    history: History,
    /// How many requests have begun or ended that may change the history.
    events: u64,
    /// What the last audit found still to be done, and the verdict once nothing is.
    unfinished: &'static str,
    verdict: Option<Result<(), String>>,
    /// How often a client was told that its wait is over.
    wake_ups: usize,
    races: Races,
}

/// The three ways to take elements.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Taker {
    Consumer,
    Reader,
    Popper,
}

#[derive(Clone, PartialEq, Eq)]
enum Step {
    /// A producer between two elements.
    Produce,
    Add(Bytes),
    Push(Bytes),
    Take(Taker),
    Poll(Taker, WaiterId),
    TakeOffered(Taker, WaiterId),
    /// It waits as below feature level 9, because its poll was refused.
    Await(Taker, WaiterId),
    Race,
    CreateGroup,
    Acknowledge(Vec<Id>),
    /// With the number of events before it.
    Audit(u64),
}

impl Step {
    /// Whether it leaves the history as it is.
    fn is_resting(&self) -> bool {
        matches!(
            self,
            Step::Produce | Step::Poll(..) | Step::Await(..) | Step::Audit(_) | Step::Race
        )
    }
}

impl Queues {
    pub(crate) fn new() -> Self {
        let takers =
            [Taker::Consumer, Taker::Consumer, Taker::Reader, Taker::Popper, Taker::Popper];
        let others = [Step::Produce, Step::Produce, Step::Audit(0), Step::Race];
        Queues {
            actors: takers.map(Step::Take).into_iter().chain(others).collect(),
            open: SortedMap::new(),
            adds_left: ADDS,
            read_from: Start::End,
            history: History::default(),
            events: 0,
            unfinished: "no audit was made",
            verdict: None,
            wake_ups: 0,
            races: Races::default(),
        }
    }

    fn pause(actor: usize, ms_max: u64, clients: &mut Clients<'_, Node>) {
        let range = Duration::from_millis(1)..Duration::from_millis(ms_max);
        let after = clients.rng().duration_by_magnitude(&range);
        clients.wake_after(after, actor as u64);
    }

    fn act(&mut self, actor: usize, clients: &mut Clients<'_, Node>) {
        let is_quiet =
            self.adds_left == 0 && clients.is_healed() && self.actors.iter().all(Step::is_resting);
        match self.actors[actor] {
            _ if self.verdict.is_some() => return,
            _ if !has_keyspace(clients) => return Queues::pause(actor, 200, clients),
            Step::Produce | Step::Race if self.adds_left == 0 => return,
            Step::Produce => {
                self.adds_left -= 1;
                let element = self.history.offer(clients.now().0);
                let is_entry = clients.rng().below(5) < 3;
                self.actors[actor] =
                    if is_entry { Step::Add(element) } else { Step::Push(element) };
            }
            Step::Audit(_) if !is_quiet => return Queues::pause(actor, 500, clients),
            Step::Audit(_) => self.actors[actor] = Step::Audit(self.events),
            _ => {}
        }
        self.events += u64::from(!self.actors[actor].is_resting());
        let (node, at) = (clients.any_node(), UnixMillis(clients.now().0 / 1_000_000));
        let (slot, command) =
            (Slot::of(STREAM.as_bytes()), self.command(actor, &self.actors[actor]));
        let request = NodeRequest::new(DEFAULT_GROUP, SlotCommand { slot, command, at }.into());
        match clients.ask(node, request) {
            Some(request) => {
                self.open.insert((node, request), actor);
            }
            None => Queues::pause(actor, 50, clients),
        }
    }

    fn command(&self, actor: usize, step: &Step) -> Command {
        let key = Bytes::from_static(STREAM.as_bytes());
        let on_stream = |action| Stream::Entries { key: key.clone(), action }.into();
        let on_group =
            |action| Stream::Group { key: key.clone(), group: GROUP.into(), action }.into();
        let (kind, keys, since) = (Kind::List, vec![LIST.into()], actor as u64);
        let (from, to, count) = (Id::ZERO, Id::MAX, u64::MAX);
        let attempt = |taker: &Taker| self.command(actor, &Step::Take(*taker));
        match step {
            Step::Produce => unreachable!("a producer draws its element first"),
            Step::Add(element) => {
                let fields = vec![("element".into(), element.clone())];
                on_stream(Action::Add { id: NewId::Next, fields, trim: None, creates: true })
            }
            Step::Push(element) => push(LIST, element),
            Step::Take(Taker::Consumer) => {
                let (group, consumer) = (GROUP.into(), actor.to_string().into());
                let streams = vec![(key, None)];
                Stream::ReadGroup { group, consumer, streams, count: 2, needs_ack: true }.into()
            }
            Step::Take(Taker::Reader) => {
                Stream::Read { streams: vec![(key, self.read_from)], count: 3 }.into()
            }
            Step::Take(Taker::Popper) => {
                Command::Collection(Collection::Pop { kind, keys, from: End::First, count: 1 })
            }
            Step::Poll(taker, id) => Block::Poll(Poll {
                id: *id,
                ticket: None,
                slots: SlotRange::ALL,
                attempt: attempt(taker),
            })
            .into(),
            Step::TakeOffered(taker, id) => Block::Take { id: *id, attempt: attempt(taker) }.into(),
            Step::Await(taker, _) => question(&attempt(taker), since).expect("it is an attempt"),
            Step::Race => self.races.command(),
            Step::CreateGroup => {
                let position = GroupPosition { id: Some(Id::ZERO), entries_read: None };
                on_group(GroupAction::Create { position, creates_stream: true })
            }
            Step::Acknowledge(ids) => on_group(GroupAction::Acknowledge(ids.clone())),
            Step::Audit(_) => Command::Transaction(vec![
                on_stream(Action::Range { from, to, count, reversed: false }),
                on_stream(Action::Groups),
                on_group(GroupAction::Pending { from, to, count, idle_ms_min: 0, consumer: None }),
                list(LIST, ListAction::Length),
            ]),
        }
    }

    /// Takes note of what became of an actor's request, and lets it go on.
    fn settle(&mut self, actor: usize, fate: Fate<&Reply>, clients: &mut Clients<'_, Node>) {
        let (step, now) = (self.actors[actor].clone(), clients.now().0);
        self.events += u64::from(!step.is_resting());
        self.actors[actor] = match (step, fate) {
            (Step::Add(element), fate) => {
                self.history.added(&element, fate.map(|reply| Some(id(reply))), now);
                Step::Produce
            }
            (Step::Push(element), fate) => {
                self.history.added(&element, fate.map(|_| None), now);
                Step::Produce
            }
            (Step::Take(taker) | Step::TakeOffered(taker, _), Fate::Done(reply)) => {
                self.take(taker, reply)
            }
            (Step::Take(taker) | Step::TakeOffered(taker, _), Fate::Unknown) => {
                self.history.unknown_pops += usize::from(taker == Taker::Popper);
                self.history.unknown_deliveries += 2 * usize::from(taker == Taker::Consumer);
                Step::Take(taker)
            }
            (Step::Poll(taker, id), Fate::Done(reply))
                if Status::from_reply(reply).is_some_and(|it| it.offer.is_some()) =>
            {
                self.wake_ups += 1;
                Step::TakeOffered(taker, id)
            }
            (Step::Poll(taker, id), Fate::Refused) => Step::Await(taker, id),
            (Step::Await(taker, _), Fate::Done(Reply::Done | Reply::List(_))) => {
                self.wake_ups += 1;
                Step::Take(taker)
            }
            (Step::Await(taker, id), _) => Step::Poll(taker, id),
            (Step::Race, fate) => {
                if let Err(violation) = self.races.settle(fate) {
                    self.verdict = Some(Err(violation));
                }
                Step::Race
            }
            (Step::CreateGroup, Fate::Done(_)) => Step::Take(Taker::Consumer),
            (Step::Acknowledge(ids), Fate::Done(_)) => {
                self.history.acknowledged.extend(ids);
                Step::Take(Taker::Consumer)
            }
            // An audit counts only if nothing else has happened meanwhile.
            (Step::Audit(events), Fate::Done(reply)) if events == self.events => {
                let audit = Audit::of(reply);
                match self.history.unfinished(&audit) {
                    Some(what) => self.unfinished = what,
                    None => self.verdict = Some(self.history.judge(&audit)),
                }
                Step::Audit(events)
            }
            (step, _) => step,
        };
        let is_slow = matches!(self.actors[actor], Step::Produce | Step::Audit(_));
        Queues::pause(actor, if is_slow { 1_500 } else { 100 }, clients);
    }

    /// Takes note of what an attempt has found, and returns the next step.
    fn take(&mut self, taker: Taker, reply: &Reply) -> Step {
        let wait = Step::Poll(taker, WaiterId(self.events));
        match (taker, items(reply)) {
            (Taker::Popper, [_, popped]) => self.history.popped(&items(popped)[0]),
            (Taker::Consumer, [Reply::Refused(_), ..]) => return Step::CreateGroup,
            (_, [found, starts]) => match (taker, items(found).first(), items(starts)) {
                (Taker::Consumer, Some(stream), _) => {
                    let entries = entries(&items(stream)[1]);
                    let ids = entries.iter().map(|(id, _)| *id).collect();
                    self.history.delivered.extend(entries);
                    return Step::Acknowledge(ids);
                }
                (_, Some(stream), _) => {
                    self.history.read.extend(entries(&items(stream)[1]));
                    let last = self.history.read.last().map(|(id, _)| Start::After(*id));
                    self.read_from = last.unwrap_or(self.read_from);
                }
                (Taker::Reader, None, [start]) => {
                    self.history.read_after.get_or_insert(id(start));
                    self.read_from = Start::After(id(start));
                    return wait;
                }
                _ => return wait,
            },
            _ => return wait,
        }
        Step::Take(taker)
    }
}

impl Part for Queues {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let [delivered, read, popped] = self.history.taken();
        let counts = [
            ("stream entries delivered", delivered),
            ("stream entries read", read),
            ("list elements popped", popped),
            ("blocked clients woken", self.wake_ups),
            ("races won by a blocked client", self.races.judged),
        ];
        counts.map(|(name, count)| (name, count as u64)).into()
    }
}

impl Workload<Node> for Queues {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        (0..self.actors.len()).for_each(|actor| Queues::pause(actor, 300, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.act(token as usize, clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(actor) = self.open.remove(&(node, id)) else { return };
        let fate = match response.reply::<SlotCommand>() {
            Some(Ok(Reply::Moved(_) | Reply::Refused(Refusal::Locked))) => Fate::Refused,
            Some(Ok(reply)) if !has_moved(reply) => Fate::Done(reply),
            Some(Err(Error::TimedOut)) => Fate::Unknown,
            _ => Fate::Refused,
        };
        self.settle(actor, fate, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for id in orphans {
            if let Some(actor) = self.open.remove(&(node, *id)) {
                self.settle(actor, Fate::Unknown, clients);
            }
        }
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.adds_left = self.adds_left.min(ADDS_WHEN_HEALED);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.verdict.clone().unwrap_or(Ok(()))
    }

    fn is_done(&self) -> bool {
        self.verdict.is_some()
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        let unfinished = || Err(format!("all has been well for long, yet {}", self.unfinished));
        self.verdict.clone().unwrap_or_else(unfinished)
    }
}
