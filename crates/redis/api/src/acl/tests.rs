//! Checks the rules against the whole command table. `tests/redis/test_acl.py` does so through a node, and beside Valkey.

use bytes::Bytes;
use quorate_admin::users::{GrantEdit, ReadWrite};
use quorate_redis::database::Database;

use super::rights::{Rights, are_reduced};
use super::selector::Source;
use super::user::User;
use super::{Configured, grant_rules};
use crate::commands::spec::{Category, Flag, Keys, Spec};
use crate::commands::table;
use crate::commands::tests::EXAMPLES;
use crate::operation::Operation;

fn user(rules: &str) -> User {
    let words: Vec<&str> = rules.split(' ').collect();
    User::new(false).with(&words, false, Source::Client).unwrap()
}

/// The error of a request. A script gets the same.
fn refusal(rules: &str, words: &[Bytes]) -> Option<String> {
    let rights = user(rules).rights("ann")?;
    let command = table::find(&words[0]).unwrap();
    let check = |rights: &Rights| {
        rights.check(command, words, Database::FIRST).err().map(|it| it.detailed())
    };
    assert_eq!(check(&rights), check(&Rights::decode(&rights.encoded)), "{rules} {words:?}");
    check(&rights)
}

/// Requests of each length that a command takes, whose arguments are their own places.
fn requests(spec: &'static Spec) -> Vec<Vec<Bytes>> {
    let name: Vec<Bytes> = spec.name.split('|').map(Bytes::from).collect();
    let numbers = (name.len()..9).map(|length| {
        name.iter().cloned().chain((name.len()..length).map(|at| at.to_string().into())).collect()
    });
    let examples = EXAMPLES.split("; ").map(|text| text.split(' ').map(Bytes::from).collect());
    let is_of_spec = |words: &Vec<Bytes>| words.starts_with(&name) && spec.takes(words.len());
    examples.chain(numbers).filter(is_of_spec).collect()
}

#[test]
fn a_user_without_the_command_is_refused_for_every_command() {
    for spec in table::all().filter(|it| !it.is(Flag::NoAuth) && it.subcommands().next().is_none())
    {
        let (name, words) = (spec.name, &requests(spec)[0]);
        let expected = Some(format!("User ann has no permissions to run the '{name}' command"));
        assert_eq!(refusal(&format!("~* &* +@all -{name}"), words), expected);
        assert_eq!(refusal("~* &*", words), expected);
        assert_eq!(
            refusal(&format!("~* &* +{name}"), words),
            expected.filter(|_| name == "import")
        );
    }
}

#[test]
fn a_rule_that_forbids_a_command_forbids_its_twin() {
    let is_refused = |rules: &str, request: &'static str| {
        let words: Vec<Bytes> = request.split(' ').map(Bytes::from).collect();
        refusal(rules, &words).is_some()
    };
    assert!(is_refused("+@all -scan", "clusterscan 0") && is_refused("+scan", "clusterscan 0"));
    assert!(!is_refused("+@all -scan +clusterscan", "clusterscan 0"));
    assert!(is_refused("+@all -slowlog|get", "commandlog get 1 slow"));
    assert!(!is_refused("+@all -slowlog|get", "commandlog len slow"));
    assert!(is_refused("+@all -slowlog", "commandlog len slow"));
}

#[test]
fn a_user_without_the_key_is_refused_for_every_command() {
    let has_keys = |it: &&Spec| it.keys != Keys::None && it.category != Category::PubSub;
    for spec in table::all().filter(has_keys).filter(|it| it.subcommands().next().is_none()) {
        let mut checked = 0;
        for words in requests(spec) {
            // The parser decides which keys a shard gets, so its keys count, wherever it has any.
            let mut keys: Vec<Bytes> = spec.keys_in(&words).into_iter().cloned().collect();
            let parsed = table::find(&words[0]).unwrap().parse(&words);
            let mut writes = false;
            if let Ok(Operation::Keyed(keyed)) = parsed.map(Operation::without_waiting) {
                keys.clear();
                keyed.command.for_each_key(&mut |key| keys.push(key.clone()));
                writes = !keyed.command.is_read() && spec.name != "xreadgroup";
            }
            let patterns = |but: Option<&Bytes>| -> String {
                let others = keys.iter().filter(|key| Some(*key) != but);
                others.map(|key| format!(" ~{}", str::from_utf8(key).unwrap())).collect()
            };
            for key in &keys {
                let expected = format!(
                    "User ann has no permissions to access the '{}' key",
                    str::from_utf8(key).unwrap()
                );
                assert_eq!(
                    refusal(&format!("+@all{}", patterns(Some(key))), &words),
                    Some(expected),
                    "{words:?}"
                );
                checked += 1;
            }
            assert_eq!(refusal(&format!("+@all{}", patterns(None)), &words), None, "{words:?}");
            assert!(!writes || refusal("+@all %R~*", &words).is_some(), "{words:?} writes");
        }
        assert!(checked > 0, "no request of {} has a key; add an example", spec.name);
    }
}

