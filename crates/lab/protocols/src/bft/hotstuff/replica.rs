//! A correct node: the rules for voting, locking and committing, and the pacemaker.

use quorate_core::{Input, NodeId, Out, RequestId, SortedMap, SortedSet};

use super::{
    Block, Branch, Certificate, Command, Config, HotStuff, Message, Timer, View, reached_by,
    view_of,
};
use crate::bft::choice::any;

/// How often the timeout doubles, at most.
const DOUBLINGS_MAX: u64 = 3;

/// What survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The node votes in no earlier view.
    view: View,
    /// The last view in which it voted.
    voted: View,
    locked: Branch,
    /// The certificate of the highest view.
    high: Certificate,
    committed: Branch,
    /// The certificate that committed that branch.
    proof: Certificate,
}

/// A correct node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    durable: Durable,
    /// The latest vote of each node, for a leader.
    votes: SortedMap<NodeId, Branch>,
    /// The highest view that each node has asked for.
    asked: SortedMap<NodeId, View>,
    /// The highest view with a timeout certificate.
    timeout_certified: View,
    pending: SortedSet<Command>,
    executed: Vec<Command>,
    waiting: Vec<(RequestId, Command)>,
    /// The messages of this step. They leave after its record.
    outbox: Vec<(NodeId, Message)>,
}

impl Replica {
    /// The newest vote of each node, until its block has a certificate.
    pub fn votes(&self) -> &SortedMap<NodeId, Branch> {
        &self.votes
    }

    pub(super) fn recover(config: &Config, mut durable: Durable) -> Self {
        durable.view = durable.view.max(1);
        let mut replica = Replica { durable, ..Replica::default() };
        replica.execute_above(config, 0);
        replica
    }

    /// The view that it is in.
    pub fn current_view(&self) -> View {
        self.durable.view
    }

    /// The last view in which it voted.
    pub fn voted(&self) -> View {
        self.durable.voted
    }

    /// The branch that it is locked on.
    pub fn locked(&self) -> &Branch {
        &self.durable.locked
    }

    /// Its certificate of the highest view.
    pub fn high(&self) -> &Certificate {
        &self.durable.high
    }

    /// The branch that it has committed.
    pub fn committed(&self) -> &Branch {
        &self.durable.committed
    }

    /// The commands that it has executed, in their order.
    pub fn executed(&self) -> &[Command] {
        &self.executed
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<HotStuff>,
        out: &mut Out<'_, HotStuff>,
    ) {
        let (before, pace) = (self.durable.clone(), self.pace(config));
        let has_timed_out = matches!(input, Input::Fire(Timer::View));
        match input {
            Input::Ask { id, request } => {
                self.waiting.push((id, request));
                self.add_pending(&[request]);
                self.broadcast(config, &Message::Request(request));
            }
            Input::Deliver { from, message } => self.on_message(config, from, message),
            Input::Fire(Timer::View) => self.on_timeout(config),
            Input::Fire(Timer::Gossip) => {
                let pending = self.pending.iter().copied().collect();
                let gossip = Message::Gossip(self.durable.proof.clone(), pending);
                self.outbox.extend(any(config.others(), out).map(|to| (to, gossip)));
                out.arm(Timer::Gossip, config.gossip_interval.clone());
            }
            Input::Fire(Timer::Lie) | Input::Synced { .. } | Input::Lost { .. } => return,
        }
        while self.may_propose(config) {
            self.propose(config);
        }
        if self.durable != before {
            out.persist(self.durable.clone());
        }
        self.outbox.drain(..).for_each(|(to, message)| out.send(to, message));
        self.waiting.retain(|(id, command)| {
            let place = self.executed.iter().position(|done| done == command);
            place.inspect(|place| out.reply(*id, *place as u64 + 1)).is_none()
        });
        if has_timed_out || self.pace(config) != pace {
            self.restart_timer(config, out);
        }
    }

