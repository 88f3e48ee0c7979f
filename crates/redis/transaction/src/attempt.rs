//! One attempt at a transaction: lock, evaluate, prepare, decide.

use std::mem::take;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{SortedMap, UnixMillis};
use quorate_redis::blocking::Demand;
use quorate_redis::cross_shard::{AfterRun, Grant, Granted, Run, Step, TransactionId, Verdict};
use quorate_redis::footprint::Footprint;
use quorate_redis::script::ScriptMemory;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange};

use crate::concurrency::join_all;
use crate::coordinator::Plan;
use crate::predictor::Prediction;
use crate::{Cluster, Completion, FoundKeys, Permit, Predictor, Unavailable};

/// For how long, and how often, the decider is asked about a decision whose reply was lost.
const INQUIRE_FOR: Duration = Duration::from_secs(4);
const INQUIRE_EVERY: Duration = Duration::from_millis(50);

/// The most memory for the replies of all shards together. A script's [memory](ScriptMemory) comes on top.
const HELD_BYTES_MAX: usize = 256 << 20;

/// A shard that has logged a part of the writes gets so long for the next part, even after the transaction's deadline.
const NEXT_PART_WITHIN: Duration = Duration::from_secs(30);

/// How the locks are acquired. A transaction waits only while it holds no lock in a later shard, so there is no deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Locking {
    /// All in one round trip, without waiting.
    Together,
    /// It waits for this shard, and then tries the others together.
    After(Slot),
    /// It waits for one shard after the other. This cannot fail, so no transaction starves.
    InOrder,
}

/// Why an attempt ends early. Unless the failure says otherwise, it has no effect.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The lock in this shard was not free.
    Busy(Slot),
    LockLost,
    Moved,
    /// A script uses keys that others have used since it began; none if it needs its shard whole.
    NeedsKeys(Vec<Bytes>),
    /// A script uses a shard that takes no part.
    NeedsShards(Footprint),
    /// The script at this place of the request ran at a leader, and uses another shard.
    NeedsCoordinator(usize),
    /// A script sends many commands, all to one shard.
    NeedsLeader,
    Restart,
    /// A script has seen a reply that its leader has not given.
    Mispredicted,
    /// The script at this place of the request is aborted with this reply.
    Script(usize, Reply),
    /// The reply to the whole request.
    Reply(Reply),
    Failed(Unavailable),
}

/// Names the reply to a queued command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

pub(crate) struct Attempt<'a, C> {
    pub(crate) cluster: &'a C,
    pub(crate) plan: &'a Plan,
    pub(crate) id: TransactionId,
    pub(crate) at: UnixMillis,
    pub(crate) has_listeners: bool,
    /// The locked keys that have blocked clients. Once evaluation begins, only those that may be fed.
    pub(crate) awaited: SortedMap<Position, Demand>,
    /// See [`Granted::shares`].
    pub(crate) shares: SortedMap<Bytes, u64>,
    pub(crate) feeds_several: bool,
    participants: Vec<Participant>,
    knows_all_slots: bool,
    /// Whether the present script or command has begun to write. Then the memory limit does not stop it.
    pub(crate) has_written: bool,
    /// Held while the present command has copies of values, and of large ones.
    pub(crate) first_parts: Option<Permit>,
    pub(crate) copies: Option<Permit>,
    /// The memory of the replies that are kept.
    held_bytes: usize,
    /// The reservation for replies that come in pages, and its size. Only a transaction with a script has one.
    pub(crate) memory: Option<Box<dyn ScriptMemory>>,
    pub(crate) paged_bytes: usize,
    /// Whether a participant's writes take several entries, of about a megabyte or more each.
    has_logged_part: AtomicBool,
    /// The participant that publishes. One shard keeps the messages in order.
    publisher: Option<usize>,
    last_ticket: Ticket,
    replies: SortedMap<Ticket, Reply>,
    pub(crate) predictor: Predictor,
    /// For how many more queued commands the predictor is asked.
    pub(crate) predictions_left: u32,
    /// The predictions that no leader has answered yet.
    predicted: SortedMap<Ticket, Reply>,
    /// Whether a prediction was wrong. Then the attempt must not commit.
    pub(crate) is_mispredicted: bool,
    /// What the scripts that ran here have used, by their places in the request.
    pub(crate) found_keys: Vec<(usize, FoundKeys)>,
}

