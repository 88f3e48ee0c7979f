//! The life of a request: it reads page by page, stores what it changes, and replies.

use std::collections::VecDeque;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_engine::Engine;

use super::element::{Element, Epoch};
use super::message::{Exchange, Refusal};
use super::quorum::{Answer, Question, Round};
use super::task::Task;
use super::{Error, Eventual, Io, Quorums, Reply, Response};

/// How many rounds one step begins beyond those that were due. A node that needs no peer would else read a large key in one step.
const FURTHER_ROUNDS_MAX: usize = 8;

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Asker {
    Client(RequestId),
    Sweep(Exchange),
}

/// The requests in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Requests {
    open: SortedMap<Asker, Open>,
    pub(super) rounds: SortedMap<Exchange, Round>,
    /// The rounds that may be able to go on.
    due: VecDeque<Exchange>,
    /// The rounds that wait for a record of this node.
    pub(super) syncing: VecDeque<(u64, Exchange)>,
    /// The size of all tasks and answers.
    pub(super) held_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Open {
    task: Task,
    /// The size of the task, as it is counted in `held_bytes`.
    bytes: usize,
    /// The reply, once only the last write is outstanding.
    reply: Option<Reply>,
    has_written: bool,
}

impl Requests {
    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty()
    }
}

impl<E: Engine> Eventual<E> {
    pub(super) fn begin(&mut self, id: Asker, task: Result<Task, Error>, out: &mut Io<'_, E>) {
        let is_busy = self.requests.open.len() >= self.config.requests_max
            || self.requests.held_bytes >= self.config.held_bytes_max;
        match task.and_then(|task| if is_busy { Err(Error::Busy) } else { Ok(task) }) {
            Ok(task) => {
                let open = Open { task, bytes: 0, reply: None, has_written: false };
                self.begin_round(id, open, None, self.standing.epoch, out);
            }
            // Nothing was done.
            Err(error) => self.respond(id, Err(error), out),
        }
    }

    /// Stores elements that were read in an epoch. Without any, reads the next page.
    fn begin_round(
        &mut self,
        id: Asker,
        mut open: Open,
        elements: Option<Vec<Element>>,
        epoch: Epoch,
        out: &mut Io<'_, E>,
    ) {
        let Some(prefix) = self.topology.prefix(open.task.prefix()) else {
            return self.finish(id, &open, Err(Error::NoPrefix), out);
        };
        let (question, epoch) = match elements {
            Some(elements) => (Question::Store(elements), epoch),
            None => {
                let (read, left_out) = open.task.read(self.config.page_elements);
                (Question::Read(read, left_out), self.standing.epoch)
            }
        };
        open.has_written |= matches!(question, Question::Store(_));
        // A cluster that was restored or has shrunk to fewer than R members still gives its data out. W is a promise, and stays.
        let members = self.ring.first(open.task.partition(), prefix.quorums.r).len();
        let round = Round {
            request: Some(id),
            question,
            partition: open.task.partition(),
            quorums: Quorums { r: members.max(1) as u8, ..prefix.quorums },
            epoch,
            began_at: self.ticks,
            answers: SortedMap::new(),
        };
        self.requests.held_bytes = self.requests.held_bytes - open.bytes + open.task.size();
        open.bytes = open.task.size();
        self.requests.open.insert(id, open);
        let exchange = self.next_exchange();
        self.requests.rounds.insert(exchange, round);
        self.requests.due.push_back(exchange);
    }

    fn finish(&mut self, id: Asker, open: &Open, response: Response, out: &mut Io<'_, E>) {
        self.requests.held_bytes -= open.bytes;
        let response = response.map_err(|error| match error {
            Error::Unknown { .. } => error,
            // The earlier pages of a large key are removed already.
            _ if open.has_written => {
                let prefix = self.topology.prefix(open.task.prefix());
                Error::Unknown { needed: prefix.map_or(1, |it| it.quorums.w), stored: 0 }
            }
            _ => error,
        });
        // A write has counted this node's disk only after its sync, and a read promises nothing about disks.
        self.respond(id, response, out);
    }

    fn respond(&mut self, asker: Asker, response: Response, out: &mut Io<'_, E>) {
        match asker {
            Asker::Client(id) => out.reply_early(id, response),
            Asker::Sweep(_) => self.on_swept(response.is_ok()),
        }
    }

    /// Takes the answer of a node, if a round waits for it.
    pub(super) fn on_answer(&mut self, from: NodeId, id: Exchange, answer: Answer) {
        let requests = &mut self.requests;
        let Some(round) = requests.rounds.get_mut(&id) else { return };
        let fits = match (&round.question, &answer) {
            (Question::Read(read, _), Answer::Found(page)) => {
                // A page that does not get on would be asked for without end.
                let start = read.spans.first().map(|span| &span.start);
                page.next.as_ref().is_none_or(|next| Some(next) > start)
                    && requests.held_bytes < 2 * self.config.held_bytes_max
            }
            // The node may learn of the prefix in a moment, and is asked again.
            (_, Answer::Refused(Refusal::OutOfStep)) => false,
            (Question::Store(_), Answer::Stored) | (_, Answer::Refused(_)) => true,
            _ => false,
        };
        if let Some(slot @ (Answer::Awaited(_) | Answer::Syncing(_))) = round.answers.get_mut(&from)
            && fits
        {
            requests.held_bytes += answer.size();
            *slot = answer;
            requests.due.push_back(id);
        }
    }

