//! A miner that does not follow the protocol. It gets a valid block only when its own hashing finds one.

use std::time::Duration;

use quorate_core::{Input, Out, SortedSet};

use super::{Chain, Config, ProofOfWork, Timer};
use crate::bft::choice::{any, one_in};

/// A double spender gives up when it is this many blocks behind. With 40 % of the hash power, its chance is then 1 in 200.
const DEFICIT_MAX: u64 = 12;

/// What an attacker does with its hash power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Attack {
    /// It mines on any block that it knows, and shows any block to any node at any time, also blocks without work.
    Anything,
    /// It mines a secret chain without its payment, and publishes that when it is longer and the payee has delivered.
    DoubleSpend {
        /// For how many blocks the payee waits, the one with the payment included.
        confirmations: u64,
    },
    /// It keeps its blocks secret, and publishes them so that the other miners waste their work.
    Selfish,
}

/// The state of an attacker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attacker {
    /// None when a double spend has ended. The attacker then stops mining.
    attack: Option<Attack>,
    secret: Chain,
    /// The longest chain that it has received.
    public: Chain,
    /// Every chain that it has made or received, if it may say anything.
    known: SortedSet<Chain>,
}

impl Attacker {
    pub(super) fn recover(
        config: &Config,
        attack: Attack,
        mut secret: Chain,
        out: &mut Out<'_, ProofOfWork>,
    ) -> Self {
        match attack {
            Attack::Anything => arm_lie(out),
            // It pays when it has found a block, so the race begins with that lead.
            Attack::DoubleSpend { .. } if secret.height() == 0 => {
                secret = config.extend(&secret, config.difficulty);
            }
            Attack::DoubleSpend { .. } | Attack::Selfish => {}
        }
        let known = SortedSet::from([secret.clone()]);
        Attacker { attack: Some(attack), secret, public: Chain::default(), known }
    }

    /// The chain that it mines on.
    pub fn secret(&self) -> &Chain {
        &self.secret
    }

    /// Whether it still tries to reverse its payment.
    pub fn is_double_spending(&self) -> bool {
        matches!(self.attack, Some(Attack::DoubleSpend { .. }))
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<ProofOfWork>,
        out: &mut Out<'_, ProofOfWork>,
    ) {
        let Some(attack) = self.attack else { return };
        match input {
            Input::Fire(Timer::Found) => {
                let is_tied =
                    self.secret.height() == self.public.height() && self.secret != self.public;
                self.secret = config.extend(&self.secret, config.difficulty);
                out.persist(self.secret.clone());
                config.mine(out);
                if attack == Attack::Selfish && is_tied {
                    config.publish(&self.secret, out);
                }
            }
            Input::Fire(Timer::Lie) => {
                arm_lie(out);
                return self.speak_out_of_turn(config, out);
            }
            Input::Deliver { message, .. } if attack == Attack::Anything => {
                self.known.insert(message);
            }
            Input::Deliver { message, .. } if message.height() > self.public.height() => {
                self.public = message;
                if attack == Attack::Selfish {
                    self.answer_selfishly(config, out);
                }
            }
            Input::Deliver { .. }
            | Input::Ask { .. }
            | Input::Synced { .. }
            | Input::Lost { .. } => return,
        }
        self.react(config, attack, out);
    }

    /// Acts on a new block, its own or another's.
    fn react(&mut self, config: &Config, attack: Attack, out: &mut Out<'_, ProofOfWork>) {
        let (secret, public) = (self.secret.height(), self.public.height());
        match attack {
            Attack::DoubleSpend { confirmations } => {
                let has_won = public >= confirmations && secret > public;
                if has_won {
                    config.publish(&self.secret, out);
                }
                if has_won || public >= secret + DEFICIT_MAX {
                    self.attack = None;
                    out.disarm(Timer::Found);
                }
            }
            Attack::Anything => {
                self.known.insert(self.secret.clone());
                self.secret = self.any_chain(out);
            }
            Attack::Selfish => {}
        }
    }

    /// The other miners have found a block.
    fn answer_selfishly(&mut self, config: &Config, out: &mut Out<'_, ProofOfWork>) {
        let public = self.public.height();
        match self.secret.height().checked_sub(public) {
            None => self.secret = self.public.clone(),
            // Its own published blocks have come back.
            Some(_) if self.secret.extends(&self.public) => {}
            // It risks a tie, or wins by its last block of lead.
            Some(0 | 1) => config.publish(&self.secret, out),
            Some(_) => config.publish(self.secret.up_to(public), out),
        }
    }

    fn speak_out_of_turn(&self, config: &Config, out: &mut Out<'_, ProofOfWork>) {
        let mut chain = self.any_chain(out);
        if one_in(3, out) {
            chain = config.extend(&chain, 0);
        }
        if let Some(to) = any(config.peers.iter().copied(), out) {
            out.send(to, chain);
        }
    }

    /// The longest chain that it knows, or any other.
    fn any_chain(&self, out: &mut Out<'_, ProofOfWork>) -> Chain {
        let chain = if one_in(2, out) { self.known.last() } else { any(&self.known, out) };
        chain.cloned().unwrap_or_default()
    }
}

fn arm_lie(out: &mut Out<'_, ProofOfWork>) {
    out.arm(Timer::Lie, Duration::from_millis(50)..Duration::from_millis(300));
}
