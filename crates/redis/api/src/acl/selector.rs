//! A selector: commands, keys, channels and databases. A request is permitted if one selector of its user permits all of it.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_redis::database::{DATABASES, DATABASES_MAX, Database};
use quorate_redis::pattern;

use super::command_set::{CommandSet, is_foreign, twin_of};
use crate::commands::categories::AclCategory;
use crate::commands::spec::{Flag, Spec};
use crate::commands::table;
use crate::parse::databases::database;
use crate::settings::dialect::database_count;

/// The most patterns and command rules of a selector. Each request is compared with them.
const RULES_MAX: usize = 4096;
/// The permissions of a key pattern.
const READ: u8 = 1;
const WRITE: u8 = 2;

pub(super) const SYNTAX: &str = "Syntax error";
const UNKNOWN: &str = "Unknown command or category name in ACL";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
    effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not \
    have any effect. Try 'resetchannels' to start with an empty list of channels";

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selector {
    commands: CommandSet,
    /// Commands that are permitted only with this first argument.
    first_arguments: Vec<(&'static str, String)>,
    /// The rules that give those two, from `+@all` or `-@all` on. They are stored, so a category has later commands too.
    command_rules: Vec<String>,
    /// None for all keys.
    keys: Option<Vec<(Bytes, u8)>>,
    /// None for all channels.
    channels: Option<Vec<Bytes>>,
    /// None for all databases.
    databases: Option<SortedSet<Database>>,
}

/// Where a rule comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Client,
    /// A later version may have stored it, so an unknown command is no error.
    Store,
}

