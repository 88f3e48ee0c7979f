//! A sloppy quorum: one question to the first N nodes of the ring that answer, and the read repair after it.

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap};
use quorate_engine::Engine;

use super::address::Partition;
use super::coordinator::Asker;
use super::element::{Element, Epoch};
use super::message::{Body, Delivery, Exchange, Intent, Page, Purpose, Read, Refusal};
use super::{Error, Eventual, Io, Quorums};

/// One read or one write of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Round {
    /// None once the quorum is reached, while a read waits for further answers to repair.
    pub(super) request: Option<Asker>,
    pub(super) question: Question,
    pub(super) partition: Partition,
    pub(super) quorums: Quorums,
    /// The epoch in which the request began to read.
    pub(super) epoch: Epoch,
    pub(super) began_at: u64,
    pub(super) answers: SortedMap<NodeId, Answer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Question {
    /// With the first address that the read leaves out.
    Read(Read, Option<Bytes>),
    Store(Vec<Element>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    /// The node was asked at this tick.
    Awaited(u64),
    /// This node has waited for its own disk since this tick.
    Syncing(u64),
    Found(Page),
    Stored,
    Refused(Refusal),
}

impl Answer {
    fn is_good(&self) -> bool {
        matches!(self, Answer::Found(_) | Answer::Stored)
    }

    pub(super) fn size(&self) -> usize {
        if let Answer::Found(page) = self { page.size() } else { 0 }
    }
}

impl Round {
    fn intent(&self) -> Option<Intent> {
        if let Question::Read(read, _) = &self.question { Some(read.intent) } else { None }
    }

    pub(super) fn repairs(&self) -> bool {
        self.intent() == Some(Intent::Read)
    }

    /// How many nodes the request needs.
    pub(super) fn needed(&self) -> u8 {
        match self.intent() {
            Some(Intent::Read | Intent::List) => self.quorums.r,
            Some(Intent::Remove | Intent::Grow) | None => self.quorums.w,
        }
    }

    pub(super) fn good(&self) -> u8 {
        self.answers.values().filter(|answer| answer.is_good()).count().min(255) as u8
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Page> + Clone {
        self.answers.values().filter_map(|answer| match answer {
            Answer::Found(page) => Some(page),
            _ => None,
        })
    }

    /// The merge of all answers, as far as each of them reaches, with the tallies of all.
    pub(super) fn merged(&self) -> Page {
        let pages = self.pages();
        let tallies = pages.clone().flat_map(|page| &page.tallies).flatten().copied().collect();
        let left_out = if let Question::Read(_, next) = &self.question { next } else { &None };
        let next = pages.clone().flat_map(|page| &page.next).chain(left_out).min().cloned();
        let mut merged = SortedMap::new();
        for element in pages.flat_map(|page| &page.elements) {
            if next.as_ref().is_none_or(|next| element.address.bytes() < next) {
                let entry = merged.entry(&element.address);
                entry.and_modify(|it: &mut Element| it.merge(element)).or_insert(element.clone());
            }
        }
        Page { elements: merged.into_values().collect(), next, tallies: Some(tallies) }
    }
}

impl<E: Engine> Eventual<E> {
    /// Whether a write waits for this node's flushes before it asks any node. Half of its time stays for the quorum.
    pub(super) fn awaits_flush(&self, round: &Round) -> bool {
        self.disk.flushing_bytes > self.config.flushing_bytes_max
            && round.intent() == Some(Intent::Grow)
            && round.answers.is_empty()
            && self.ticks - round.began_at < self.config.ticks(self.config.request_timeout) / 2
    }

    /// Asks further nodes, until N have answered or are expected to.
    pub(super) fn widen(&mut self, id: Exchange, round: &mut Round, out: &mut Io<'_, E>) {
        let me = self.config.me;
        // The own engine answers immediately, and may be all that a write needs to read.
        if round.intent().is_some() && self.is_home(round.partition) && round.answers.is_empty() {
            self.ask(id, round, me, out);
            let is_enough = round.quorums.r == 1 && self.is_complete(me);
            if is_enough && !round.repairs() && self.has_quorum(round) {
                return;
            }
        }
        let mut order = self.ring.order(round.partition).to_vec();
        if self.config.mutants.has("has_no_stand_ins") {
            order.truncate(round.quorums.n.into());
        }
        let mut hopeful = 0;
        for node in order {
            if hopeful == round.quorums.n {
                break;
            }
            if !round.answers.contains_key(&node) && !self.is_suspected(node) {
                self.ask(id, round, node, out);
            }
            let is_good = round.answers.get(&node).is_some_and(Answer::is_good);
            hopeful += u8::from(is_good || self.is_expected(round, node));
        }
        if self.needs_two_zones(round) && !self.spans_zones(round, true) {
            let zone = self.zone_of_answers(round);
            let is_new = |node: &&NodeId| {
                !round.answers.contains_key(*node)
                    && !self.is_suspected(**node)
                    && self.zone_of(**node) != zone
            };
            if let Some(node) = self.ring.order(round.partition).iter().find(is_new).copied() {
                self.ask(id, round, node, out);
            }
        }
    }

    /// Whether a round is a write that should survive the loss of a zone, and has the time to wait for that.
    fn needs_two_zones(&self, round: &Round) -> bool {
        round.intent().is_none()
            && round.quorums.w > 1
            && !self.topology.zones.is_empty()
            && self.ticks - round.began_at <= self.config.ticks(self.config.request_timeout) / 2
            && !self.config.mutants.has("writes_to_one_zone")
    }

    /// The nodes that have answered a round, and those that are expected to if these count.
    fn answering(&self, round: &Round, with_expected: bool) -> impl Iterator<Item = NodeId> {
        let counts = move |(node, answer): &(&NodeId, &Answer)| {
            answer.is_good() || (with_expected && self.is_expected(round, **node))
        };
        round.answers.iter().filter(counts).map(|(node, _)| *node)
    }

    fn spans_zones(&self, round: &Round, with_expected: bool) -> bool {
        let mut zones = self.answering(round, with_expected).map(|node| self.zone_of(node));
        zones.next().is_some_and(|first| zones.any(|zone| zone.is_none() || zone != first))
    }

    fn zone_of_answers(&self, round: &Round) -> Option<u32> {
        self.answering(round, true).next().and_then(|node| self.zone_of(node))
    }

    fn zone_of(&self, node: NodeId) -> Option<u32> {
        self.topology.zones.iter().find(|(member, _)| *member == node).map(|(_, zone)| *zone)
    }

    pub(super) fn ask(
        &mut self,
        id: Exchange,
        round: &mut Round,
        node: NodeId,
        out: &mut Io<'_, E>,
    ) {
        let body = match &round.question {
            Question::Read(read, _) => Body::Read(id, read.clone()),
            Question::Store(elements) => {
                Body::Store(id, self.delivery(Purpose::Write, round.epoch, elements.clone()))
            }
        };
        let answer = match body {
            Body::Read(_, read) if node == self.config.me => {
                self.serve_read(&read).map_or_else(Answer::Refused, Answer::Found)
            }
            Body::Store(_, delivery) if node == self.config.me => {
                match self.serve_store(&delivery, out) {
                    Err(refusal) => Answer::Refused(refusal),
                    Ok(()) if self.synced >= self.persisted => Answer::Stored,
                    Ok(()) if self.config.mutants.has("confirms_before_sync") => Answer::Stored,
                    Ok(()) => {
                        self.requests.syncing.push_back((self.persisted, id));
                        Answer::Syncing(self.ticks)
                    }
                }
            }
            body => {
                self.send(node, body, out);
                Answer::Awaited(self.ticks)
            }
        };
        self.requests.held_bytes += answer.size();
        round.answers.entry(node).or_insert(answer);
    }

    pub(super) fn delivery(
        &self,
        purpose: Purpose,
        read_in: Epoch,
        elements: Vec<Element>,
    ) -> Delivery {
        Delivery { purpose, version: self.topology.version, read_in, elements }
    }

    /// Whether a node was asked a moment ago, and has not answered.
    fn is_expected(&self, round: &Round, node: NodeId) -> bool {
        let Some(Answer::Awaited(since) | Answer::Syncing(since)) = round.answers.get(&node) else {
            return false;
        };
        self.ticks - since <= self.config.ticks(self.config.retry_after) && !self.is_suspected(node)
    }

    pub(super) fn expects_answers(&self, round: &Round) -> bool {
        round.answers.keys().any(|node| self.is_expected(round, *node))
    }

    pub(super) fn has_quorum(&self, round: &Round) -> bool {
        let Quorums { r, w, .. } = round.quorums;
        let Some(intent) = round.intent() else {
            // While no other zone answers, one must do: these keys stay writable on both sides of a partition.
            let awaits_zone = self.needs_two_zones(round)
                && !self.spans_zones(round, false)
                && self.spans_zones(round, true);
            let needed = if self.config.mutants.has("one_disk_is_enough") { 1 } else { w };
            return round.good() >= needed && !awaits_zone;
        };
        let homes = self.homes_of(round.partition);
        let is_good = |node: &&NodeId| round.answers.get(*node).is_some_and(Answer::is_good);
        let from_homes = homes.iter().filter(is_good).filter(|it| self.is_complete(**it)).count();
        // A stand-in or a new home has little or nothing, so its answer must not beat that of another home.
        let has_read = from_homes >= r.into()
            || (round.good() >= r && !homes.iter().any(|home| self.is_expected(round, *home)))
            || (round.good() >= 1 && self.config.mutants.has("one_answer_is_enough"));
        if matches!(intent, Intent::Read | Intent::List) {
            return has_read;
        }
        // A write needs W nodes, and sees as many of R as there are. It is not begun while it looks hopeless.
        let is_refusing =
            |node: &NodeId| matches!(round.answers.get(node), Some(Answer::Refused(_)));
        let order = self.ring.order(round.partition).iter();
        let willing = order.filter(|node| !self.is_suspected(**node) && !is_refusing(node));
        let has_enough = has_read || (round.good() >= w && !self.expects_answers(round));
        has_enough && willing.take(w.into()).count() == usize::from(w)
    }

    /// Why a round without a quorum is to be given up now.
    pub(super) fn why_hopeless(&self, round: &Round) -> Option<Error> {
        let is_possible = |node: &&NodeId| match round.answers.get(*node) {
            Some(Answer::Refused(_)) => false,
            Some(answer) if answer.is_good() => true,
            _ => self.peers.get(*node).is_none_or(|it| !it.is_gone(self.ticks, &self.config)),
        };
        let possible = self.ring.order(round.partition).iter().filter(is_possible).count();
        let needed = round.needed();
        let is_late = self.ticks - round.began_at > self.config.ticks(self.config.request_timeout);
        if possible >= needed.into() && !is_late {
            return None;
        }
        if round.intent().is_none() {
            return Some(Error::Unknown { needed, stored: round.good() });
        }
        let refused = |why: Refusal| {
            round.answers.values().any(|answer| matches!(answer, Answer::Refused(it) if *it == why))
        };
        let own_failure = self.failure().filter(|_| refused(Refusal::Storage));
        Some(if refused(Refusal::Full) {
            Error::Full
        } else if refused(Refusal::HintsFull) {
            Error::HintsFull
        } else if let Some(failure) = own_failure {
            Error::Storage(failure.to_string())
        } else {
            Error::Unavailable {
                needed,
                answered: if is_late { round.good() } else { possible as u8 },
            }
        })
    }

    /// Sends each home that has answered a read what it lacks.
    pub(super) fn repair_read(&mut self, round: &Round, out: &mut Io<'_, E>) {
        if round.good() < 2 || self.config.mutants.has("skips_read_repair") {
            return;
        }
        let merged = round.merged().elements;
        for home in self.homes_of(round.partition).to_vec() {
            let Some(Answer::Found(page)) = round.answers.get(&home) else { continue };
            let lacks = |element: &&Element| {
                let at = page.elements.binary_search_by(|it| it.address.cmp(&element.address));
                !at.is_ok_and(|at| page.elements[at] == **element)
            };
            let elements: Vec<Element> = merged.iter().filter(lacks).cloned().collect();
            if elements.is_empty() {
                continue;
            }
            self.counters.read_repairs += elements.len() as u64;
            let delivery = self.delivery(Purpose::ReadRepair, round.epoch, elements);
            if home == self.config.me {
                // After a refusal, the next comparison repairs it.
                let _ = self.serve_store(&delivery, out);
            } else {
                self.send(home, Body::Store(Exchange::default(), delivery), out);
            }
        }
    }
}
