//! Deliberate bugs in a real process, which show that `quorate torture` finds such bugs. Only builds for tests have them.

use quorate_core::Mutants;

/// The task that reads the clocks panics.
pub(crate) const CLOCK_PANICS: &str = "clock_panics";

/// The switch for the bug of this name.
///
/// # Errors
/// If there is no such bug, or this build has none. The text says which.
pub fn mutant(name: &str) -> Result<Mutants, String> {
    let lists = [
        quorate_raft::MUTANTS,
        quorate_node::MUTANTS,
        quorate_kv::store::MUTANTS,
        quorate_keyspaces::ranges::MUTANTS,
        quorate_keyspaces::SLOT_MUTANTS,
        quorate_keyspaces::TRANSACTION_MUTANTS,
        &[CLOCK_PANICS],
    ];
    let names = lists.concat();
    let Some(name) = names.iter().find(|it| **it == name) else {
        return Err(format!("there is no such mutant; there are {}", names.join(", ")));
    };
    let advice = "this binary has no mutants; build one with `cargo build --features mutants`";
    Mutants::if_compiled_in(name).ok_or_else(|| advice.into())
}