/// What a selector does not permit. If several selectors refuse a request, the client is told the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Denial<'a> {
    /// A subcommand that is not in the table, for a user that may not run all that are.
    UnknownSubcommand,
    Database(u8),
    Command,
    Key(&'a [u8]),
    Channel(&'a [u8]),
    /// An option of `SORT` that may read any key.
    SortOption(&'static str),
}

impl Selector {
    /// A selector without commands and keys.
    pub(super) fn new(all_channels: bool) -> Self {
        Selector {
            commands: CommandSet::of([]),
            first_arguments: Vec::new(),
            command_rules: vec!["-@all".into()],
            keys: Some(Vec::new()),
            channels: (!all_channels).then(Vec::new),
            databases: None,
        }
    }

    pub(super) fn unrestricted() -> Self {
        let (commands, command_rules) = (CommandSet::all().clone(), vec!["+@all".into()]);
        Selector { commands, command_rules, keys: None, ..Selector::new(true) }
    }

    /// A selector from rules with spaces between them.
    pub(super) fn parse(
        text: &[u8],
        all_channels: bool,
        source: Source,
    ) -> Result<Self, &'static str> {
        let mut selector = Selector::new(all_channels);
        let mut rules = text.split(|byte| *byte == b' ').filter(|rule| !rule.is_empty());
        rules.try_for_each(|rule| selector.apply(rule, source)).map(|()| selector)
    }

    /// Applies one rule of `ACL SETUSER`.
    pub(super) fn apply(&mut self, rule: &[u8], source: Source) -> Result<(), &'static str> {
        if has_spaces(rule) {
            return Err(SYNTAX);
        }
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"allkeys" | b"~*", _) => self.keys = None,
            (b"resetkeys", _) => self.keys = Some(Vec::new()),
            (b"allchannels" | b"&*", _) => self.channels = None,
            (b"resetchannels", _) => self.channels = Some(Vec::new()),
            (b"alldbs", _) => self.databases = None,
            (b"resetdbs", _) => self.databases = Some(SortedSet::new()),
            (b"allcommands" | b"+@all", _) => self.reset_commands(Selector::unrestricted()),
            (b"nocommands" | b"-@all", _) => self.reset_commands(Selector::new(false)),
            ([b'd', b'b', b'=', list @ ..], _) => self.databases = Some(databases(list, source)?),
            (_, [b'~' | b'%', ..]) => self.add_keys(rule)?,
            (_, [b'&', pattern @ ..]) => {
                let channels = self.channels.as_mut().ok_or(AFTER_ALL_CHANNELS)?;
                if !channels.iter().any(|known| known == pattern) {
                    channels.push(Bytes::copy_from_slice(pattern));
                }
            }
            (lower @ [b'+' | b'-', ..], _) => {
                self.change_commands(str::from_utf8(lower).map_err(|_| UNKNOWN)?, source)?
            }
            _ => return Err(SYNTAX),
        }
        let patterns =
            self.keys.as_ref().map_or(0, Vec::len) + self.channels.as_ref().map_or(0, Vec::len);
        match patterns + self.command_rules.len() > RULES_MAX {
            true => Err("A selector has at most 4096 patterns and commands"),
            false => Ok(()),
        }
    }

    fn reset_commands(&mut self, Selector { commands, command_rules, .. }: Selector) {
        (self.commands, self.command_rules) = (commands, command_rules);
        self.first_arguments.clear();
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        let keys = self.keys.as_mut().ok_or(AFTER_ALL_KEYS)?;
        let mut parts = rule.splitn(2, |byte| *byte == b'~');
        let (prefix, pattern) =
            (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let permissions = match prefix {
            [] => READ | WRITE,
            [_] => return Err(SYNTAX),
            [_, letters @ ..] => letters.iter().try_fold(0, |known, letter| match letter {
                b'r' | b'R' => Ok(known | READ),
                b'w' | b'W' => Ok(known | WRITE),
                _ => Err(SYNTAX),
            })?,
        };
        match keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known |= permissions,
            None => keys.push((Bytes::copy_from_slice(pattern), permissions)),
        }
        Ok(())
    }

    /// `rule` is in lower case, and begins with `+` or `-`.
    fn change_commands(&mut self, rule: &str, source: Source) -> Result<(), &'static str> {
        let (adds, name) = (rule.starts_with('+'), &rule[1..]);
        let category = name.strip_prefix('@').and_then(|name| AclCategory::named(name.as_bytes()));
        let before_bar = name.rsplit_once('|').and_then(|(command, argument)| {
            Some((table::find_full(command.as_bytes())?, argument))
        });
        match (category, table::find_full(name.as_bytes()), before_bar) {
            (Some(category), ..) => self.change_set(CommandSet::of_category(category), adds),
            (_, Some(spec), _) => {
                let twin = twin_of(spec.name).filter(|_| !adds);
                self.change_set(&CommandSet::of([spec].into_iter().chain(twin)), adds);
            }
            _ if is_foreign(name) => {}
            (.., Some((spec, _))) if adds && spec.container().is_some() => {
                return Err("Allowing first-arg of a subcommand is not supported");
            }
            (.., Some((_, ""))) if adds => return Err(SYNTAX),
            (.., Some((spec, argument))) if adds && spec.subcommands().next().is_none() => {
                self.first_arguments.retain(|it| (it.0, it.1.as_str()) != (spec.name, argument));
                self.first_arguments.push((spec.name, argument.to_owned()));
            }
            _ if source == Source::Store => {}
            _ => return Err(UNKNOWN),
        }
        let is_replaced = |earlier: &str| {
            earlier[1..]
                .strip_prefix(name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.command_rules.retain(|earlier| !is_replaced(earlier));
        self.command_rules.push(rule.to_owned());
        Ok(())
    }

    fn change_set(&mut self, commands: &CommandSet, adds: bool) {
        self.commands.change(commands, adds);
        let is_changed =
            |name: &str| table::find(name.as_bytes()).is_some_and(|it| commands.has(it));
        self.first_arguments.retain(|(name, _)| !is_changed(name));
    }

    /// The rules that make it of any other selector, except for that one's keys.
    pub(super) fn rules(&self) -> Vec<Bytes> {
        let reset = self.channels.as_ref().map(|_| Bytes::from_static(b"resetchannels"));
        let databases = Some(self.database_rule()).filter(|it| !it.is_empty());
        let databases = databases.unwrap_or_else(|| "resetdbs".into());
        let channels = reset.into_iter().chain(self.channel_rules());
        let rest = std::iter::once(databases).chain(self.command_rules());
        self.key_rules().into_iter().chain(channels).chain(rest).collect()
    }

    pub(crate) fn command_rules(&self) -> Vec<Bytes> {
        self.command_rules.iter().cloned().map(Bytes::from).collect()
    }

    pub(crate) fn key_rules(&self) -> Vec<Bytes> {
        let last = self.keys.as_ref().and_then(|keys| keys.last()).map(|(pattern, _)| pattern);
        let rule = |(pattern, permissions): &(Bytes, u8)| {
            let prefix: &[u8] = match *permissions {
                READ => b"%R~",
                WRITE => b"%W~",
                // No pattern may follow `~*`, so the rules could not be read back.
                _ if pattern == "*" && Some(pattern) != last => b"%RW~",
                _ => b"~",
            };
            Bytes::from([prefix, pattern].concat())
        };
        self.keys.as_ref().map_or(vec!["~*".into()], |keys| keys.iter().map(rule).collect())
    }

    pub(crate) fn channel_rules(&self) -> Vec<Bytes> {
        let rule = |pattern: &Bytes| Bytes::from([b"&", &pattern[..]].concat());
        self.channels.as_ref().map_or(vec!["&*".into()], |it| it.iter().map(rule).collect())
    }

    /// Empty if it has no database.
    pub(crate) fn database_rule(&self) -> Bytes {
        let Some(own) = &self.databases else { return "alldbs".into() };
        let numbers: Vec<String> = own.iter().map(Database::to_string).collect();
        if own.is_empty() { Bytes::new() } else { format!("db={}", numbers.join(",")).into() }
    }

    /// Whether it permits all that another does. It may say no if the two only spell the same differently.
    pub(super) fn includes(&self, other: &Selector) -> bool {
        let has_argument = |entry: &(&'static str, String)| {
            self.first_arguments.contains(entry)
                || table::find(entry.0.as_bytes()).is_some_and(|spec| self.commands.has(spec))
        };
        let has_keys = match (&self.keys, &other.keys) {
            (None, _) => true,
            (Some(_), None) => self.has_all_keys(READ | WRITE),
            (Some(own), Some(others)) if own.starts_with(others) => true,
            (Some(own), Some(others)) => others.iter().all(|(pattern, needs)| {
                own.iter().any(|(it, has)| (it == pattern || it == "*") && has & needs == *needs)
            }),
        };
        let has_channels = self.channels.as_ref().is_none_or(|own| {
            other.channels.as_ref().is_some_and(|others| {
                own.starts_with(others) || others.iter().all(|it| own.contains(it))
            })
        });
        self.commands.includes(&other.commands)
            && other.first_arguments.iter().all(has_argument)
            && has_keys
            && has_channels
            && self
                .lacking_database(
                    other
                        .databases
                        .as_ref()
                        .map_or_else(all_databases, |it| it.iter().copied().collect()),
                )
                .is_none()
    }

    /// Checks a request whose length the command [takes](Spec::takes).
    pub(super) fn check<'a>(
        &self,
        command: &'static Spec,
        words: &'a [Bytes],
        database: Database,
    ) -> Result<(), Denial<'a>> {
        let spec = command.resolve(words);
        if self.databases.is_some()
            && let Some(number) = self.lacking_database(databases_of(spec, words, database))
        {
            return Err(Denial::Database(number));
        }
        self.check_command(spec, words)?;
        if self.keys.is_some() {
            self.check_keys(command, words)?;
        }
        let (Some(own), Some(channels)) = (&self.channels, spec.channels_in(words)) else {
            return Ok(());
        };
        // A pattern of the client must be one of the user's: whether it matches more than they do is hard to tell.
        let permits = |name: &Bytes| match channels.are_patterns {
            true => own.contains(name),
            false => own.iter().any(|it| pattern::matches(it, name)),
        };
        channels
            .names
            .iter()
            .find(|name| !permits(name))
            .map_or(Ok(()), |it| Err(Denial::Channel(it)))
    }

    fn check_command(&self, spec: &'static Spec, words: &[Bytes]) -> Result<(), Denial<'static>> {
        if words.len() > 1 && spec.subcommands().next().is_some() {
            let has_all = self.commands.includes(&CommandSet::of([spec]));
            return if has_all { Ok(()) } else { Err(Denial::UnknownSubcommand) };
        }
        let is_first = |(name, argument): &(&str, String)| {
            *name == spec.name
                && words.get(1).is_some_and(|it| it.eq_ignore_ascii_case(argument.as_bytes()))
        };
        let is_permitted = match spec.name {
            // It carries any commands that write.
            "import" => self.commands.includes(CommandSet::of_category(AclCategory::Write)),
            _ => {
                self.commands.has(spec)
                    || spec.is(Flag::NoAuth)
                    || self.first_arguments.iter().any(is_first)
            }
        };
        if is_permitted { Ok(()) } else { Err(Denial::Command) }
    }

    fn check_keys<'a>(&self, command: &'static Spec, words: &'a [Bytes]) -> Result<(), Denial<'a>> {
        for used in command.key_uses(words) {
            let read = if used.needs_read() { READ } else { 0 };
            if !self.has_key(used.key, if used.needs_write() { read | WRITE } else { read }) {
                return Err(Denial::Key(used.key));
            }
        }
        match command.name {
            "import" if !self.has_all_keys(READ | WRITE) => Err(Denial::Key(b"*")),
            "sync" | "psync" if !self.has_all_keys(READ) => Err(Denial::Key(b"*")),
            "sort" | "sort_ro" if !self.has_all_keys(READ) => {
                option_with_pattern(&words[2..]).map_or(Ok(()), |it| Err(Denial::SortOption(it)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.has_key(key, READ)
    }

    /// Whether it may read every key with a prefix, of any type and in any database.
    pub(super) fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        // A pattern that ends with a wildcard also matches all that is longer than a match.
        let is_open =
            |it: &Bytes| it.ends_with(b"*") && !it.contains(&b'[') && !it.ends_with(b"\\*");
        let covers = |(it, has): &(Bytes, u8)| {
            has & READ != 0 && is_open(it) && pattern::matches(it, prefix)
        };
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(covers))
            && table::find(b"dump").is_some_and(|spec| self.commands.has(spec))
            && self.lacking_database(all_databases()).is_none()
    }

    fn has_key(&self, key: &[u8], needs: u8) -> bool {
        let permits = |(it, has): &(Bytes, u8)| has & needs == needs && pattern::matches(it, key);
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(permits))
    }

    fn has_all_keys(&self, needs: u8) -> bool {
        let permits = |(it, has): &(Bytes, u8)| has & needs == needs && it == "*";
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(permits))
    }

    fn lacking_database(&self, needed: Vec<Database>) -> Option<u8> {
        let own = self.databases.as_ref()?;
        needed.into_iter().filter(|it| !own.contains(it)).min().map(Database::number)
    }
}