struct Participant {
    slots: SlotRange,
    footprint: Footprint,
    /// Whether the attempt must release a lock there when it ends.
    needs_release: bool,
    writes: bool,
    grant: Grant,
    runs: u64,
    versions: Vec<(Bytes, Option<Bytes>)>,
    queued: Vec<(Ticket, Command)>,
    /// How many of the queued commands have a prediction.
    predictions: usize,
}

impl<'a, C: Cluster> Attempt<'a, C> {
    pub(crate) fn new(cluster: &'a C, plan: &'a Plan, predictor: Predictor) -> Self {
        let participant = |slots: &SlotRange| {
            Some(Participant {
                slots: *slots,
                footprint: plan.lock_in(*slots)?,
                needs_release: false,
                writes: false,
                grant: Grant::default(),
                runs: 0,
                versions: Vec::new(),
                queued: Vec::new(),
                predictions: 0,
            })
        };
        let shards = cluster.shards();
        let end = shards.iter().try_fold(Some(Slot::FIRST), |next, slots| {
            (next == Some(slots.first)).then(|| slots.last.next())
        });
        Attempt {
            cluster,
            plan,
            id: TransactionId(cluster.random()),
            at: UnixMillis(0),
            has_listeners: false,
            awaited: SortedMap::new(),
            shares: SortedMap::new(),
            feeds_several: false,
            participants: shards.iter().filter_map(participant).collect(),
            knows_all_slots: end == Some(None),
            has_written: false,
            first_parts: None,
            copies: None,
            held_bytes: 0,
            memory: plan.has_script.then(|| cluster.script_memory()).flatten(),
            paged_bytes: 0,
            has_logged_part: AtomicBool::new(false),
            publisher: None,
            last_ticket: Ticket::default(),
            replies: SortedMap::new(),
            predictor,
            predictions_left: 0,
            predicted: SortedMap::new(),
            is_mispredicted: false,
            found_keys: Vec::new(),
        }
    }

    /// The participants, in order.
    pub(crate) fn shards(&self) -> Vec<Slot> {
        self.participants.iter().map(|participant| participant.slots.first).collect()
    }

    /// The place of a slot's shard among the participants.
    pub(crate) fn place_of(&self, slot: Slot) -> Option<usize> {
        let place = self.participants.partition_point(|participant| participant.slots.last < slot);
        self.participants.get(place)?.slots.contains(slot).then_some(place)
    }

    /// Acquires the locks, and chooses the transaction's time.
    pub(crate) async fn lock(&mut self) -> Result<(), Stop> {
        self.plan.check_cancellations()?;
        if !self.knows_all_slots {
            return Err(Stop::Moved);
        }
        let (mut awaited, tried): (Vec<usize>, Vec<usize>) = (0..self.participants.len())
            .partition(|place| match self.plan.locking {
                Locking::Together => self.participants.len() == 1,
                Locking::After(shard) => self.participants[*place].slots.first == shard,
                Locking::InOrder => true,
            });
        if self.cluster.mutants().has("locks_in_any_order") && self.id.0.is_multiple_of(2) {
            awaited.reverse();
        }
        for place in awaited {
            self.lock_some(&[place], true).await?;
        }
        self.lock_some(&tried, false).await?;
        self.plan.check_departures(self.cluster)?;
        self.plan.check_cancellations()
    }

    async fn lock_some(&mut self, places: &[usize], waits: bool) -> Result<(), Stop> {
        let mut steps = Vec::new();
        for place in places {
            let Participant { slots, footprint, needs_release, .. } =
                &mut self.participants[*place];
            *needs_release = true;
            steps.push((
                *place,
                Step::Lock {
                    slots: *slots,
                    footprint: take(footprint),
                    waits,
                    is_open: self.plan.has_script,
                    has_offer: self.plan.has_offer,
                },
            ));
        }
        let mut stop = None;
        for (place, reply) in self.ask_all(steps).await? {
            let participant = &mut self.participants[place];
            if let Some(granted) = Granted::from_reply(&reply) {
                participant.grant = granted.grant;
                self.at = self.at.max(granted.now);
                self.has_listeners |= granted.has_listeners;
                self.awaited.extend(granted.awaited);
                self.shares.extend(granted.shares);
                continue;
            }
            participant.needs_release = false;
            stop.get_or_insert(match stop_for(reply) {
                Stop::LockLost if !waits => Stop::Busy(participant.slots.first),
                stop => stop,
            });
        }
        stop.map_or(Ok(()), Err)
    }

