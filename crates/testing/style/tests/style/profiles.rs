//! Unoptimised code stays out of the server.

use std::collections::BTreeMap;

use crate::dependencies::packages;

/// The packages that have a level of their own in a profile.
fn levels(profile: &str) -> BTreeMap<String, char> {
    let manifest = std::fs::read_to_string(crate::root().join("Cargo.toml")).expect("it is there");
    let header = format!("[profile.{profile}.package]");
    let table = manifest.lines().skip_while(|line| *line != header).skip(1);
    let level = |line: &str| {
        let level = line.split_once("opt-level = ")?.1.trim_matches('"').chars().next()?;
        Some((line.split(['.', ' ']).next()?.to_owned(), level))
    };
    table.take_while(|line| !line.starts_with('[')).filter_map(level).collect()
}

fn unoptimised() -> Vec<String> {
    let found =
        Vec::from_iter(levels("release").into_iter().filter(|it| it.1 == '0').map(|it| it.0));
    assert!(found.len() > 1, "the table is read");
    found
}

/// A crate at level "s" calls the copy of a generic function that a dependency has compiled, however slow that copy is.
#[test]
fn no_optimised_crate_reuses_unoptimised_code() {
    let inverted = String::from_iter(unoptimised().iter().map(|name| format!(" --invert {name}")));
    let selection = format!("--package quorate --package quorate-smoke{inverted}");
    let users = packages(&selection, "--edges=normal,no-proc-macro");
    let levels = levels("release");
    for user in users.iter().filter_map(|line| line.split_whitespace().next()) {
        assert!(matches!(levels.get(user), Some('0' | '2' | '3')), "{user} needs level 0, 2 or 3");
    }
}

#[test]
fn the_shipped_binary_has_no_unoptimised_crate() {
    let levels = levels("dist");
    for name in unoptimised() {
        assert!(levels.get(&name).is_some_and(|level| *level != '0'), "dist inherits 0 for {name}");
    }
}
