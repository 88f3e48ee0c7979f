//! Every call has a handler, and a call without one does not stop a node.

use std::fs;
use std::future::ready;
use std::path::Path;

use quorate_duties::calls;
use quorate_duties::peers::PeerCall;
use quorate_hosting::{CallTable, Hosts};
use quorate_node::call_table;

use super::*;

calls! {
    /// Has a handler in one test.
    Handled -> ();
    /// Has no handler.
    Forgotten -> ();
}

calls! {
    /// Has fields on both sides of its number.
    Wide = 9 {
        #[prost(bool, tag = "7")]
        lower: bool,
        #[prost(uint32, repeated, tag = "12")]
        higher: Vec<u32>,
    } -> ();
}

calls! {
    /// Has the number of a field of `Wide`.
    First = 12 {} -> ();
    /// Does not always encode its mark.
    Second = 13 {
        #[prost(uint32, tag = "13")]
        value: u32,
    } -> ();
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
        let item = line.strip_prefix("    ").filter(|_| is_in_block);
        // `tests/access/test_peer_calls.py` finds the handlers that run in the process.
        let is_in_loop = |it: &&str| !it.contains(" = ") || it.ends_with(", in_loop;");
        names.extend(item.filter(is_in_loop).map(|it| name(it.trim_start_matches("pub "))));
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

fn check(adds: &[fn(&mut CallTable)]) {
    let mut table = CallTable::default();
    adds.iter().for_each(|add| add(&mut table));
    table.check();
}

fn add<C: PeerCall<Reply = ()>>(table: &mut CallTable) {
    table.add(|_: C| ready(Ok(())));
}

#[test]
fn the_mark_is_added_in_the_order_of_the_fields() {
    check(&[add::<Wide>]);
    assert_eq!(
        Wide { lower: true, higher: vec![5] }.to_question(),
        b"\x38\x01\x48\x01\x62\x01\x05"
    );
}

#[test]
#[should_panic(expected = "field 12 of Wide marks another call")]
fn a_field_must_not_have_the_number_of_a_higher_call() {
    check(&[add::<Wide>, add::<First>, add::<Second>]);
}

#[test]
#[should_panic(expected = "field 13 of Second is not `required`")]
fn a_field_with_the_number_of_its_call_is_always_encoded() {
    check(&[add::<First>, add::<Second>]);
}

#[test]
#[should_panic(expected = "but not [\"Second\"]")]
fn a_service_has_all_of_its_handlers() {
    check(&[add::<First>]);
}
