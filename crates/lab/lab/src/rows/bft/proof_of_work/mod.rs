//! Proof of work on show.

mod curves;
mod portrayal;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::bft::proof_of_work::{Attack, Chain, Config, ProofOfWork, Timer};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Nakamoto {
    nodes: Vec<NodeId>,
    /// The last node, unless it has no hash power.
    attacker: Option<NodeId>,
    attack: Attack,
    /// The attacker's part of the hash power. All nodes together try one hash in a millisecond.
    share: f64,
    difficulty: u32,
    confirmations: u64,
    blocks: u64,
    is_persistence_judged: bool,
    is_timed: bool,
    formula: u64,
    mutants: LabMutants,
}

/// What nodes forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The chain of each correct node before its step.
    chains: SortedMap<NodeId, Chain>,
    /// Whether a correct node has dropped a confirmed block.
    is_reversed: bool,
}

const REORGANISED: &[Goal<Nakamoto>] =
    &[("a node drops a block", |cluster| cluster.facts().is_reversed)];

impl Nakamoto {
    fn chains<'a>(
        &self,
        members: &Members<'a, ProofOfWork>,
    ) -> impl Iterator<Item = (NodeId, &'a Chain)> {
        let correct = members.live().filter(|(id, _)| Some(*id) != self.attacker);
        correct.map(|(id, node)| (id, node.chain()))
    }
}

/// Refuses a run that is too short for its blocks, because it would look like a failure to converge.
fn check_patience(setup: &Setup, blocks: u64, difficulty: u64, share: u64) -> Result<(), String> {
    // The mean time that the correct nodes need, and about four standard deviations.
    let needed_ms = ((blocks + 4 * blocks.isqrt()) << difficulty) * 100 / (100 - share);
    if needed_ms <= setup.lasts_ms + setup.patience_ms {
        return Ok(());
    }
    Err(format!(
        "difficulty={difficulty}: {blocks} blocks may take {needed_ms} ms; lower the difficulty or the blocks, or raise patience"
    ))
}

