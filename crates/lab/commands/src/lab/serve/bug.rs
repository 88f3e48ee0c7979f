//! The search for a run that shows a deliberate bug.

use std::time::Duration;

use quorate_lab::{Refusal, Row, Setup};
use quorate_sim::Counters;
use serde_json::{Value, json};

use super::{PATIENCE, Time};

/// How long it is looked for with the settings that the reader has chosen, before those are tried that are known to show it.
const OWN_PATIENCE: Duration = Duration::from_secs(3);

/// A run in which the bug of a setup breaks the claim that is to catch it. `is_elsewhere` says that the settings are others.
pub(super) fn shown(row: &dyn Row, setup: &Setup, time: &Time) -> Result<Value, Refusal> {
    let name = setup.mutant.as_deref().unwrap_or_default();
    let Some(mutant) = row.about().mutant(name) else {
        return Err(Refusal::Bound("choose a bug first".to_owned()));
    };
    let usual = row.setup_with(&format!("{}&mutant={name}&seed={}", mutant.setup, setup.seed))?;
    let is_own = usual != *setup;
    let mut found = None;
    if is_own {
        let seeds = setup.seed..u64::MAX;
        let mut tried = seeds.take_while(|_| time.is_left(OWN_PATIENCE)).map(|seed| {
            let is_left = |_: &Counters| time.is_left(PATIENCE);
            row.first_broken(setup, seed..seed + 1, Some(mutant.breaks), &is_left)
        });
        let shown = tried.find_map(|broken| broken.ok().flatten());
        found = shown.map(|(seed, broken)| (Setup { seed, ..setup.clone() }, broken));
    }
    let is_elsewhere = is_own && found.is_none();
    if found.is_none() {
        found = row.caught(mutant, &|_| time.is_left(PATIENCE))?;
    }
    Ok(match found {
        Some((setup, broken)) => json!({
            "setup": setup.to_string(),
            "broken": { "claim": broken.claim, "what": broken.what },
            "is_elsewhere": is_elsewhere,
        }),
        None => json!({ "seconds": time.began.elapsed().as_secs_f64() }),
    })
}
