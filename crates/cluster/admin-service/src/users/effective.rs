//! Sums up what a user may do, whatever gives the right.

use quorate_admin::command::CommandCall;
use quorate_admin::users::{UserView, add_note, listed};
use quorate_admin::wire::Grant;
use quorate_core::SortedMap;
use quorate_kv::auth::ROOT;

use super::languages;

/// The kinds of lines that name no resource. A token's rights are not its user's.
const NO_RESOURCES: [&str; 3] = ["quota", "consul-token", "consul-role"];

/// One line for each resource, with the rights of all its sources. `grants` are those of the user's description.
pub(super) fn rights(call: &CommandCall<'_>, user: UserView<'_>, grants: &[Grant]) -> Vec<Grant> {
    if user.has_role(ROOT) {
        return vec![listed("all", "*", "all", "role root")];
    }
    let implied = Vec::from_iter(languages(call).flat_map(|it| it.implied_rights(user)));
    let is_right =
        |it: &&Grant| !NO_RESOURCES.contains(&it.kind.as_str()) && !it.rights.contains("log in");
    let mut merged = SortedMap::<[&str; 3], [Vec<String>; 2]>::new();
    for Grant { kind, name, rights, source } in grants.iter().chain(&implied).filter(is_right) {
        // Denials, rights for one host, and rules of Redis stay lines of their own.
        let is_plain = rights.split(", ").all(|word| !word.contains(' '));
        let [words, sources] =
            merged.entry([kind, name, if is_plain { "" } else { rights }]).or_default();
        rights.split(", ").for_each(|word| add_note(words, word));
        add_note(sources, source);
    }
    let line = |([kind, name, _], [words, sources]): ([&str; 3], [Vec<String>; 2])| {
        listed(kind, name, &words.join(", "), &sources.join(", "))
    };
    merged.into_iter().map(line).collect()
}