impl Harness for Nakamoto {
    type Protocol = ProofOfWork;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new("work", "Every block in a correct node's chain meets the difficulty."),
            Claim::new(
                "longest_chain",
                "A correct node leaves its chain only for a longer one, also across a crash.",
            ),
            Claim::new(
                "convergence",
                "Once there are no more faults, the chain grows, and a moment comes when all correct nodes have the same.",
            ),
            Claim::unpromised(
                "persistence",
                "A confirmed block stays in the chain. This is only probable: the curves measure it, and only a run with persists=1 demands it.",
            ),
        ],
        mutants: mutants! {
            "no_difficulty_check" breaks "work": "A node accepts a block without checking its hash.";
            "follows_the_latest_block" breaks "longest_chain":
                "A node switches to every new block that it receives, however short its chain is.";
            "never_reorganises" breaks "convergence": "A node accepts only blocks that extend its own chain.";
        },
        parameters: &[
            Parameter::new(
                "share",
                0..=95,
                25,
                "the hash power of the attacker, the last node, in percent; 0 for no attacker",
            ),
            Parameter::new(
                "attack",
                0..=2,
                0,
                "0 if the attacker does anything, 1 for a double spend, 2 for selfish mining",
            ),
            Parameter::new(
                "difficulty",
                4..=20,
                7,
                "the zero bits of a valid hash; a block takes 2 to that power ms on average",
            ),
            Parameter::new(
                "confirmations",
                1..=30,
                6,
                "how many blocks confirm a block, itself included",
            ),
            Parameter::new("blocks", 0..=10_000, 5, "the height that the chain must reach"),
            Parameter::new(
                "persists",
                0..=1,
                0,
                "1 if the reversal of a confirmed block ends the run, 0 if it is measured",
            ),
            Parameter::new(
                "timed",
                0..=1,
                1,
                "1 if the time of a block is drawn, 0 for explorations",
            ),
            Parameter::new(
                "formula",
                0..=2,
                0,
                "what a run reports: 0 its measurements, 1 Nakamoto's formula and the fair revenue, 2 the exact formulas",
            ),
        ],
        scenarios: scenarios! {
            "majority_attack" breaks "persistence" in "nodes=3&share=51&attack=1&confirmations=3&persists=1&delay=10-10&lasts=0":
                "n3 has 51 % of the hash power. It pays in the first public block, mines a secret chain without the payment, and publishes that after three confirmations.";
            "a_minority_gives_up" in "nodes=3&share=10&attack=1&persists=1&delay=10-10&lasts=0":
                "With 10 % of the hash power the secret chain falls behind, and the payment stays.";
            "a_selfish_miner" in "nodes=3&share=40&attack=2&delay=10-10&lasts=1500":
                "n3 publishes its blocks only when the others have found one, so that their work is wasted.";
            "a_partition_heals" breaks "persistence" in "share=0&confirmations=3&persists=1&delay=10-10&lasts=2500&faults=cut:n1.n2@0+1500":
                "There is no attacker. Both halves of a partition confirm blocks, and afterwards one half loses them.";
        },
        curves: curves::CURVES,
        ..about!(Bft, "proof_of_work", "bft/proof_of_work/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<ProofOfWork>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// Half of the nodes keep mining, so the chain grows within the patience of a run.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|nakamoto, down| nakamoto.share < 0.9 && down.is_minority());

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 0, lasts_ms: 1_500, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "share=60",
            "share=0",
            "attack=1&share=20",
            "attack=2&share=40",
            "nodes=1&share=0",
            "share=95",
            "difficulty=4",
            "attack=1&share=51",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u64;
        let (share, confirmations) = (parameter("share"), parameter("confirmations"));
        if share > 0 && setup.nodes < 2 {
            return Err(format!("share={share}: an attacker needs a correct node beside it"));
        }
        let attacks = [Attack::Anything, Attack::DoubleSpend { confirmations }, Attack::Selfish];
        let attack = attacks[parameter("attack") as usize];
        let race = if matches!(attack, Attack::DoubleSpend { .. }) { confirmations } else { 0 };
        check_patience(setup, parameter("blocks").max(race), parameter("difficulty"), share)?;
        Ok(Nakamoto {
            nodes: setup.ids().collect(),
            attacker: (share > 0).then_some(NodeId(setup.nodes)),
            attack,
            share: share as f64 / 100.0,
            difficulty: parameter("difficulty") as u32,
            confirmations,
            blocks: parameter("blocks"),
            is_persistence_judged: parameter("persists") == 1,
            is_timed: parameter("timed") == 1,
            formula: parameter("formula"),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let attacks = Some(me) == self.attacker;
        let correct = self.nodes.len() - self.attacker.iter().len();
        let power = if attacks { self.share } else { (1.0 - self.share) / correct as f64 };
        Config {
            me,
            peers: self.nodes.iter().copied().filter(|node| *node != me).collect(),
            difficulty: self.difficulty,
            hashes_per_ms: self.is_timed.then_some(power),
            attack: attacks.then_some(self.attack),
            mutants: self.mutants,
        }
    }

    fn observe(
        &self,
        members: &Members<'_, ProofOfWork>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(node @ ProofOfWork::Correct(_)) = members.state(moved) else { return Ok(()) };
        applies(
            "persistence",
            self.is_persistence_judged,
            "It is only probable, and checked with persists=1.",
        );
        let new = node.chain();
        let old = facts.chains.insert(moved, new.clone()).unwrap_or_default();
        if *new == old {
            return Ok(());
        }
        checked("work");
        checked("longest_chain");
        checked_if("persistence", || old.height() >= self.confirmations);
        let common = new.common_height(&old);
        if let Some(block) = new.above(common).find(|block| block.zeros < self.difficulty) {
            return Err(Broken::new(
                "work",
                format!("{moved} accepted {block:?}, which has no proof of work"),
            ));
        }
        if new.height() <= old.height() {
            return Err(Broken::new("longest_chain", format!("{moved} left {old:?} for {new:?}")));
        }
        let depth = old.height() - common;
        facts.is_reversed |= depth >= self.confirmations;
        if facts.is_reversed && self.is_persistence_judged {
            let what = format!("{moved} dropped {:?} at depth {depth}", old.up_to(common + 1));
            return Err(Broken::new("persistence", what));
        }
        Ok(())
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, ProofOfWork>, facts: &Facts) -> Result<(), Broken> {
        let missing = |what: &str| Err(Broken::new("convergence", what));
        let Some(longest) = self.chains(members).map(|(_, chain)| chain).max() else {
            return Ok(());
        };
        if self.chains(members).any(|(id, chain)| {
            chain != longest || facts.chains.get(&id).is_some_and(|it| it != chain)
        }) {
            return missing("the correct nodes have different chains");
        }
        checked_if("convergence", || longest.height() > 0);
        if longest.height() < self.blocks {
            return missing("the chain is too short");
        }
        // The outcome of a double spend is known when the attacker has stopped, and its chain has arrived if it is longer.
        match (self.attack, self.attacker.and_then(|id| members.state(id))) {
            (Attack::DoubleSpend { .. }, Some(ProofOfWork::Byzantine(attacker)))
                if attacker.is_double_spending()
                    || attacker.secret().height() > longest.height() =>
            {
                missing("the race against the double spender is still open")
            }
            _ => Ok(()),
        }
    }

    fn measures(
        &self,
        members: &Members<'_, ProofOfWork>,
        facts: &Facts,
    ) -> Vec<(&'static str, f64)> {
        let chain = self.chains(members).map(|(_, chain)| chain).max().cloned().unwrap_or_default();
        let won = chain.above(0).filter(|block| Some(block.miner) == self.attacker).count();
        let (q, z) = (self.share, self.confirmations);
        let (reversed, revenue) = match self.formula {
            0 => {
                (f64::from(u8::from(facts.is_reversed)), won as f64 / chain.height().max(1) as f64)
            }
            1 => (curves::nakamoto(q, z), q),
            _ => (curves::exact(q, z), curves::selfish_revenue(q)),
        };
        vec![("reversed", reversed), ("revenue", revenue)]
    }

    /// Without crashes: an exploration also judges a state that is not durable yet, and a crash may undo that.
    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, blocks| Scope {
            timers: vec![(Timer::Found, blocks), (Timer::Lie, 1)],
            goals: REORGANISED,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope(
                "an attacker that speaks once, four blocks",
                "nodes=2&timed=0&confirmations=1",
                4,
            ),
            scope("no attacker, three blocks", "nodes=3&share=0&timed=0&confirmations=1", 3),
            Scope {
                breaks: Some("persistence"),
                ..scope(
                    "a lucky double spender",
                    "nodes=2&attack=1&timed=0&confirmations=2&persists=1",
                    4,
                )
            },
        ]
    }
}