    fn on_message(&mut self, config: &Config, from: NodeId, message: Message) {
        match message {
            Message::Request(command) => self.add_pending(&[command]),
            Message::Propose { block, has_timeout_certificate } => {
                self.on_propose(config, from, block, has_timeout_certificate);
            }
            Message::Vote(block) => self.on_vote(config, from, block),
            Message::NewView(view, high) => {
                self.learn(config, high);
                self.on_new_view(config, from, view);
            }
            Message::Decide(certificate) => self.learn(config, certificate),
            Message::Gossip(proof, pending) => {
                self.learn(config, proof);
                self.add_pending(&pending);
            }
        }
    }

    /// The paper's `update`. One certificate ends a phase for each of three blocks: its own, the parent and the grandparent.
    fn learn(&mut self, config: &Config, certificate: Certificate) {
        let block = certificate.branch();
        let (parent, grandparent) = (block.parent(), block.parent().parent());
        if view_of(parent) > view_of(&self.durable.locked) {
            self.durable.locked = parent.clone();
        }
        // The views must be consecutive: in a gap, a conflicting block may have a certificate that overrides the lock.
        let (first, links) =
            if config.mutants.has("two_chain_commit") { (parent, 1) } else { (grandparent, 2) };
        if view_of(first) + links == view_of(block) && view_of(first) > view_of(self.committed()) {
            let height = self.committed().height();
            self.durable.committed = first.clone();
            self.durable.proof = certificate.clone();
            self.execute_above(config, height);
        }
        if certificate.view() > self.durable.high.view() {
            self.votes.retain(|_, block| view_of(block) > certificate.view());
            self.durable.view = self.durable.view.max(certificate.view() + 1);
            self.durable.high = certificate;
        }
    }

    fn on_propose(&mut self, config: &Config, from: NodeId, block: Branch, is_certified: bool) {
        let (view, justify) = (view_of(&block), Certificate::within(&block));
        let justified = justify.view();
        if from != config.leader(view) || justified >= view {
            return;
        }
        self.learn(config, justify);
        self.add_pending(block.tip().map_or(&[], |block| &block.commands));
        if is_certified {
            self.timeout_certified = self.timeout_certified.max(view);
            self.durable.view = self.durable.view.max(view);
        }
        let Durable { view: current, voted, ref locked, .. } = self.durable;
        // A leader cannot begin its tenure by itself: that takes a certificate, or this node's own timeout.
        let is_due = view >= current && config.tenure_of(view) == config.tenure_of(current);
        let is_first = view > voted || config.mutants.has("votes_twice");
        // The paper's `safeNode`. A certificate above the lock shows that the locked block was not committed on another branch.
        let is_safe = block.extends(locked)
            || justified > view_of(locked)
            || config.mutants.has("ignores_its_lock");
        if !(is_due && is_first && is_safe) {
            return;
        }
        (self.durable.view, self.durable.voted) = (view, view);
        match config.leader(view + 1) {
            next if next == config.me => self.on_vote(config, next, block),
            next => self.outbox.push((next, Message::Vote(block))),
        }
    }

    fn on_vote(&mut self, config: &Config, from: NodeId, block: Branch) {
        let view = view_of(&block);
        let is_stale = self.votes.get(&from).is_some_and(|known| view_of(known) >= view);
        if is_stale || view <= self.durable.high.view() {
            return;
        }
        self.votes.insert(from, block.clone());
        if self.votes.values().filter(|voted| **voted == block).count() >= config.quorum() {
            let executed = self.executed.len();
            self.learn(config, Certificate(block));
            if self.executed.len() > executed && !self.may_propose(config) {
                self.broadcast(config, &Message::Decide(self.durable.proof.clone()));
            }
        }
    }

    /// A leader waits for a quorum of votes or of timeouts, and never for a clock. That is responsiveness.
    fn may_propose(&self, config: &Config) -> bool {
        let Durable { view, voted, ref high, .. } = self.durable;
        let has_quorum = high.view() + 1 == view || self.timeout_certified >= view;
        config.leader(view) == config.me && voted < view && has_quorum && !self.pending.is_empty()
    }

