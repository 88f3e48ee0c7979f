//! The adversary: Byzantine nodes, and a scheduler that uses the coin as soon as f + 1 shares have revealed it.
//!
//! The scheduler's attack needs n1 and n2 to begin a round with one estimate, and n3 with the other. It lets n1 vote 0 and n2
//! vote 1, so both see both bits, reveal their shares, and take the coin. Meanwhile n3 hears nothing. Then it shows n3 only the
//! bit that the coin is not, and n3 keeps that bit. The next round begins as this one did.

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::{BITS, Bit, CommonCoin, Config, Message, Seen, Timer, Voter, Word};

/// How a Byzantine node behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tactic {
    /// It sends each node a random choice of all messages, again and again.
    Arbitrary,
    /// It sends every message of a round to all. A receiver counts each message by itself, so the network chooses the lie.
    Everything,
    /// It argues for 1 before the nodes with odd numbers, and for 0 before the others.
    TwoFaced,
}

/// A Byzantine node. No message is signed, so it needs to learn nothing but the round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Liar {
    /// The latest round that it has heard of.
    round: u32,
}

impl Liar {
    pub(super) fn step(
        &mut self,
        config: &Config,
        input: &Input<CommonCoin>,
        out: &mut Out<'_, CommonCoin>,
    ) {
        let round = match input {
            Input::Deliver { message: Message::Round(round, _), .. } if *round > self.round => {
                self.round = *round;
                *round
            }
            // Any round so far, or the next.
            Input::Fire(_) if config.tactic == Tactic::Arbitrary => out.choose(self.round + 1) + 1,
            _ => return,
        };
        let of_bit = |bit| [Word::Estimate(bit), Word::Vote(bit), Word::Confirm(Seen::Only(bit))];
        let words =
            BITS.into_iter().flat_map(of_bit).chain([Word::Confirm(Seen::Both), Word::Share]);
        for message in words.map(|it| Message::Round(round, it)).chain(BITS.map(Message::Decided)) {
            for to in config.others() {
                let side = Bit(to.0 % 2 == 1);
                let is_sent = match (config.tactic, message) {
                    (Tactic::Arbitrary, _) => out.choose(2) == 0,
                    (Tactic::Everything, _) => true,
                    (Tactic::TwoFaced, Message::Round(_, word)) => of_bit(side).contains(&word),
                    (Tactic::TwoFaced, Message::Decided(bit)) => bit == side,
                };
                if is_sent {
                    out.send(to, message);
                }
            }
        }
    }
}

/// The scheduler at one correct node: it delays messages that have reached the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Scheduler {
    held: SortedSet<(NodeId, Message)>,
    /// It holds back nothing up to this round. Every message has to arrive in the end.
    relented: u32,
}

impl Scheduler {
    pub(super) fn new(config: &Config, out: &mut Out<'_, CommonCoin>) -> Self {
        set_timer(config, out);
        Scheduler::default()
    }

    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    pub(super) fn deliver(
        &mut self,
        config: &Config,
        voter: &mut Voter,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, CommonCoin>,
    ) {
        if !config.is_hostile {
            return voter.hear(config, from, message, out);
        }
        self.held.insert((from, message));
        self.release(config, voter, out);
    }

    pub(super) fn relent(
        &mut self,
        config: &Config,
        voter: &mut Voter,
        out: &mut Out<'_, CommonCoin>,
    ) {
        self.relented = voter.round();
        self.release(config, voter, out);
    }

    fn release(&mut self, config: &Config, voter: &mut Voter, out: &mut Out<'_, CommonCoin>) {
        let round = voter.round();
        while let Some(next) = self.held.iter().copied().find(|it| !self.holds(config, voter, it.1))
        {
            self.held.remove(&next);
            voter.hear(config, next.0, next.1, out);
        }
        if voter.round() > round {
            set_timer(config, out);
        }
    }

    fn holds(&self, config: &Config, voter: &Voter, message: Message) -> bool {
        let Message::Round(round, word) = message else { return false };
        if round <= self.relented || round < voter.round() {
            return false;
        }
        match (config.me.0, word) {
            (1 | 2, Word::Estimate(bit)) => !voter.has_voted(round) && bit != Bit(config.me.0 == 2),
            (3, Word::Estimate(bit)) => voter.coin(config, round).is_none_or(|coin| coin == bit),
            _ => false,
        }
    }
}

fn set_timer(config: &Config, out: &mut Out<'_, CommonCoin>) {
    if config.is_hostile {
        let after = 2 * config.resend_interval.start;
        out.arm(Timer::Relent, after..after);
    }
}
