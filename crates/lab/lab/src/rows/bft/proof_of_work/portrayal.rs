//! Proof of work in plain sentences, and its nodes as they are drawn.

use quorate_core::Input;
use quorate_protocols::bft::proof_of_work::{Block, ProofOfWork, Timer};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, aligned};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<ProofOfWork> = Portrayal::new(tell, draw)
    .described(describe)
    .pictured(|_| aligned("", "", "a block, by its miner"));

fn describe() -> Describe<ProofOfWork> {
    Describe { record: |chain| format!("chain up to {chain:?}").into(), ..printed() }
}

fn attacks(node: &ProofOfWork) -> bool {
    matches!(node, ProofOfWork::Byzantine(_))
}

fn draw(node: &ProofOfWork) -> Vec<Fact> {
    let entry = |block: &Block| Entry {
        text: block.miner.to_string(),
        group: block.miner.0,
        is_firm: false,
    };
    let mut blocks: Vec<Entry> = node.chain().above(0).map(entry).collect();
    blocks.reverse();
    vec![
        Fact::role(if attacks(node) { "attacker" } else { "miner" }),
        Fact::newest("blocks by", 1, blocks),
    ]
}

fn tell(moved: &Moved<'_, ProofOfWork>) -> Option<String> {
    let (me, old, new) = (moved.node, moved.before.chain(), moved.after.chain());
    let height = old.height() + 1;
    Some(match (moved.input, attacks(moved.after)) {
        (Input::Fire(Timer::Found), false) => {
            format!("{me} finds block {height}, and sends it to all.")
        }
        (Input::Fire(Timer::Found), true) => {
            format!("The attacker {me} finds block {height} for its own chain.")
        }
        (Input::Fire(Timer::Lie), _) => format!("The attacker {me} shows a chain of its choice."),
        (Input::Deliver { message, .. }, true) if moved.sent_to.is_empty() => {
            format!("The attacker {me} sees {message:?}.")
        }
        (Input::Deliver { message, .. }, true) => {
            format!("The attacker {me} sees {message:?}, and answers with its secret blocks.")
        }
        (Input::Deliver { message, .. }, false) => match old.height() - old.common_height(new) {
            _ if old == new && message.height() > old.height() => {
                format!("{me} rejects {message:?}.")
            }
            _ if old == new => {
                format!("{me} ignores {message:?}: that chain is not longer than its own.")
            }
            0 => format!("{me} checks {new:?}, and mines on top of it."),
            dropped => {
                format!("{me} switches to the chain of {new:?}, and drops {dropped} of its blocks.")
            }
        },
        (Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. }, _) => return None,
    })
}