    fn propose(&mut self, config: &Config) {
        let (view, parent) = (self.durable.view, self.durable.high.branch());
        let mut commands = self.pending.clone();
        for block in parent.above(self.committed().height()) {
            commands.retain(|command| !block.commands.contains(command));
        }
        let block =
            parent.child(Block { view, commands: Vec::from_iter(commands), is_twin: false });
        let has_timeout_certificate = self.timeout_certified >= view;
        self.broadcast(config, &Message::Propose { block: block.clone(), has_timeout_certificate });
        // Its highest certificate is above its lock, so it votes. That vote keeps it from proposing twice, also after a crash.
        self.on_propose(config, config.me, block, has_timeout_certificate);
    }

    fn on_timeout(&mut self, config: &Config) {
        let Durable { view, voted, .. } = self.durable;
        if self.is_with_quorum(config) {
            // After a vote, the node has been waiting for the leader of the next view.
            let failed = config.tenure_of(view.max(voted + 1));
            return self.ask_for(config, config.first_view(failed + 1));
        }
        // A node that went on alone could stay ahead of the others for good.
        if !config.mutants.has("tells_only_the_leader") {
            let view = config.first_view(config.tenure_of(view));
            self.broadcast(config, &Message::NewView(view, self.durable.high.clone()));
            self.on_new_view(config, config.me, view);
        }
    }

    fn ask_for(&mut self, config: &Config, view: View) {
        self.durable.view = view;
        if config.leader(view) != config.me {
            self.outbox
                .push((config.leader(view), Message::NewView(view, self.durable.high.clone())));
        }
        self.on_new_view(config, config.me, view);
    }

    fn on_new_view(&mut self, config: &Config, from: NodeId, view: View) {
        if view != config.first_view(config.tenure_of(view)) {
            return;
        }
        let known = self.asked.entry(from).or_default();
        *known = view.max(*known);
        self.timeout_certified =
            self.timeout_certified.max(reached_by(config.quorum(), &self.asked));
        // One of f + 1 nodes is correct.
        let ahead = reached_by(config.faults_max() + 1, &self.asked);
        if ahead > self.durable.view {
            self.ask_for(config, ahead);
        }
    }

    /// Whether a certificate shows that a quorum has come as far as this node's tenure.
    fn is_with_quorum(&self, config: &Config) -> bool {
        let proven = self.timeout_certified.max(self.durable.high.view() + 1);
        config.tenure_of(proven) >= config.tenure_of(self.durable.view)
    }

    /// The timer starts again whenever this changes.
    fn pace(&self, config: &Config) -> (View, bool, bool) {
        (self.durable.view, self.is_with_quorum(config), self.pending.is_empty())
    }

    fn restart_timer(&self, config: &Config, out: &mut Out<'_, HotStuff>) {
        if self.pending.is_empty() {
            return out.disarm(Timer::View);
        }
        let failed = config.tenure_of(self.durable.view - self.durable.high.view());
        let (factor, timeout) = (1 << failed.min(DOUBLINGS_MAX), &config.view_timeout);
        out.arm(Timer::View, timeout.start * factor..timeout.end * factor);
    }

    fn add_pending(&mut self, commands: &[Command]) {
        self.pending.extend(commands.iter().filter(|command| !self.executed.contains(command)));
    }

    fn execute_above(&mut self, config: &Config, height: u64) {
        let blocks: Vec<&Block> = self.durable.committed.above(height).collect();
        for command in blocks.into_iter().rev().flat_map(|block| &block.commands) {
            self.pending.remove(command);
            // A Byzantine leader may propose a command again.
            if !self.executed.contains(command) || config.mutants.has("executes_replays") {
                self.executed.push(*command);
            }
        }
    }

    fn broadcast(&mut self, config: &Config, message: &Message) {
        self.outbox.extend(config.others().map(|to| (to, message.clone())));
    }
}
