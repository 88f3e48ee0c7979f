//! A Byzantine node. It remembers all that it hears, and builds any message from that.
//!
//! It votes for every block. As a leader it proposes two blocks in each view, each on any certificate. Out of turn it sends
//! any kind of message, for any view up to two tenures ahead. It may withhold each message. It cannot forge a certificate.

use quorate_core::{Input, NodeId, Out, SortedMap, SortedSet};

use super::{
    Block, Branch, Certificate, Command, Config, HotStuff, Message, Timer, View, reached_by,
    view_of,
};
use crate::bft::choice::{any, one_in};

/// What a Byzantine node has learnt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Liar {
    certificates: SortedSet<Certificate>,
    /// Every block that it has seen, with the correct nodes that voted for it.
    blocks: SortedMap<Branch, SortedSet<NodeId>>,
    /// The highest view that each correct node has asked for.
    asked: SortedMap<NodeId, View>,
    commands: SortedSet<Command>,
    proposed: View,
}

impl Liar {
    pub(super) fn new() -> Self {
        Liar { certificates: SortedSet::from([Certificate::default()]), ..Liar::default() }
    }

    /// The certificates that it holds, whether it has shown them or not.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.certificates.iter()
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<HotStuff>,
        out: &mut Out<'_, HotStuff>,
    ) {
        match input {
            Input::Ask { request, .. } => self.commands.extend([request]),
            Input::Deliver { from, message } => self.hear(config, from, message, out),
            Input::Fire(_) => {
                self.speak_out_of_turn(config, out);
                out.arm(Timer::Lie, config.gossip_interval.clone());
            }
            Input::Synced { .. } | Input::Lost { .. } => return,
        }
        let view = self.newest_view(config);
        if config.leader(view) == config.me && view > self.proposed && !self.commands.is_empty() {
            self.proposed = view;
            self.propose(config, view, false, out);
            self.propose(config, view, true, out);
        }
    }

    fn hear(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, HotStuff>,
    ) {
        let is_correct = !config.coalition.contains(&from);
        match message {
            Message::Request(command) => self.commands.extend([command]),
            Message::Propose { block, .. } => {
                self.certificates.insert(Certificate::within(&block));
                self.commands.extend(block.tip().iter().flat_map(|block| &block.commands));
                self.vote(config, block, out);
            }
            Message::Vote(block) => {
                let voters = self.blocks.entry(block.clone()).or_default();
                voters.extend(is_correct.then_some(from));
                let is_certified = voters.len() + config.coalition.len() >= config.quorum();
                let certificate = Certificate(block);
                if is_certified
                    && self.certificates.insert(certificate.clone())
                    && config.is_capricious
                {
                    // One node may commit by a certificate that the others never see.
                    let to = any(config.others(), out);
                    tell(config, to, &Message::Decide(certificate), out);
                }
            }
            Message::NewView(view, high) => {
                self.certificates.insert(high);
                if is_correct {
                    let known = self.asked.entry(from).or_default();
                    *known = view.max(*known);
                }
            }
            Message::Decide(certificate) => self.certificates.extend([certificate]),
            Message::Gossip(proof, pending) => {
                self.certificates.insert(proof);
                self.commands.extend(pending);
            }
        }
    }

    fn vote(&mut self, config: &Config, block: Branch, out: &mut Out<'_, HotStuff>) {
        self.blocks.entry(block.clone()).or_default();
        tell(config, [config.leader(view_of(&block) + 1)], &Message::Vote(block), out);
    }

    fn propose(&mut self, config: &Config, view: View, is_twin: bool, out: &mut Out<'_, HotStuff>) {
        let earlier = self.certificates.iter().filter(|certificate| certificate.view() < view);
        let parent = match !config.backtracks || one_in(2, out) {
            true => earlier.max_by_key(|certificate| certificate.view()),
            false => any(earlier, out),
        };
        let Some(Certificate(parent)) = parent else { return };
        let commands = if is_twin { None } else { any(self.commands.iter().copied(), out) };
        let block = parent.child(Block { view, commands: Vec::from_iter(commands), is_twin });
        let has_timeout_certificate = self.timeout_certified(config) >= view;
        let proposal = Message::Propose { block: block.clone(), has_timeout_certificate };
        tell(config, config.others(), &proposal, out);
        self.vote(config, block, out);
    }

    fn speak_out_of_turn(&mut self, config: &Config, out: &mut Out<'_, HotStuff>) {
        let newest = self.newest_view(config);
        let earliest = if one_in(2, out) { 1 } else { newest };
        let view = any(earliest..=newest + 2 * config.tenure, out).unwrap_or(newest);
        let certificate = any(&self.certificates, out).cloned().unwrap_or_default();
        let message = match out.choose(5) {
            0 => return self.propose(config, view, one_in(2, out), out),
            1 => any(self.blocks.keys(), out).cloned().map(Message::Vote),
            2 => Some(Message::NewView(config.first_view(config.tenure_of(view)), certificate)),
            3 => any(self.commands.iter().copied(), out).map(Message::Request),
            _ => Some(Message::Decide(certificate)),
        };
        if let Some(message) = message {
            tell(config, config.others(), &message, out);
        }
    }

    fn timeout_certified(&self, config: &Config) -> View {
        reached_by(config.quorum().saturating_sub(config.coalition.len()), &self.asked)
    }

    /// The highest view that it can make the correct nodes enter.
    fn newest_view(&self, config: &Config) -> View {
        let certified = self.certificates.iter().map(Certificate::view).max().unwrap_or(0);
        self.timeout_certified(config).max(certified + 1)
    }
}

/// Sends a message to each of the nodes, or withholds it.
fn tell(
    config: &Config,
    nodes: impl IntoIterator<Item = NodeId>,
    message: &Message,
    out: &mut Out<'_, HotStuff>,
) {
    for to in nodes {
        if to != config.me && !(config.is_capricious && one_in(5, out)) {
            out.send(to, message.clone());
        }
    }
}
