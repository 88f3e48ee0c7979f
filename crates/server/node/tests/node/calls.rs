//! Every call has a handler, and a call without one does not stop a node.

use std::fs;
use std::path::Path;

use quorate_duties::calls;
use quorate_hosting::{CallTable, Hosts};
use quorate_node::call_table;

use super::*;

calls! {
    /// Has a handler in one test.
    Handled -> ();
    /// Has no handler.
    Forgotten -> ();
}

/// Adds the calls that the files below a folder declare. Tests and comments do not count.
fn find_declared(folder: &Path, names: &mut Vec<String>) {
    // Only the server's list has the extensions. For their calls there is the check at a node's start.
    if fs::read_to_string(folder.join("lib.rs")).is_ok_and(|it| it.contains(": Extension =")) {
        return;
    }
    for entry in fs::read_dir(folder).expect("the folder can be listed") {
        let path = entry.expect("the folder can be listed").path();
        // The Rust client has a macro of the same name, for gRPC.
        let is_skipped = ["tests", "crates/client", "target"].iter().any(|it| path.ends_with(it));
        if path.is_dir() && !is_skipped {
            find_declared(&path, names);
        } else if path.extension().is_some_and(|it| it == "rs") {
            names.extend(declared_in(&fs::read_to_string(path).expect("the file can be read")));
        }
    }
}

fn declared_in(text: &str) -> Vec<String> {
    let name =
        |line: &str| line.chars().take_while(char::is_ascii_alphanumeric).collect::<String>();
    let (mut names, mut is_in_block) = (Vec::new(), false);
    for line in text.lines().map(|it| it.trim_start_matches("quorate_duties::")) {
        names.extend(line.strip_prefix("calls!(impl ").map(name));
        names.extend(line.strip_prefix("    ").filter(|_| is_in_block).map(name));
        is_in_block = line == "calls! {" || (is_in_block && line != "}");
    }
    names.retain(|it| !it.is_empty());
    names
}

#[test]
fn every_declared_call_has_a_handler() {
    let mut declared = Vec::new();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    find_declared(crates.expect("the crate is in a folder of `crates`"), &mut declared);
    declared.sort();
    let mut handled = Vec::from_iter(call_table(KEYSPACES).names());
    handled.sort_unstable();
    assert_eq!(declared, handled);
}

#[test]
fn the_check_at_the_start_finds_a_call_that_its_service_has_forgotten() {
    let mut table = CallTable::default();
    table.of::<Hosts>().on(|_, Handled, _| Some(()));
    assert_eq!(table.missing(), ["Forgotten"]);
}

#[test]
fn a_call_without_a_handler_is_refused_and_the_node_goes_on() {
    let mut node = Driven::boot(1);
    node.ask(1, NodeRequest::new(GROUPS[0], Forgotten.into()));
    node.ask(2, NodeRequest::new(GROUPS[0], GetStatus.into()));
    assert!(matches!(outcome(&node, 1), Err(Error::Unsupported(_))));
    assert!(node.reply::<GetStatus>(2).is_some());
}
