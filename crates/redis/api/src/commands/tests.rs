//! Checks the table against the parsers and the docs.

use std::fmt::Write;

use bytes::Bytes;
use quorate_core::SortedMap;

use super::spec::{Flag, Parser, Spec};
use super::table::{SPECS, find};
use crate::operation::Operation;

/// Requests for the commands that need other arguments than numbers.
pub(crate) const EXAMPLES: &str = "object encoding a; memory usage a; bitop and a b c; bitpos a 1; setbit a 1 1; \
    georadius a 1 1 1 m store b; \
    georadius_ro a 1 1 1 m; georadiusbymember a x 1 m storedist b; georadiusbymember_ro a x 1 m; \
    geosearch a frommember x byradius 1 m; geosearchstore a b frommember x byradius 1 m; \
    hexpire a 1 fields 1 x; hexpireat a 1 fields 1 x; hpexpire a 1 fields 1 x; hpexpireat a 1 fields 1 x; \
    hgetex a fields 1 x; hsetex a fields 1 x y; blmove a b left left 1; lmove a b left left; linsert a before x y; \
    blmpop 1 2 a b left; lmpop 2 a b left; bzmpop 1 2 a b min; zmpop 2 a b min; zlexcount a - +; zrangebylex a - +; \
    zremrangebylex a - +; zrevrangebylex a + -; xgroup destroy a g; xinfo stream a; xread streams a b 0 0; \
    xreadgroup group g c streams a b 0 0; xtrim a maxlen 1; xdelex a ids 1 1; xackdel a g ids 1 1; xnack a g fail ids 1 1; \
    sort a store b; task.limit a concurrency 1; task.list a dead";

#[test]
fn each_parser_yields_the_keys_and_the_level_of_its_entry() {
    let has_keys =
        |parser| matches!(parser, Parser::Keyed(_) | Parser::Blocking(_) | Parser::Mixed(_));
    // The keys of an import are those of the commands in it. The other two ask no shard.
    for spec in SPECS
        .iter()
        .filter(|spec| has_keys(spec.parser) && !matches!(spec.name, "import" | "wait" | "waitaof"))
    {
        let examples = EXAMPLES.split("; ").map(|text| text.split(' ').map(Bytes::from).collect());
        let numbers = (2..9).map(|length| {
            (0..length)
                .map(|at| match at {
                    0 => spec.name.into(),
                    _ => at.to_string().into(),
                })
                .collect()
        });
        let mut levels = Vec::new();
        for words in examples
            .chain(numbers)
            .filter(|words: &Vec<Bytes>| words[0] == spec.name && spec.takes(words.len()))
        {
            let Ok(Operation::Keyed(mut keyed)) =
                spec.parse(&words).map(Operation::without_waiting)
            else {
                continue;
            };
            let mut stated: Vec<Bytes> = spec.keys_in(&words).into_iter().cloned().collect();
            let mut parsed = Vec::new();
            keyed.command.for_each_key(&mut |key| parsed.push(key.clone()));
            stated.sort();
            parsed.sort();
            assert_eq!(stated, parsed, "{words:?}");
            assert!(keyed.command.is_read() || !spec.is(Flag::ReadOnly), "{words:?} writes");
            if keyed.command.level() > spec.level {
                keyed.command.adapt_to(spec.level);
            }
            levels.push(keyed.command.level());
        }
        assert_eq!(levels.into_iter().min(), Some(spec.level), "{}", spec.name);
    }
}

/// The page of the docs that lists all commands.
fn reference() -> String {
    let covered = SPECS.iter().filter(|spec| spec.is_covered()).count();
    let mut page = format!(
        "# Commands of the Redis API\n\n\
         Made from the table that a node answers `COMMAND` from; `QUORATE_RECORD=1 cargo test -p quorate-api-redis` writes this page. \
         [redis/start.md](start.md) has the rest of the API.\n\nOf these {} commands of Redis, Valkey and Quorate, {covered} are covered. The others are refused by name.\n\n\
         During an [upgrade](../operate/upgrade.md), commands and options that the earlier version lacks are refused. \
         See also [keys in several slots](start.md#keys-in-several-slots).\n\n\
         ## Covered\n\n| command | what it does |\n|---|---|\n",
        SPECS.len()
    );
    let mut refused = SortedMap::<&str, Vec<String>>::new();
    for spec in SPECS {
        let name = spec.name.to_uppercase();
        if spec.is_covered() {
            writeln!(page, "| `{name}` | {} |", spec.summary).unwrap();
        } else {
            refused.entry(spec.summary).or_default().push(format!("`{name}`"));
        }
    }
    page += "\n## Subcommands\n\n`HELP` shows their arguments, as in `CLIENT HELP`.\n\n| subcommand | what it does |\n|---|---|\n";
    let is_listed = |spec: &&Spec| spec.is_covered() && !spec.name.ends_with("|help");
    for spec in SPECS.iter().flat_map(Spec::subcommands).filter(is_listed) {
        writeln!(page, "| `{}` | {} |", spec.name.to_uppercase().replace('|', " "), spec.summary)
            .unwrap();
    }
    page += "\n## Refused\n\n| why | commands |\n|---|---|\n";
    for (why, names) in refused {
        let _ = writeln!(page, "| {why} | {} |", names.join(", "));
    }
    page
}

#[test]
fn keys_are_found_where_the_table_says() {
    let keys = |words: &str| {
        let request: Vec<Bytes> = words.split(' ').map(|it| it.to_owned().into()).collect();
        let keys = find(&request[0]).expect("it is there").keys_in(&request);
        keys.iter().map(|key| String::from_utf8_lossy(key)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(keys("GET a"), "a");
    assert_eq!(keys("MSET a 1 b 2"), "a b");
    assert_eq!(keys("copy a b REPLACE"), "a b");
    assert_eq!(keys("SORT a ALPHA STORE b"), "a b");
    assert_eq!(keys("SORT a STORE b GET store ALPHA"), "a b");
    assert_eq!(keys("SORT a STORE store ALPHA"), "a store");
    assert_eq!(keys("PING a"), "");
    assert_eq!(keys("ZUNION 2 a b WITHSCORES"), "a b");
    assert_eq!(keys("ZINTERSTORE a 2 b c WEIGHTS 1 2"), "a b c");
}

#[test]
fn the_docs_are_those_of_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/redis/commands.md");
    if std::env::var_os("QUORATE_RECORD").is_some() {
        std::fs::write(path, reference()).expect("the page can be written");
    }
    let page = std::fs::read_to_string(path).expect("the page is there");
    assert!(
        page == reference(),
        "write the page again: QUORATE_RECORD=1 cargo test -p quorate-api-redis"
    );
}