    /// Gives the predictor a copy of each participant that has a replica here.
    pub(crate) async fn copy_replicas(&mut self) {
        let mut copies = Vec::new();
        for participant in &self.participants {
            copies.push(self.cluster.copy_replica(participant.slots.first, self.at));
        }
        let copies = join_all(copies).await;
        for (participant, copy) in self.participants.iter().zip(copies) {
            self.predictor.add_shard(participant.slots, copy);
        }
    }

    /// Has the first runs check watched keys.
    pub(crate) fn watch(&mut self, versions: &[(Bytes, Option<Bytes>)]) -> Result<(), Stop> {
        for version in versions {
            let place = self.place_of(Slot::of(&version.0)).ok_or(Stop::Moved)?;
            self.participants[place].versions.push(version.clone());
        }
        Ok(())
    }

    /// Adds a command to the next run of its shard.
    pub(crate) fn queue(&mut self, command: Command) -> Result<Ticket, Stop> {
        let place = match command
            .slot()
            .filter(|_| command.as_call().is_none_or(|call| call.home().is_some()))
        {
            Some(slot) => {
                self.place_of(slot).ok_or_else(|| Stop::NeedsShards(Footprint::of(&command)))?
            }
            None => *self
                .publisher
                .get_or_insert(self.participants.iter().position(|it| it.writes).unwrap_or(0)),
        };
        Ok(self.queue_at(place, command))
    }

    pub(crate) fn queue_at(&mut self, place: usize, command: Command) -> Ticket {
        if self.predictions_left > 0
            && let Some((place, reply)) = self.predictor.foresee(&command)
        {
            self.predictions_left -= 1;
            self.held_bytes += memory_of(&reply);
            let ticket = self.queue_predicted(Prediction { place, command, reply: reply.clone() });
            self.replies.insert(ticket, reply);
            return ticket;
        }
        // The caller needs a round trip now, which answers its other commands too.
        self.predictions_left = 0;
        self.predictor.note_unpredicted(place, &command);
        self.push(place, command)
    }

    /// Queues a command whose reply is needed only to verify its prediction.
    pub(crate) fn queue_predicted(
        &mut self,
        Prediction { place, command, reply }: Prediction,
    ) -> Ticket {
        let ticket = self.push(place, command);
        self.participants[place].predictions += 1;
        self.predicted.insert(ticket, reply);
        ticket
    }

