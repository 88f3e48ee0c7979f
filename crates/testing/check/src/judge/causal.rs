//! The judge of causal consistency, for registers: a client that sees a write also sees the writes that led to it.
//!
//! Source: Bouajjani, Enea, Guerraoui and Hamza, "On verifying causal consistency", 2017 (the variants and their bad patterns).
//! Looked for: `not-causal`. Times do not count; each client's operations must stand in the order in which it asked.
//!
//! The verdict is exact if each value is written once to its key, and there is no compare-and-set. In other histories a
//! violation is still certain. Without one, they are valid if they are sequentially consistent, and otherwise undecided.

use quorate_core::SortedSet;

use crate::Limits;
use crate::judge::lin_kv::{KvOp, LIMITS};
use crate::judge::precedence::{Precedence, too_hard};
use crate::judge::{Findings, sequential};

/// What a store promises about concurrent writes to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// Nothing: each read may show any of them. The paper calls it CC, and both other variants imply it.
    Basic,
    /// Causal memory (CM): each client has one order of all writes, which explains all its reads.
    Memory,
    /// Causal convergence (CCv): all clients agree which of them wins, as with "last writer wins".
    Convergence,
}

/// What is wrong with the history under [`Variant::Basic`].
pub fn judge(ops: &[KvOp]) -> Findings {
    judge_within(ops, Variant::Basic, &LIMITS)
}

/// As [`judge`], for any variant and with other limits.
pub fn judge_within(ops: &[KvOp], variant: Variant, limits: &Limits<'_>) -> Findings {
    match check(ops, variant, limits) {
        Err(found) => found,
        Ok(Some(index)) if !sequential::judge_within(ops, limits).is_valid() => {
            let why = format!(
                "{}, and the history does not tell which write it saw; write each value once, and use no compare-and-set",
                ops[index].place()
            );
            Findings { undecided: Some(why), ..Findings::default() }
        }
        Ok(_) => Findings::default(),
    }
}

/// Looks for the bad patterns, and returns the first operation that could not be checked.
fn check(ops: &[KvOp], variant: Variant, limits: &Limits<'_>) -> Result<Option<usize>, Findings> {
    let mut graph = Precedence::causal(ops, limits, "not-causal")?;
    graph.check_reads(None)?;
    match variant {
        Variant::Basic => {}
        // One round only: the order of conflicting writes makes no further write visible.
        Variant::Convergence => {
            graph.order_writes(None)?;
        }
        Variant::Memory => {
            let mut checked = SortedSet::new();
            for client in graph.reads.iter().map(|read| ops[read.index].client) {
                if checked.insert(client.0) {
                    if !(limits.go_on)() {
                        return Err(too_hard());
                    }
                    let mut view = graph.clone();
                    while view.order_writes(Some(client))? {}
                }
            }
        }
    }
    Ok(graph.ambiguous)
}