/// Whether a name or a rule could not be read back from a line of an ACL file.
pub(super) fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b))
}

/// Whether a stored rule, or a selector in parentheses, names a database that members below feature level 19 refuse.
pub(super) fn names_further_database(rule: &[u8]) -> bool {
    let mut lists =
        rule.split(|byte| b"( )".contains(byte)).filter_map(|it| it.strip_prefix(b"db="));
    lists.any(|list| {
        databases(list, Source::Store).is_ok_and(|all| all.iter().any(|it| it.is_further()))
    })
}

fn all_databases() -> Vec<Database> {
    Database::all().take(database_count().max(DATABASES)).collect()
}

/// Reads a list such as `0,2`. A node with more databases may have stored it.
fn databases(list: &[u8], source: Source) -> Result<SortedSet<Database>, &'static str> {
    let count =
        if source == Source::Store { DATABASES_MAX } else { database_count().max(DATABASES) };
    let mut all = SortedSet::new();
    for number in list.split(|byte| *byte == b',') {
        let number: i64 =
            str::from_utf8(number).ok().and_then(|it| it.parse().ok()).ok_or(SYNTAX)?;
        let found = Database::new(number).filter(|it| usize::from(it.number()) < count);
        all.insert(found.ok_or("The provided database ID is out of range")?);
    }
    Ok(all)
}

