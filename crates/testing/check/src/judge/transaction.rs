//! Shared by the judges of both kinds of transactions: the writer of each value, lost updates, and the text form.

use std::collections::HashMap;
use std::fmt::Display;

use crate::judge::{Bar, Consistency, Findings, Op, Outcome, Picture};

/// A transaction of such steps; the answer has its reads filled in.
pub(crate) type TransactionOp<M> = Op<Vec<M>, Vec<M>>;

/// A write of one value, which no other write to its key has.
#[derive(Clone, Copy)]
pub(crate) struct Write {
    /// The index of its transaction.
    pub(crate) writer: usize,
    /// Whether it is the transaction's last to that key: all that others may see.
    pub(crate) is_last: bool,
    /// How many writes to that key the transaction has made before it.
    pub(crate) place: u32,
}

/// The writes of a history by key and value. `written` gives these for a step that writes.
pub(crate) fn writes<M>(
    ops: &[TransactionOp<M>],
    written: impl Fn(&M) -> Option<(u64, u64)>,
) -> HashMap<(u64, u64), Write> {
    let mut writes = HashMap::new();
    for (writer, op) in ops.iter().enumerate() {
        let mut counts: HashMap<u64, u32> = HashMap::new();
        for (key, _) in op.request.iter().filter_map(&written) {
            *counts.entry(key).or_default() += 1;
        }
        let mut left = counts.clone();
        for (key, value) in op.request.iter().rev().filter_map(&written) {
            let place = *left.entry(key).and_modify(|it| *it -= 1).or_default();
            writes
                .insert((key, value), Write { writer, is_last: place + 1 == counts[&key], place });
        }
    }
    writes
}

/// Whether each transaction has committed: it was acknowledged, or it is in doubt and one of `seen_writers`.
///
/// So a transaction in doubt cannot leave only some of its writes. Under read uncommitted, a read proves no commit.
pub(crate) fn committed<M>(
    ops: &[TransactionOp<M>],
    seen_writers: impl Iterator<Item = usize>,
    bar: Consistency,
) -> Vec<bool> {
    let mut committed = Vec::from_iter(ops.iter().map(|op| op.answer().is_some()));
    if bar >= Consistency::ReadCommitted {
        seen_writers.for_each(|writer| committed[writer] = ops[writer].is_possible());
    }
    committed
}

/// Notes a lost update if several transactions have read one version of `key`, and then written the key.
pub(crate) fn judge_updates<M: Display>(
    ops: &[TransactionOp<M>],
    key: u64,
    updaters: &[usize],
    found: &mut Findings,
) {
    if let [one, other, ..] = *updaters {
        let (one, other) = (&ops[one], &ops[other]);
        let what = format!(
            "{} and {} read the same version of key {key}, and both wrote it",
            described(one),
            described(other)
        );
        found.shown("lost-update", what, pictured(&[one, other]));
    }
}

/// Notes a sentence that begins with one transaction, and may end with another.
pub(crate) fn note<M: Display>(
    found: &mut Findings,
    anomaly: &'static str,
    subject: &TransactionOp<M>,
    what: &str,
    object: Option<&TransactionOp<M>>,
) {
    let end = object.map_or_else(String::new, |op| format!(" {}", described(op)));
    let ops: Vec<_> = object.into_iter().chain([subject]).collect();
    found.shown(anomaly, format!("{} {what}{end}", described(subject)), pictured(&ops));
}

/// A transaction in words.
pub(crate) fn described<M: Display>(op: &TransactionOp<M>) -> String {
    let how = match op.outcome {
        Outcome::Answered { .. } => "",
        Outcome::Refused => ", refused",
        Outcome::Unknown => ", in doubt",
    };
    format!("({}{how}: {})", op.place(), steps(op))
}

/// Transactions as a picture.
pub(crate) fn pictured<M: Display>(ops: &[&TransactionOp<M>]) -> Picture {
    Picture::of(ops.iter().map(|op| Bar::of(op, steps(op))))
}

fn steps<M: Display>(op: &TransactionOp<M>) -> String {
    const STEPS_SHOWN_MAX: usize = 16;
    let micros = op.answer().unwrap_or(&op.request);
    let shown: Vec<String> = micros.iter().take(STEPS_SHOWN_MAX).map(ToString::to_string).collect();
    shown.join(", ") + if micros.len() > STEPS_SHOWN_MAX { ", …" } else { "" }
}
