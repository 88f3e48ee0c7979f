//! One entry of the command table.

use bytes::Bytes;
use quorate_redis::StoreLevel;
use quorate_redis::number::parse_integer;

use super::subcommands::Container;
use crate::operation::{Blocking, Control, Local, Operation, Walk};
use crate::parse::stream::reads;
use crate::parse::words::{Parsed, Request, wrong_arity};
use crate::resp::value::{ErrorText, Value};

/// Everything that is known of a command or a subcommand before its arguments are read.
pub(crate) struct Spec {
    /// In lower case. That of a subcommand is like `client|list`.
    pub(crate) name: &'static str,
    /// How many words a request has, with the name. A negative number is the least.
    pub(crate) arity: i64,
    pub(crate) flags: &'static [Flag],
    pub(crate) keys: Keys,
    pub(crate) category: Category,
    /// The feature level of its simplest form. An option may need a higher one: see [`quorate_redis::Command::level`].
    pub(crate) level: StoreLevel,
    pub(crate) parser: Parser,
    /// What it does, or why it is refused.
    pub(crate) summary: &'static str,
}

/// How a request becomes an [`Operation`].
#[derive(Clone, Copy)]
pub(crate) enum Parser {
    Keyed(fn(&Request) -> Parsed),
    Blocking(fn(&Request) -> Parsed<Blocking>),
    Walk(fn(&Request) -> Parsed<Walk>),
    Reply(fn(&Request) -> Parsed<Value>),
    /// The arguments decide the kind of operation.
    Mixed(fn(&Request) -> Parsed<Operation>),
    Session(Local),
    Transaction(Control),
    Refused,
}

/// Which words of a request are keys. The name is word 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    None,
    /// Word 1.
    First,
    /// The first key, the last key, and the step between keys. A negative position counts from the end.
    Range(i64, i64, i64),
    /// The position of the number of keys, and the step between the keys that follow it.
    Counted(usize, usize),
    /// A destination, then the number of sources, then the sources.
    FirstAndCounted,
    /// Word 1, and the word after the last `STORE` or `STOREDIST`.
    FirstAndStore,
    /// Word 2, after a subcommand.
    OfSubcommand,
    /// The first half of the words after `STREAMS`.
    Streams,
}

/// A flag that `COMMAND` reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flag {
    Admin,
    AllowBusy,
    Asking,
    Blocking,
    DenyOom,
    Fast,
    Loading,
    MovableKeys,
    NoAsyncLoading,
    NoAuth,
    NoMandatoryKeys,
    NoMulti,
    NoScript,
    PubSub,
    ReadOnly,
    SkipMonitor,
    SkipSlowlog,
    Stale,
    Write,
}

/// The group of a command in `COMMAND DOCS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Category {
    Bitmap,
    Cluster,
    Connection,
    Generic,
    Geo,
    Hash,
    HyperLogLog,
    List,
    PubSub,
    Quorate,
    Scripting,
    Server,
    Set,
    SortedSet,
    Stream,
    String,
    Transactions,
}

impl Spec {
    /// Whether a request may have so many strings.
    pub(crate) fn takes(&self, strings: usize) -> bool {
        let strings = strings as i64;
        if self.arity < 0 { strings >= -self.arity } else { strings == self.arity }
    }

    pub(crate) fn is(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    pub(crate) fn is_covered(&self) -> bool {
        !matches!(self.parser, Parser::Refused)
    }

    /// Whether it calls a script or a function.
    pub(crate) fn is_call(&self) -> bool {
        matches!(self.parser, Parser::Session(Local::Call))
    }

    /// The subcommands, if it is a container.
    pub(crate) fn subcommands(&self) -> impl Iterator<Item = &'static Spec> + use<> {
        Container::of(self).into_iter().flat_map(|container| &container.subcommands)
    }