/// The databases that a request uses. A word that is no database counts for none: the parser refuses it.
fn databases_of(spec: &Spec, words: &[Bytes], selected: Database) -> Vec<Database> {
    let parsed = |word: &Bytes| database(word).ok();
    let on_data = [AclCategory::Keyspace, AclCategory::Read, AclCategory::Write];
    match (spec.name, words) {
        ("flushall" | "import" | "sync" | "psync" | "monitor", _) => all_databases(),
        ("select" | "swapdb", [_, numbers @ ..]) => numbers.iter().filter_map(parsed).collect(),
        ("move", [_, _, number]) => parsed(number).into_iter().chain([selected]).collect(),
        ("copy", [_, _, _, options @ ..]) => {
            let named = options.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"db"));
            named.filter_map(|pair| parsed(&pair[1])).chain([selected]).collect()
        }
        ("watch" | "cluster|getkeysinslot" | "cluster|countkeysinslot", _) => vec![selected],
        _ if on_data.into_iter().any(|it| CommandSet::of_category(it).has(spec)) => vec![selected],
        _ => Vec::new(),
    }
}

/// The first option of a `SORT` that forms the names of other keys.
fn option_with_pattern(options: &[Bytes]) -> Option<&'static str> {
    let mut words = options.iter();
    while let Some(word) = words.next() {
        let known =
            ["BY", "GET", "STORE"].into_iter().find(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        if let Some(option) = known
            && words.next()?.contains(&b'*')
            && option != "STORE"
        {
            return Some(option);
        }
    }
    None
}
