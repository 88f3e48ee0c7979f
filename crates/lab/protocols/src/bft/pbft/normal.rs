//! The normal case: pre-prepare, prepare, commit (section 4.2).

use quorate_core::{Out, RequestId};

use super::replica::signed_message;
use super::{Config, Message, Operation, Pbft, Proposal, Record, Replica, Request, Signed, Vote};

impl Replica {
    pub(super) fn on_ask(
        &mut self,
        config: &Config,
        id: RequestId,
        operation: Operation,
        out: &mut Out<'_, Pbft>,
    ) {
        if let Some(response) = self.state.response(operation) {
            return out.reply(id, response);
        }
        let (request, primary) = (Signed::by_client(operation), config.primary(self.view()));
        self.waiting.insert(id, operation);
        self.on_request(config, request);
        if primary != config.me {
            out.send(primary, Message::Request(request));
        }
    }

    pub(super) fn on_request(&mut self, config: &Config, request: Request) {
        let operation = *request.what();
        let is_same_client = |other: &Request| other.what().client == operation.client;
        let is_known = self.state.response(operation).is_some()
            || self.pending.iter().any(|other| is_same_client(other) && *other >= request);
        if is_genuine(config, request) && !is_known {
            self.pending.retain(|other| !is_same_client(other));
            self.pending.push(request);
        }
    }

    /// As the primary, gives the oldest pending request the next sequence number. Returns whether it did.
    pub(super) fn propose(&mut self, config: &Config, out: &mut Out<'_, Pbft>) -> bool {
        if self.is_changing_view() || config.primary(self.view()) != config.me {
            return false;
        }
        let seq = self.accepted().last().map_or(self.stable(), |last| last.seq) + 1;
        let is_new = |request: &Request| self.accepted().all(|it| it.request != Some(*request));
        let request = self.pending.iter().copied().find(is_new);
        let proposes = request.is_some() && self.is_in_window(config, seq);
        if proposes {
            self.accept(config, Proposal { view: self.view(), seq, request }, out);
        }
        proposes
    }

    pub(super) fn on_pre_prepare(
        &mut self,
        config: &Config,
        vote: &Signed<Vote>,
        out: &mut Out<'_, Pbft>,
    ) {
        let Vote::Prepare(proposal) = *vote.what() else { return };
        let is_acceptable = !self.is_changing_view()
            && proposal.view == self.view()
            && vote.is_by(config.primary(proposal.view))
            && proposal.request.is_none_or(|request| is_genuine(config, request))
            && self.is_in_window(config, proposal.seq)
            // One request for a number in a view: this is what an equivocating primary fails on.
            && !self.durable.accepted.contains_key(&proposal.seq);
        if is_acceptable {
            proposal.request.into_iter().for_each(|request| self.on_request(config, request));
            self.accept(config, proposal, out);
        }
        self.count(config, vote, out);
    }

    fn accept(&mut self, config: &Config, proposal: Proposal, out: &mut Out<'_, Pbft>) {
        self.persist(Record::Accepted(proposal), out);
        self.vote(config, Vote::Prepare(proposal), out);
    }

    /// Signs a vote, sends it to all, and counts it.
    pub(super) fn vote(&mut self, config: &Config, vote: Vote, out: &mut Out<'_, Pbft>) {
        config.broadcast(&signed_message(config, vote.clone()), out);
        self.count(config, &Signed::new(config, vote), out);
    }

    /// Adds the signatures of a vote to those that are known, and acts once a quorum has signed.
    pub(super) fn count(&mut self, config: &Config, vote: &Signed<Vote>, out: &mut Out<'_, Pbft>) {
        let seq = vote.what().seq();
        match *vote.what() {
            Vote::Checkpoint(_) => self.on_checkpoint(config, vote, out),
            _ if !self.is_in_window(config, seq) => {}
            Vote::Prepare(proposal) if proposal.view < self.view() => {}
            Vote::Prepare(proposal) if self.is_prepared(proposal) => {}
            Vote::Prepare(proposal) => {
                let all = self.votes.add(vote);
                if all.count() >= config.quorum()
                    && self.durable.accepted.get(&seq) == Some(&proposal)
                {
                    // A commit promises that every later view-change of this replica reports the certificate.
                    self.persist(Record::Certified(all), out);
                    self.vote(config, Vote::Commit(proposal), out);
                }
            }
            Vote::Commit(_) if self.durable.committed.contains_key(&seq) => {}
            Vote::Commit(_) => {
                let all = self.votes.add(vote);
                if all.count() >= config.quorum() {
                    self.persist(Record::Certified(all), out);
                }
            }
        }
    }

    pub(super) fn is_prepared(&self, proposal: Proposal) -> bool {
        let certificate = self.durable.prepared.get(&proposal.seq);
        certificate.is_some_and(|it| it.what().proposal() == Some(proposal))
    }

    /// Whether a sequence number lies between the watermarks. Without the high one, a Byzantine primary could use up all numbers.
    pub(super) fn is_in_window(&self, config: &Config, seq: u64) -> bool {
        let has_room =
            seq <= self.stable() + config.window() || config.mutants.has("no_high_watermark");
        seq > self.stable() && has_room
    }
}

fn is_genuine(config: &Config, request: Request) -> bool {
    request.count() > 0 || config.mutants.has("trusts_any_request")
}