    /// Whether a script may have seen a wrong reply.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_mispredicted || !self.predicted.is_empty()
    }

    fn push(&mut self, place: usize, command: Command) -> Ticket {
        self.last_ticket.0 += 1;
        self.has_listeners |= command.as_message().is_some();
        self.participants[place].writes |= !command.is_read();
        self.participants[place].queued.push((self.last_ticket, command));
        self.last_ticket
    }

    /// The reply to a command that was queued before the last [`Attempt::flush`] or [`Attempt::commit`].
    pub(crate) fn take(&mut self, ticket: Ticket) -> Reply {
        let reply = self.replies.remove(&ticket).expect("a run has a reply for each command");
        self.held_bytes -= memory_of(&reply);
        reply
    }

    /// Counts a reply that is kept.
    pub(crate) fn hold(&mut self, reply: &Reply) -> Result<(), Stop> {
        self.held_bytes += memory_of(reply);
        let (bytes_max, refusal) = match &self.memory {
            Some(memory) => (HELD_BYTES_MAX + memory.bytes_max(), Refusal::ScriptMemory),
            None => (HELD_BYTES_MAX, Refusal::AnswerTooLong),
        };
        if self.held_bytes > bytes_max { Err(Stop::Reply(Reply::Refused(refusal))) } else { Ok(()) }
    }

    /// Whether the participants will take a while to apply the writes.
    pub(crate) fn has_many_writes(&self) -> bool {
        self.has_logged_part.load(Relaxed)
    }

    /// As [`Attempt::flush`], for writes that only move data. The memory limit does not stop them.
    pub(crate) async fn flush_moves(&mut self) -> Result<(), Stop> {
        let before = std::mem::replace(&mut self.has_written, true);
        self.flush().await.inspect(|()| self.has_written = before)
    }

    /// Gets a reply for each queued command. A participant whose replies are all predicted is not asked yet.
    pub(crate) async fn flush(&mut self) -> Result<(), Stop> {
        let runs =
            self.participants.iter().map(|it| it.is_awaited().then_some(AfterRun::Stay)).collect();
        self.run(runs).await
    }

    /// Evaluates all queued commands, and so verifies all predictions.
    pub(crate) async fn verify(&mut self) -> Result<(), Stop> {
        self.predictor.unverified_bytes = 0;
        let runs =
            self.participants.iter().map(|it| it.has_work().then_some(AfterRun::Stay)).collect();
        self.run(runs).await
    }

    /// Evaluates the last commands and commits. There is nothing to complete if no command has written.
    pub(crate) async fn commit(&mut self) -> Result<Option<Completion>, Stop> {
        self.predictor.stop();
        let writers: Vec<Slot> =
            self.participants.iter().filter(|it| it.writes).map(|it| it.slots.first).collect();
        let last_run = |it: &Participant| match writers.first() {
            Some(decider) if *decider == it.slots.first => it.has_work().then_some(AfterRun::Stay),
            Some(decider) if it.writes => Some(AfterRun::Prepare { decider: *decider }),
            _ => (it.has_work() || it.runs > 0).then_some(AfterRun::Release),
        };
        let runs = self.participants.iter().map(last_run).collect();
        self.run(runs).await?;
        let Some(decider) = self.participants.iter().find(|it| it.writes) else { return Ok(None) };
        let outcome = self.decide(decider.grant, writers).await;
        if !matches!(outcome, Err(Stop::LockLost | Stop::Failed(Unavailable::NotDone(_)))) {
            // It may be committed, and a release would drop prepared writes.
            self.participants.iter_mut().for_each(|it| it.needs_release &= !it.writes);
        }
        outcome.map(Some)
    }

    /// Logs the decision in the first of the shards with writes.
    async fn decide(&self, grant: Grant, writers: Vec<Slot>) -> Result<Completion, Stop> {
        let (id, decider, peers) = (self.id, writers[0], writers[1..].to_vec());
        let if_aborted = match self.ask(decider, Step::Decide { grant, peers: peers.clone() }).await
        {
            Ok(Reply::Integer(0)) => return Ok(Completion { id, decider, participants: peers }),
            Ok(Reply::Integer(_)) => return Ok(Completion { id, decider, participants: writers }),
            Ok(_) => Stop::LockLost,
            Err(stop) => stop,
        };
        if self.cluster.mutants().has("presumes_a_lost_decision_aborted") {
            return Err(if_aborted);
        }
        // An earlier leader may have logged the decision.
        let until = self.cluster.uptime() + INQUIRE_FOR;
        while self.cluster.uptime() < until {
            match self
                .ask(decider, Step::Abort { at: self.at })
                .await
                .ok()
                .as_ref()
                .and_then(Verdict::from_reply)
            {
                Some(Verdict::Committed) => {
                    return Ok(Completion { id, decider, participants: writers });
                }
                Some(Verdict::Aborted) => return Err(if_aborted),
                Some(Verdict::Forgotten) => break,
                None => self.cluster.sleep(INQUIRE_EVERY).await,
            }
        }
        Err(Stop::Failed(Unavailable::Unknown(
            "the shard that decides the transaction has not answered in time".into(),
        )))
    }

    /// Releases the locks that no decision needs. Returns the predictor, for the next attempt.
    pub(crate) fn release(mut self) -> Predictor {
        for participant in self.participants.iter().filter(|it| it.needs_release) {
            self.cluster
                .tell(participant.slots.first, Step::Release.to(participant.slots.first, self.id));
        }
        self.predictor.stop();
        self.predictor
    }

    /// Sends a run to each participant for which `runs` has one.
    async fn run(&mut self, runs: Vec<Option<AfterRun>>) -> Result<(), Stop> {
        let (mut steps, mut tickets) = (Vec::new(), Vec::new());
        for (place, (participant, then)) in self.participants.iter_mut().zip(&runs).enumerate() {
            let Some(then) = *then else { continue };
            if self.plan.is_no_touch && !participant.queued.is_empty() {
                // No command has this ticket, so the reply is never taken.
                participant.queued.push((Ticket::default(), Command::NO_TOUCH));
            }
            let (of_run, commands): (Vec<_>, Vec<_>) =
                take(&mut participant.queued).into_iter().unzip();
            participant.runs += 1;
            let is_guessed = self.predictor.guesses.is_active && !self.predictor.has_copy(place);
            tickets.push((of_run, if is_guessed { commands.clone() } else { Vec::new() }));
            let run = Run {
                grant: participant.grant,
                number: participant.runs,
                at: self.at,
                author: self.plan.author,
                versions: take(&mut participant.versions),
                commands,
                // A predicted write may be the first of its script, which the memory limit must see.
                has_written: take(&mut participant.predictions) == 0 && self.has_written,
                feeds_several: self.feeds_several,
                is_divisible: self.plan.is_divisible,
                then,
            };
            steps.push((place, Step::Run(run)));
        }

        for ((place, mut reply), (tickets, guessed)) in
            self.ask_all(steps).await?.into_iter().zip(tickets)
        {
            if let Reply::Integer(bytes @ 1..) = reply {
                let Participant { slots, grant, runs, .. } = self.participants[place];
                reply =
                    Box::pin(self.fetch_pages(slots.first, (grant, runs), bytes as usize)).await?;
            }
            match reply {
                Reply::List(replies) if replies.len() == tickets.len() => {
                    for (command, reply) in guessed.iter().zip(&replies) {
                        self.predictor.guesses.learn(command, reply);
                    }
                    self.accept(tickets, replies)?;
                }
                reply => return Err(stop_for(reply)),
            }
            self.participants[place].needs_release = runs[place] != Some(AfterRun::Release);
        }
        match self.is_mispredicted && !self.predictor.guesses.is_active {
            true => Err(Stop::Mispredicted),
            false => Ok(()),
        }
    }

    /// Keeps the replies of a run, or compares them with their predictions.
    fn accept(&mut self, tickets: Vec<Ticket>, replies: Vec<Reply>) -> Result<(), Stop> {
        let compares = !self.cluster.mutants().has("trusts_predictions");
        for (ticket, reply) in tickets.into_iter().zip(replies) {
            if let Some(predicted) = self.predicted.remove(&ticket) {
                self.is_mispredicted |= compares && predicted != reply;
            } else {
                self.hold(&reply)?;
                self.replies.insert(ticket, reply);
            }
        }
        Ok(())
    }

    async fn ask_all(&self, steps: Vec<(usize, Step)>) -> Result<Vec<(usize, Reply)>, Stop> {
        let ask = |(place, step): (usize, Step)| async move {
            Ok((place, self.ask(self.participants[place].slots.first, step).await?))
        };
        let asked = steps.into_iter().map(ask).collect();
        join_all(asked).await.into_iter().collect()
    }

    /// Repeats a request while it is in progress. The leader holds each for a while, so this does not spin.
    pub(crate) async fn ask(&self, shard: Slot, mut step: Step) -> Result<Reply, Stop> {
        let not_done = |why| Stop::Failed(Unavailable::NotDone(why));
        let mut deadline = self.plan.deadline;
        loop {
            match self
                .cluster
                .ask(shard, step.clone().to(shard, self.id))
                .await
                .map_err(not_done)?
            {
                Reply::Refused(Refusal::Locked) if self.cluster.uptime() > deadline => {
                    return Err(not_done("the transaction has taken too long".into()));
                }
                Reply::Refused(Refusal::Locked) => {
                    if let Step::Lock { footprint, .. } = &step {
                        Box::pin(self.plan.check_waits(self.cluster, shard, footprint)).await?;
                    }
                }
                Reply::Done => {
                    self.has_logged_part.store(true, Relaxed);
                    deadline = deadline.max(self.cluster.uptime() + NEXT_PART_WITHIN);
                    if let Step::Run(run) = &mut step {
                        (run.commands, run.versions) = Default::default();
                    }
                }
                reply => return Ok(reply),
            }
        }
    }
}

impl Participant {
    fn is_awaited(&self) -> bool {
        self.queued.len() > self.predictions || !self.versions.is_empty()
    }

    fn has_work(&self) -> bool {
        !self.queued.is_empty() || !self.versions.is_empty()
    }
}

pub(crate) fn memory_of(reply: &Reply) -> usize {
    size_of::<Reply>()
        + if let Reply::List(replies) = reply {
            replies.iter().map(memory_of).sum()
        } else {
            reply.bytes()
        }
}

/// The meaning of a reply that is no success.
fn stop_for(reply: Reply) -> Stop {
    match reply {
        Reply::Refused(Refusal::LockLost) => Stop::LockLost,
        Reply::Moved(_) => Stop::Moved,
        Reply::Keys { keys, .. } => Stop::NeedsKeys(keys),
        reply => Stop::Reply(reply),
    }
}
