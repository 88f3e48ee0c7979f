//! The commands of Redis, and what becomes of each: `commands.txt`, read once.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use foldhash::fast::FixedState;
use quorate_redis::number::parse_integer;

/// A row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spec {
    pub(crate) name: &'static str,
    pub(crate) group: &'static str,
    /// How many strings a request has, with the name. A negative number is the least.
    pub(crate) arity: i64,
    pub(crate) flags: Vec<&'static str>,
    /// Where the keys are: the first, the last, and the step between them.
    pub(crate) keys: [i64; 3],
    /// What becomes of keys in several slots.
    pub(crate) several_slots: &'static str,
    /// What it does, or why it is refused.
    pub(crate) coverage: Result<&'static str, &'static str>,
}

impl Spec {
    /// Whether a request may have so many strings.
    pub(crate) fn takes(&self, strings: usize) -> bool {
        let strings = strings as i64;
        if self.arity < 0 { strings >= -self.arity } else { strings == self.arity }
    }

    /// Whether it has a flag.
    pub(crate) fn is(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Where a request says how many keys follow, if it does.
    fn count_at(&self) -> Option<usize> {
        match self.name {
            "sintercard" | "lmpop" | "zmpop" | "zunion" | "zinter" | "zdiff" | "zintercard" => {
                Some(1)
            }
            "eval" | "eval_ro" | "evalsha" | "evalsha_ro" | "fcall" | "fcall_ro" => Some(2),
            "zunionstore" | "zinterstore" | "zdiffstore" | "blmpop" | "bzmpop" => Some(2),
            _ => None,
        }
    }

    /// The key behind the last option `STORE` or `STOREDIST`, if the command has such options.
    fn stored_to<'a>(&self, request: &'a [Bytes]) -> Option<&'a Bytes> {
        let has_option = matches!(self.name, "sort" | "georadius" | "georadiusbymember");
        let options = request.get(self.arity.unsigned_abs() as usize..).filter(|_| has_option)?;
        let is_store = |word: &Bytes| {
            [&b"store"[..], b"storedist"].iter().any(|it| word.eq_ignore_ascii_case(it))
        };
        options.windows(2).rfind(|pair| is_store(&pair[0])).map(|pair| &pair[1])
    }

    /// The keys in a request.
    pub(crate) fn keys_in<'a>(&self, request: &'a [Bytes]) -> Vec<&'a Bytes> {
        if let Some(at) = self.count_at()
            && let Some(count) = request.get(at).and_then(|count| parse_integer(count))
        {
            let count = usize::try_from(count).unwrap_or_default();
            let written = request[1..at].iter().filter(|_| self.name.ends_with("store"));
            return written.chain(request[at + 1..].iter().take(count)).collect();
        }
        if let Some(to) = self.stored_to(request) {
            return vec![&request[1], to];
        }
        if matches!(self.name, "xread" | "xreadgroup") {
            return crate::parse::stream::keys_in(self.name, request).iter().collect();
        }
        let [first, last, step] = self.keys;
        let length = request.len() as i64;
        let last = if last < 0 { length + last } else { last.min(length - 1) };
        if first == 0 || step == 0 || last < first {
            return Vec::new();
        }
        request[first as usize..=last as usize].iter().step_by(step as usize).collect()
    }
}

/// All rows, in the order of the file.
pub(crate) static SPECS: LazyLock<Vec<Spec>> = LazyLock::new(|| {
    let lines = include_str!("commands.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(spec).collect()
});

/// No command has a longer name.
const NAME_BYTES_MAX: usize = 32;

static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Spec, FixedState>> =
    LazyLock::new(|| SPECS.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());

/// The row of a command, whose name may have capitals.
pub(crate) fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut room = [0; NAME_BYTES_MAX];
    let lower = room.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

fn spec(line: &'static str) -> Spec {
    let fields: Vec<&str> = line.splitn(9, " | ").collect();
    let [group, name, arity, flags, first, last, step, several_slots, text] = fields[..] else {
        panic!("commands.txt: `{line}` has not 9 fields");
    };
    let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("commands.txt: `{line}`"));
    Spec {
        name,
        group,
        arity: number(arity),
        flags: flags.split(',').filter(|flag| *flag != "-").collect(),
        keys: [first, last, step].map(number),
        several_slots,
        coverage: text.strip_prefix("+ ").ok_or(text),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Write;

    use super::*;

    /// The page of the docs that lists all commands.
    fn reference() -> String {
        let covered = SPECS.iter().filter(|spec| spec.coverage.is_ok()).count();
        let mut page = format!(
            "# Commands of the Redis API\n\n\
             Made from the table that a node answers `COMMAND` from; `QUORATE_RECORD=1 cargo test -p quorate-api-redis` writes this page. \
             [redis/start.md](start.md) has the rest of the API.\n\nOf these {} commands of Redis, Valkey and Quorate, {covered} are covered. The others are refused by name.\n\n\
             *Keys in several slots* says what becomes of a command whose keys are in more than one of the 16,384 slots:\n\n\
             - *split*: each shard does its part. The parts do not take effect at one moment. Clients of the cluster port get `CROSSSLOT`, \
             as from Redis Cluster.\n\
             - *one slot*: the command is refused with `CROSSSLOT`. Keys with the same `{{tag}}` are in one slot.\n\n\
             ## Covered\n\n| command | what it does | keys in several slots |\n|---|---|---|\n",
            SPECS.len()
        );
        let mut refused = BTreeMap::<&str, Vec<String>>::new();
        for spec in &*SPECS {
            let name = spec.name.to_uppercase();
            match spec.coverage {
                Ok(text) => {
                    let slots = if spec.several_slots == "-" { "" } else { spec.several_slots };
                    // Writing to a string does not fail.
                    let _ = writeln!(page, "| `{name}` | {text} | {slots} |");
                }
                Err(why) => refused.entry(why).or_default().push(format!("`{name}`")),
            }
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
}
