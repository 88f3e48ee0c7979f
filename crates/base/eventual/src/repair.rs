//! Anti-entropy: a node walks down its Merkle trees with one peer, and sends the elements that differ.
//!
//! A comparison only sends. The peer's own comparison covers the other direction. When one has ended, the peer durably has
//! all that this node had at its beginning, of the partitions that both are homes of.

use quorate_core::{NodeId, StableSort};
use quorate_engine::{Engine, Result};

use super::address::Span;
use super::element::Epoch;
use super::message::{Body, Exchange, Purpose};
use super::replica::DIGESTS_MAX;
use super::tree::{Branch, Summary};
use super::{Eventual, Io};

/// Digests below a leaf are computed from its elements. One question is about so many bytes of them, to keep each step short.
const COMPARED_BYTES: u64 = 4 << 20;

/// A comparison in progress. It has one question in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Session {
    began_in: Epoch,
    /// The branches that are still to compare. The deepest are last, which keeps the list short.
    branches: Vec<(Branch, Summary)>,
    /// The branches of the question in flight.
    compared: Vec<(Branch, Summary)>,
    /// The elements that are still to send.
    spans: Vec<Span>,
    question: Option<(Exchange, Body)>,
    /// The tick of the next repeat, and the pause before it. The pause doubles, so that a slow peer is not flooded.
    repeat: (u64, u64),
}

impl<E: Engine> Eventual<E> {
    /// Begins the comparisons that are due, and repeats the questions that are overdue.
    pub(super) fn tick_repairs(&mut self, out: &mut Io<'_, E>) {
        let pause_max = self.config.ticks(self.config.repair_interval);
        for node in Vec::from_iter(self.peers.keys().copied()) {
            let report = self.in_step(node).copied();
            // While one of the two drops tombstones, their trees differ for no good reason.
            let is_calm = report.is_some_and(|it| !it.is_purging) && !self.cleanup.is_purging();
            let may_send = self.standing.rollback.is_none() && self.disk.is_open();
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            match &mut peer.session {
                Some(_) if report.is_none() => peer.session = None,
                Some(Session { question: Some((_, body)), repeat: (at, pause), .. })
                    if *at <= self.ticks && !self.holds_repairs =>
                {
                    *pause = (*pause * 2).min(pause_max);
                    *at = self.ticks + *pause;
                    let body = body.clone();
                    self.send(node, body, out);
                }
                None if is_calm && may_send && peer.compares_at <= self.ticks => {
                    peer.compares_at = self.ticks + pause_max;
                    self.begin_session(node, out);
                }
                _ => {}
            }
        }
    }

    fn begin_session(&mut self, peer: NodeId, out: &mut Io<'_, E>) {
        let roots = self.disk.index.roots.iter().filter(|(partition, _)| {
            let homes = self.homes_of(**partition);
            homes.contains(&peer) && homes.contains(&self.config.me)
        });
        let roots = roots.filter(|_| !self.config.mutants.has("skips_anti_entropy"));
        let mut session = Session {
            began_in: self.standing.epoch,
            branches: roots.map(|(partition, root)| (Branch::root(*partition), *root)).collect(),
            compared: Vec::new(),
            spans: Vec::new(),
            question: None,
            repeat: (0, 0),
        };
        // Even with nothing to compare, the answer shows that the peer is still in this run.
        let question = self.comparison(&mut session);
        self.pose(peer, session, question, out);
    }

    /// Takes an answer, if the comparison with this peer waits for it.
    pub(super) fn on_repair_answer(
        &mut self,
        from: NodeId,
        id: Exchange,
        answer: &Body,
        out: &mut Io<'_, E>,
    ) {
        let is_asking = |it: &mut Session| it.question.as_ref().is_some_and(|(own, _)| *own == id);
        let peer = self.peers.get_mut(&from);
        let Some(mut session) = peer.and_then(|it| it.session.take_if(is_asking)) else { return };
        let taken = match (session.question.take(), answer) {
            (Some((_, Body::Compare(..))), Body::Differing(_, differing)) => {
                self.descend(&mut session, differing)
            }
            (Some((_, Body::Store(..))), Body::Stored(_)) => Ok(()),
            // The next comparison begins from the roots.
            _ => return,
        };
        match taken.and_then(|()| self.next_question(&mut session)) {
            Ok(Some(question)) => self.pose(from, session, question, out),
            Ok(None) => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    (peer.repaired_at, peer.repaired_in) = (self.ticks, Some(session.began_in));
                }
            }
            // The disk has noted the error.
            Err(_) => {}
        }
    }

    fn descend(&mut self, session: &mut Session, differing: &[(Branch, bool)]) -> Result<()> {
        for (branch, own) in std::mem::take(&mut session.compared) {
            let Some((_, is_empty)) = differing.iter().find(|(it, _)| *it == branch) else {
                continue;
            };
            let is_last = own.elements <= 1 || branch.children().next().is_none();
            if *is_empty || is_last || self.config.mutants.has("sends_whole_partitions") {
                session.spans.push(branch.span());
            } else {
                session.branches.extend(self.disk.reader()?.children(branch)?);
            }
        }
        session.spans.stable_sort_by(|a, b| a.start.cmp(&b.start));
        Ok(())
    }

    fn next_question(&mut self, session: &mut Session) -> Result<Option<(Exchange, Body)>> {
        if session.spans.is_empty() {
            return Ok((!session.branches.is_empty()).then(|| self.comparison(session)));
        }
        let page = self.disk.reader()?.page(&session.spans, self.config.page_elements)?;
        let spans = std::mem::take(&mut session.spans).into_iter();
        session.spans = spans.filter_map(|span| span.rest(page.next.as_ref()?)).collect();
        self.counters.elements_repaired += page.elements.len() as u64;
        let (id, epoch) = (self.next_exchange(), self.standing.epoch);
        Ok(Some((id, Body::Store(id, self.delivery(Purpose::Repair, epoch, page.elements)))))
    }

    fn comparison(&mut self, session: &mut Session) -> (Exchange, Body) {
        let mut bytes = 0;
        while session.compared.len() < DIGESTS_MAX
            && bytes < COMPARED_BYTES
            && let Some((branch, own)) = session.branches.pop()
        {
            bytes += if own.is_split { 0 } else { own.bytes };
            session.compared.push((branch, own));
        }
        self.counters.digests_sent += session.compared.len() as u64;
        let digests = session.compared.iter().map(|(branch, own)| (*branch, own.digest)).collect();
        let id = self.next_exchange();
        (id, Body::Compare(id, self.topology.version, digests))
    }

    fn pose(
        &mut self,
        to: NodeId,
        mut session: Session,
        question: (Exchange, Body),
        out: &mut Io<'_, E>,
    ) {
        let pause = self.config.ticks(self.config.retry_after) + 1;
        let mut repeat_at = self.ticks;
        if !self.holds_repairs {
            self.send(to, question.1.clone(), out);
            repeat_at += pause;
        }
        (session.question, session.repeat) = (Some(question), (repeat_at, pause));
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.session = Some(session);
        }
    }
}