#[test]
fn commands_that_name_no_key_but_use_any_need_all_keys() {
    for request in
        ["sync", "psync ? -1", "import a b c d e", "sort a by w*", "sort_ro a limit 0 1 get *->f"]
    {
        let words: Vec<Bytes> = request.split(' ').map(Bytes::from).collect();
        assert!(refusal("+@all ~a ~w* %W~*", &words).is_some(), "{request}");
        assert_eq!(refusal("+@all ~*", &words), None, "{request}");
    }
}

#[test]
fn a_user_is_the_same_after_it_was_stored() {
    let rules = "on >a %R~a* %W~b &c db=1,3 +@read -get +select|1 +config|get -cluster|meet (+set ~d) (resetdbs &*)";
    for user in [
        user(rules),
        user("nopass allkeys allchannels allcommands"),
        user("off"),
        user("%R~* %W~* ~a"),
    ] {
        assert!(User::new(true).with(&user.rules(), true, Source::Store).unwrap() == user);
    }
}

#[test]
fn only_a_user_that_may_do_everything_has_no_checks() {
    assert!(user("~* &* +@all").rights("ann").is_none());
    for rule in ["-get", "-config|set", "resetkeys %R~*", "resetchannels", "db=0"] {
        assert!(user(&format!("~* &* +@all {rule}")).rights("ann").is_some(), "{rule}");
    }
}

#[test]
fn rules_are_reduced_only_if_they_lose_something() {
    let base = "%R~a &b db=0,1 +get +select|1";
    let rights = |rule: &str| user(&format!("{base} {rule}")).rights("ann");
    let are_reduced = |rule| are_reduced(rights("").as_deref(), rights(rule).as_deref());
    for rule in ["", ">new", "~a", "allkeys", "&c", "alldbs", "+set", "+select", "(+set ~c)"] {
        assert!(!are_reduced(rule), "{rule}");
    }
    for rule in ["resetkeys %W~a", "resetchannels", "db=0", "-get", "-select", "-@read"] {
        assert!(are_reduced(rule), "{rule}");
    }
}

#[test]
fn a_file_may_have_a_bom_crlf_and_comments_and_its_errors_show_no_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |text: &str| {
        std::fs::write(&file, text).unwrap();
        Configured { file: Some(file.path().into()), ..Configured::default() }.read()
    };
    let users = read("\u{feff}# users\r\n\r\nUSER ann\tON >a  (+get ~b)\r\n").unwrap();
    assert!(users["ann"] == user("on >a (+get ~b)"));
    for text in
        ["user ann on\nuser bob secret", "\nuser ann <secret", "user a\nuser a >secret", "\nsecret"]
    {
        let error = read(text).err().unwrap();
        assert!(error.contains("line 2") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn a_grant_permits_no_write_beyond_its_keys_and_its_revocation_leaves_no_rule() {
    let grant =
        GrantEdit { kind: "redis", name: "shop:*", rights: ReadWrite::BOTH, revokes: false };
    let mut ann = user("on");
    assert_eq!(grant_rules::apply(&mut ann, grant), Ok(true));
    let mut ann = User::new(false).with(&ann.rules(), false, Source::Client).unwrap();
    let rights = ann.rights("ann").unwrap();
    let is_harmful =
        |it: &&Spec| it.is(Flag::Admin) || (it.is(Flag::Write) && it.keys == Keys::None);
    for spec in table::all().filter(is_harmful).filter(|it| it.subcommands().next().is_none()) {
        for words in requests(spec) {
            assert!(
                rights.check(table::find(&words[0]).unwrap(), &words, Database::FIRST).is_err(),
                "{words:?}"
            );
        }
    }
    assert!(rights.may_read(b"shop:1") && !rights.may_read(b"other"));
    assert_eq!(grant_rules::apply(&mut ann, grant), Ok(false));
    assert_eq!(grant_rules::apply(&mut ann, GrantEdit { revokes: true, ..grant }), Ok(true));
    assert_eq!(ann.rules(), user("on").rules());
}

#[test]
fn a_file_neither_drops_a_grant_nor_restores_one() {
    let granted = |name: &'static str| {
        let mut ann = user("on >own +ping");
        grant_rules::apply(
            &mut ann,
            GrantEdit { kind: "redis", name, rights: ReadWrite::BOTH, revokes: false },
        )
        .unwrap();
        ann
    };
    let (mut line, mut stored) = (granted("old"), granted("new"));
    grant_rules::keep_grants(&mut line, &stored);
    assert_eq!(line.rules(), stored.rules());
    assert!(
        grant_rules::only_grants(line).is_none(),
        "a user that only Redis has ends with its line"
    );
    stored.needs_no_role = true;
    let left = grant_rules::only_grants(stored).unwrap();
    assert!(left.passwords.is_empty() && left.rights("ann").unwrap().may_read(b"new"));
}
