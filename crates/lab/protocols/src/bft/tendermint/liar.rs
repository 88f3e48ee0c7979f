//! The Byzantine nodes. The first of them signs for all, with their keys and no others.

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::{Config, Message, Round, Signed, Statement, Tendermint, Timer, Value};
use crate::bft::choice::{any, one_in};

/// How Byzantine nodes lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tactic {
    /// In each round they tell each node something else: any value, nil or nothing. Out of turn they sign any statement for any
    /// round so far or the next, or replay any part of what they have received.
    Anything,
    /// In each round they support one of two values before each node, with all their statements in one message.
    Equivocation,
    /// In each round they support the other value before the next node, whatever they precommitted before.
    Amnesia,
    /// The same, and their prevotes name a polka in the round before, which never was.
    InventedPolka,
}

/// What a Byzantine node has learnt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Liar {
    heard: SortedSet<Signed>,
    /// The first round in which it has not voted.
    round: Round,
}

impl Liar {
    pub(super) fn start(config: &Config, out: &mut Out<'_, Tendermint>) -> Self {
        if config.coalition.first() == Some(&config.me) {
            out.arm(Timer::Lie, config.timeout / 10..config.timeout / 5);
        }
        Liar::default()
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Tendermint>,
        out: &mut Out<'_, Tendermint>,
    ) {
        match input {
            Input::Deliver { message: Message::Fresh(heard) | Message::Gossip(heard), .. } => {
                self.heard.extend(heard);
            }
            Input::Fire(_) => {
                // Rounds far ahead of the correct nodes would only fill their logs.
                let newest = self.heard.iter().rfind(|it| !config.coalition.contains(&it.signer));
                let newest = newest.map_or(0, |signed| signed.round);
                let ahead = Round::from(config.tactic != Tactic::Anything);
                if self.round <= newest + ahead {
                    self.vote(config, out);
                    self.round += 1;
                } else if config.tactic == Tactic::Anything {
                    self.speak_out_of_turn(config, out);
                }
                out.arm(Timer::Lie, config.timeout / 2..config.timeout);
            }
            Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn vote(&self, config: &Config, out: &mut Out<'_, Tendermint>) {
        let round = self.round;
        let mut victims: Vec<NodeId> = config.peers.clone();
        victims.retain(|node| !config.coalition.contains(node));
        if matches!(config.tactic, Tactic::Amnesia | Tactic::InventedPolka) {
            victims = Vec::from_iter(victims.into_iter().cycle().nth(round as usize));
        }
        for to in victims {
            let alternating = Value(1 + u64::from(round % 2));
            let (value, polka) = match config.tactic {
                Tactic::Amnesia => (alternating, None),
                Tactic::InventedPolka => (alternating, round.checked_sub(1)),
                Tactic::Anything | Tactic::Equivocation => {
                    (self.value(config, out), out.choose(round + 1).checked_sub(1))
                }
            };
            let mut statements =
                vec![Statement::Prevote(Some(value), polka), Statement::Precommit(Some(value))];
            if config.tactic == Tactic::Anything {
                let nil = [Statement::Prevote(None, None), Statement::Precommit(None)];
                let vary =
                    |(vote, nil)| [None, Some(nil), Some(vote), Some(vote)][out.choose(4) as usize];
                statements = statements.into_iter().zip(nil).filter_map(vary).collect();
            }
            let mut signed = Vec::new();
            let proposer = config.proposer(round);
            if config.coalition.contains(&proposer) {
                signed.push(Signed {
                    round,
                    signer: proposer,
                    statement: Statement::Proposal(value, None),
                });
            }
            for signer in config.coalition.iter().copied() {
                signed.extend(statements.iter().map(|it| Signed { round, signer, statement: *it }));
            }
            if !signed.is_empty() {
                out.send(to, Message::Fresh(signed));
            }
        }
    }

    /// The value to support: that of a correct proposer, which can get a quorum, or else one of two. Seldom an invalid one.
    fn value(&self, config: &Config, out: &mut Out<'_, Tendermint>) -> Value {
        let proposed = self.heard.iter().find_map(|signed| match signed.statement {
            Statement::Proposal(value, _) if signed.round == self.round => Some(value),
            _ => None,
        });
        if config.tactic == Tactic::Anything && one_in(5, out) {
            return Value::INVALID;
        }
        proposed.unwrap_or_else(|| Value(1 + u64::from(out.choose(2))))
    }

    fn speak_out_of_turn(&self, config: &Config, out: &mut Out<'_, Tendermint>) {
        let Some(to) = any(config.peers.iter().copied(), out) else { return };
        let round = out.choose(self.round + 1);
        let value = Value(out.choose(config.nodes.len() as u32 + 1).into());
        let vote = (!one_in(3, out)).then_some(value);
        let polka = out.choose(round + 2).checked_sub(1);
        let statement = match out.choose(4) {
            0 => Statement::Proposal(value, polka),
            1 => Statement::Prevote(vote, polka),
            2 => Statement::Precommit(vote),
            _ => {
                let of_round = self.heard.iter().copied().filter(|signed| signed.round == round);
                let replayed = of_round.filter(|_| one_in(2, out)).collect();
                return out.send(to, Message::Gossip(replayed));
            }
        };
        let signer = any(config.coalition.iter().copied(), out).unwrap_or(config.me);
        out.send(to, Message::Fresh(vec![Signed { round, signer, statement }]));
    }
}