    /// The name of the command that a subcommand belongs to.
    pub(crate) fn container(&self) -> Option<&'static str> {
        self.name.split_once('|').map(|(container, _)| container)
    }

    /// The subcommand that a request names, or else the command itself.
    pub(crate) fn resolve(&'static self, words: &[Bytes]) -> &'static Spec {
        Container::of(self).and_then(|container| container.find(words.get(1)?)).unwrap_or(self)
    }

    /// The error for a command that is not covered.
    pub(crate) fn refusal(&self) -> ErrorText {
        format!("ERR {} is refused: {}", self.name.to_uppercase(), self.summary).into()
    }

    /// Parses a request whose length the command [takes](Spec::takes).
    pub(crate) fn parse(&self, words: &[Bytes]) -> Parsed<Operation> {
        if let Some(container) = Container::of(self)
            && let [_, word, rest @ ..] = words
            && word.eq_ignore_ascii_case(b"help")
        {
            return match rest {
                [] => Ok(Operation::Reply(container.help())),
                _ => Err(wrong_arity(&format!("{}|help", self.name))),
            };
        }
        let request = Request { name: self.name, words };
        match self.parser {
            Parser::Keyed(parse) => parse(&request).map(Operation::Keyed),
            Parser::Blocking(parse) => parse(&request).map(Operation::Blocking),
            Parser::Walk(parse) => parse(&request).map(Operation::Walk),
            Parser::Reply(parse) => parse(&request).map(Operation::Reply),
            Parser::Mixed(parse) => parse(&request),
            Parser::Session(local) => Ok(Operation::Local(local)),
            Parser::Transaction(control) => Ok(Operation::Transaction(control)),
            Parser::Refused => Err(self.refusal()),
        }
    }

    /// Whether such a request has as many keys as it says.
    pub(super) fn has_stated_keys(&self, words: &[Bytes]) -> bool {
        let (at, step) = match self.keys {
            Keys::Counted(at, step) => (at, step),
            Keys::FirstAndCounted => (2, 1),
            _ => return true,
        };
        let room = words[at + 1..].len().div_ceil(step) as i64;
        parse_integer(&words[at]).is_some_and(|count| (1..=room).contains(&count))
    }

    /// The keys in such a request. Its other arguments may be invalid.
    pub(crate) fn keys_in<'a>(&self, words: &'a [Bytes]) -> Vec<&'a Bytes> {
        let first = words.get(1).into_iter();
        let counted = |at: usize, step| {
            let count = parse_integer(&words[at]).and_then(|count| usize::try_from(count).ok());
            words[at + 1..].iter().step_by(step).take(count.unwrap_or(0))
        };
        match self.keys {
            Keys::None => Vec::new(),
            Keys::First => first.collect(),
            Keys::Range(first, last, step) => {
                let last = if last < 0 { words.len() as i64 + last } else { last };
                (first..=last)
                    .step_by(step as usize)
                    .filter_map(|at| words.get(at as usize))
                    .collect()
            }
            Keys::Counted(at, step) => counted(at, step).collect(),
            Keys::FirstAndCounted => first.chain(counted(2, 1)).collect(),
            Keys::FirstAndStore => {
                first.chain(destination(&words[self.arity.unsigned_abs() as usize..])).collect()
            }
            Keys::OfSubcommand => words.get(2).into_iter().collect(),
            Keys::Streams => reads::keys_in(self.name, words).iter().collect(),
        }
    }
}

impl Keys {
    /// The keys at fixed positions, as `COMMAND` reports them: first, last and step.
    pub(super) fn fixed(self) -> [i64; 3] {
        match self {
            Keys::None | Keys::Counted(..) | Keys::Streams => [0; 3],
            Keys::OfSubcommand => [2, 2, 1],
            Keys::First | Keys::FirstAndCounted | Keys::FirstAndStore => [1; 3],
            Keys::Range(first, last, step) => [first, last, step],
        }
    }
}

impl Flag {
    pub(super) fn name(self) -> &'static str {
        match self {
            Flag::Admin => "admin",
            Flag::AllowBusy => "allow_busy",
            Flag::Asking => "asking",
            Flag::Blocking => "blocking",
            Flag::DenyOom => "denyoom",
            Flag::Fast => "fast",
            Flag::Loading => "loading",
            Flag::MovableKeys => "movablekeys",
            Flag::NoAsyncLoading => "no_async_loading",
            Flag::NoAuth => "no_auth",
            Flag::NoMandatoryKeys => "no_mandatory_keys",
            Flag::NoMulti => "no_multi",
            Flag::NoScript => "noscript",
            Flag::PubSub => "pubsub",
            Flag::ReadOnly => "readonly",
            Flag::SkipMonitor => "skip_monitor",
            Flag::SkipSlowlog => "skip_slowlog",
            Flag::Stale => "stale",
            Flag::Write => "write",
        }
    }
}

impl Category {
    pub(super) fn name(self) -> &'static str {
        match self {
            Category::Bitmap => "bitmap",
            Category::Cluster => "cluster",
            Category::Connection => "connection",
            Category::Generic => "generic",
            Category::Geo => "geo",
            Category::Hash => "hash",
            Category::HyperLogLog => "hyperloglog",
            Category::List => "list",
            Category::PubSub => "pubsub",
            Category::Quorate => "quorate",
            Category::Scripting => "scripting",
            Category::Server => "server",
            Category::Set => "set",
            Category::SortedSet => "sorted-set",
            Category::Stream => "stream",
            Category::String => "string",
            Category::Transactions => "transactions",
        }
    }
}

/// The key after the last `STORE` or `STOREDIST`. The argument of an option is skipped, since it may be spelled like one.
fn destination(options: &[Bytes]) -> Option<&Bytes> {
    let (mut words, mut destination) = (options.iter(), None);
    while let Some(word) = words.next() {
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        if is("store") || is("storedist") {
            destination = words.next().or(destination);
        } else if is("by") || is("get") {
            words.next();
        }
    }
    destination
}