    pub(super) fn on_synced(&mut self, upto: u64) {
        self.synced = upto;
        while let Some((_, id)) = self.requests.syncing.pop_front_if(|(record, _)| *record <= upto)
        {
            self.on_answer(self.config.me, id, Answer::Stored);
        }
    }

    /// Lets all rounds look at the time and at the peers.
    pub(super) fn wake_rounds(&mut self) {
        let Requests { due, rounds, syncing, .. } = &mut self.requests;
        *due = rounds.keys().copied().collect();
        syncing.retain(|(_, id)| rounds.contains_key(id));
    }

    /// Repeats the questions to a peer whose run has become known.
    pub(super) fn ask_again(&mut self, peer: NodeId, out: &mut Io<'_, E>) {
        self.repeat(|_, node, _| node == peer, out);
    }

    /// Repeats the questions whose answers are overdue.
    pub(super) fn retry_rounds(&mut self, out: &mut Io<'_, E>) {
        let every = self.config.ticks(self.config.retry_after) + 1;
        self.repeat(|me, node, waited| waited % every == 0 && !me.is_suspected(node), out);
    }

    fn repeat(&mut self, is_due: impl Fn(&Self, NodeId, u64) -> bool, out: &mut Io<'_, E>) {
        let mut rounds = std::mem::take(&mut self.requests.rounds);
        for (id, round) in rounds.iter_mut().filter(|(_, round)| round.request.is_some()) {
            let awaited = round.answers.iter().filter_map(|(node, answer)| match answer {
                Answer::Awaited(since) if is_due(self, *node, self.ticks - since) => Some(*node),
                _ => None,
            });
            for node in Vec::from_iter(awaited) {
                self.ask(*id, round, node, out);
            }
        }
        self.requests.rounds = rounds;
    }

    /// Lets the rounds go on as far as they can.
    pub(super) fn run_rounds(&mut self, out: &mut Io<'_, E>) {
        for _ in 0..self.requests.due.len() + FURTHER_ROUNDS_MAX {
            let Some(id) = self.requests.due.pop_front() else { break };
            let Some(mut round) = self.requests.rounds.remove(&id) else { continue };
            if let Some(request) = round.request.filter(|_| !self.awaits_flush(&round)) {
                self.widen(id, &mut round, out);
                let outcome = match self.has_quorum(&round) {
                    true => Some(Ok(())),
                    false => self.why_hopeless(&round).map(Err),
                };
                if let Some(outcome) = outcome {
                    round.request = None;
                    self.end_round(request, &round, outcome, out);
                }
            }
            let has_room = self.requests.rounds.len() < 2 * self.config.requests_max
                && self.requests.held_bytes < self.config.held_bytes_max / 2;
            let lingers = round.repairs() && has_room && self.expects_answers(&round);
            if round.request.is_some() || lingers {
                self.requests.rounds.insert(id, round);
                continue;
            }
            if round.repairs() {
                self.repair_read(&round, out);
            }
            self.requests.held_bytes -= round.answers.values().map(Answer::size).sum::<usize>();
        }
    }

    fn end_round(
        &mut self,
        id: Asker,
        round: &Round,
        outcome: Result<(), Error>,
        out: &mut Io<'_, E>,
    ) {
        let Some(mut open) = self.requests.open.remove(&id) else { return };
        let elements = outcome.and_then(|()| match round.question {
            Question::Store(_) => Ok(Vec::new()),
            Question::Read(..) => self.take_page(&mut open, round, out),
        });
        match elements {
            Err(error) => self.finish(id, &open, Err(error), out),
            Ok(elements) if !elements.is_empty() => {
                self.begin_round(id, open, Some(elements), round.epoch, out);
            }
            Ok(_) => match open.reply.take() {
                Some(reply) => self.finish(id, &open, Ok(reply), out),
                None => self.begin_round(id, open, None, round.epoch, out),
            },
        }
    }

    /// Gives a task the page of a round, and returns what is to be stored before it goes on.
    fn take_page(
        &mut self,
        open: &mut Open,
        round: &Round,
        out: &mut Io<'_, E>,
    ) -> Result<Vec<Element>, Error> {
        if round.epoch.plus(1) < self.standing.epoch {
            // No node would take what follows from this page, so it is read again.
            return Ok(Vec::new());
        }
        let mut page = round.merged();
        if self.config.mutants.has("counts_one_replica") {
            page.tallies = round.pages().next().and_then(|it| it.tallies.clone());
        }
        let mut progress = open.task.take(page, self.standing.epoch, self.confirmed_time())?;
        if !progress.is_read {
            let is_busy = self.requests.held_bytes > self.config.held_bytes_max;
            let is_growing = open.task.size() > open.bytes;
            // A read that fills the memory by itself would fail again, so its client must not be told to repeat it.
            let limit = self.config.held_bytes_max;
            let own_bytes = open.bytes + round.answers.values().map(Answer::size).sum::<usize>();
            if is_growing && own_bytes > limit {
                return Err(Error::TooLarge { what: "bytes in a reply on this node", limit });
            }
            return if is_busy && is_growing { Err(Error::Busy) } else { Ok(progress.removals) };
        }
        open.reply = Some(match &mut open.task {
            Task::Scan(task) => task.reply(),
            Task::Length(task) => task.reply()?,
            Task::Key(task) => {
                let (reply, elements) = self.evaluate(task, round.epoch, out)?;
                progress.removals.extend(elements);
                reply
            }
        });
        Ok(progress.removals)
    }
}
