//! The verdicts on claims, as text and as JSON: of one run, of an exploration, and of many seeds.

use quorate_lab::{Claim, Count, Tally, Verdict, Verdicts};
use serde_json::{Value, json};

/// The field `verdict` of a run, or of many.
pub(super) fn overall(is_broken: bool, has_any_held: bool) -> &'static str {
    match (is_broken, has_any_held) {
        (true, _) => "broken",
        (false, true) => "held",
        (false, false) => "not_checked",
    }
}

/// A line for each claim.
pub(super) fn as_text(verdicts: &Verdicts) -> String {
    let line = |(claim, verdict): (&Claim, Verdict)| match verdict {
        Verdict::Held => format!("  {:24} held\n", claim.name),
        Verdict::Broken => format!("  {:24} BROKEN\n", claim.name),
        Verdict::NotChecked(reason) => format!("  {:24} not checked. {reason}\n", claim.name),
    };
    verdicts.each().map(line).collect()
}

/// An object for each claim.
pub(super) fn as_json(verdicts: &Verdicts) -> Value {
    let object = |(claim, verdict): (&Claim, Verdict)| {
        let (verdict, reason) = match verdict {
            Verdict::Held => ("held", None),
            Verdict::Broken => ("broken", None),
            Verdict::NotChecked(reason) => ("not_checked", Some(reason)),
        };
        json!({ "name": claim.name, "verdict": verdict, "reason": reason })
    };
    verdicts.each().map(object).collect()
}

/// A line for each claim, with the number of runs in which it held.
pub(super) fn tally_as_text(tally: &Tally) -> String {
    let line = |Count { claim, held, not_checked, reason }: &Count| {
        let (name, reason) = (claim.name, reason.unwrap_or_default());
        match (held, not_checked) {
            (0, _) => format!("  {name:24} not checked. {reason}\n"),
            (_, 0) => format!("  {name:24} held in {held}\n"),
            _ => format!("  {name:24} held in {held}, not checked in {not_checked}. {reason}\n"),
        }
    };
    let mut text: String = tally.counts.iter().map(line).collect();
    if tally.with_nodes_down > 0 {
        let runs = tally.with_nodes_down;
        text += &format!("  In {runs} runs, nodes stayed down after the faults.\n");
    }
    text
}

/// An object for each claim, with the same numbers.
pub(super) fn tally_as_json(tally: &Tally) -> Value {
    let object = |Count { claim, held, not_checked, reason }: &Count| json!({ "name": claim.name, "held": held, "not_checked": not_checked, "reason": reason });
    tally.counts.iter().map(object).collect()
}

/// A line for each warning.
pub(super) fn warnings_as_text(warnings: &[String]) -> String {
    let line = |warning: &String| format!("  Warning. {warning}\n");
    warnings.iter().map(line).collect()
}
