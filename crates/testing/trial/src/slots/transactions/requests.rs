//! Draws transactions, and translates between actions and Redis commands.

use std::iter::repeat_n;
use std::ops::Range;

use bytes::Bytes;
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::database::Database;
use quorate_redis::{Command, Refusal, Reply};
use quorate_sim::Rng;

use super::model::{ACCOUNTS, Action, KEYS, Key, LISTS, NO_SUCH_KEY, Output, SESSIONS, SPARE};
use super::script;

/// Of three equal shards, key `n` is in shard `n % 3`. The operator splits shards between these tags.
const TAGS: [&str; 6] = ["b", "c", "a", "f", "g", "d"];
/// The first key in the second database.
const SECOND_DATABASE: Key = 10;
/// More commands than one entry applies, and more bytes than one entry prepares.
const BULK_COMMANDS: i64 = 21_000;
const BULK_BYTES: usize = 1 << 20;

/// What a client wants. A request that writes also pushes a token of its own, which shows in the end whether it has happened.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) actions: Vec<Action>,
    pub(super) form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// A single command, or `MULTI`.
    Plain,
    /// The same, through the coordinator even if it has only one shard.
    Coordinated,
    /// The client watches and reads the accounts, and computes their balances.
    Watched,
    /// A script that declares the keys of its first so many actions.
    Script { declared: usize, is_slow: bool },
}

impl Request {
    pub(super) fn read_all() -> Self {
        Request { actions: (0..KEYS).map(Action::Read).collect(), form: Form::Plain }
    }

    /// A request whose token goes to one of `lists`.
    pub(super) fn draw(rng: &mut Rng, token: i64, lists: Range<Key>) -> Self {
        use Action::{Add, Expiring, Move, Persist, Push, Read, Rename};
        let mut key = |keys: Range<Key>| keys.start + rng.below(keys.len() as u64) as Key;
        let (push, any, session) = (Push(key(lists), token), key(0..KEYS), key(SESSIONS));
        let ([one, other], [from, to]) = (pair(rng, LISTS), pair(rng, ACCOUNTS));
        let transfer = vec![Add(from, -token), Add(to, token), push];
        let actions = match rng.below(16) {
            0 => vec![Read(any)],
            1 => vec![Read(one), Read(other), Read(session)],
            2 => ACCOUNTS.map(Read).collect(),
            3 | 4 => vec![push],
            5 => vec![Read(any), push],
            6 | 7 => vec![push, Push(one, token), Read(other)],
            8 => vec![Move(one, other), push],
            9 => vec![Rename(one, SPARE), Rename(other, one), Rename(SPARE, other), push],
            10 => vec![Expiring { key: session, value: token, ttl_ms: 2 << rng.below(11) }, push],
            11 => vec![Persist(session), push],
            12 | 13 => transfer,
            _ => return Request { actions: transfer, form: Form::Watched },
        };
        let form = match rng.below(8) {
            0..4 => Form::Plain,
            4 => Form::Coordinated,
            choice => Form::Script {
                declared: 1 + rng.below(actions.len() as u64) as usize,
                is_slow: choice == 5,
            },
        };
        Request { actions, form }
    }

    pub(super) fn draw_large(rng: &mut Rng, token: i64) -> Self {
        let [from, to] = pair(rng, ACCOUNTS);
        let actions = vec![
            Action::AddInBulk(from, -BULK_COMMANDS),
            Action::AddInBulk(to, BULK_COMMANDS),
            Action::Push(LISTS.start + from % 3, token),
        ];
        Request { actions, form: Form::Coordinated }
    }

    pub(super) fn command(&self, versions: Vec<(Bytes, Option<Bytes>)>) -> Command {
        let mut commands: Vec<Command> = self.actions.iter().copied().flat_map(commands).collect();
        match self.form {
            Form::Script { declared, is_slow } => script::call(&commands, declared, is_slow),
            _ if commands.len() == 1 && versions.is_empty() => commands.remove(0),
            _ => Command::Guarded { versions, commands },
        }
    }

    /// None if the reply is not that of a committed request.
    pub(super) fn output(&self, reply: &Reply) -> Option<Output> {
        match reply {
            _ if self.actions.len() == 1 => Some(vec![numbers(reply)?]),
            Reply::List(replies) => {
                let mut replies = replies.iter();
                self.actions
                    .iter()
                    .map(|action| numbers(replies.nth(commands(*action).len() - 1)?))
                    .collect()
            }
            _ => None,
        }
    }
}

/// Two different keys.
fn pair(rng: &mut Rng, keys: Range<Key>) -> [Key; 2] {
    let count = keys.len() as u64;
    let first = rng.below(count);
    [first, (first + rng.within(1..count)) % count].map(|place| keys.start + place as Key)
}

pub(super) fn name(key: Key) -> Bytes {
    format!("{{{}}}tx{key}", TAGS[key % TAGS.len()]).into()
}

pub(super) fn database(key: Key) -> Database {
    Database::new(key >= SECOND_DATABASE).expect("there are two databases")
}

pub(in crate::slots) fn set(key: Bytes, value: i64, expiry: Expiry) -> Command {
    Command::Set(Set {
        key,
        value: value.to_string().into(),
        expiry,
        condition: SetCondition::Always,
        gives_old: false,
    })
}

/// The reply to the last of these commands is the action's output.
fn commands(action: Action) -> Vec<Command> {
    let list = |key, action| Command::Collection(Collection::List { key: name(key), action });
    let (key, command) = match action {
        Action::Read(key) if key <= SPARE => {
            (key, list(key, ListAction::Range { start: 0, end: -1 }))
        }
        Action::Read(key) => (key, Command::Get { key: name(key) }),
        Action::Push(key, token) => {
            let values = vec![token.to_string().into()];
            (key, list(key, ListAction::Push { values, to: End::Last, only_if_exists: false }))
        }
        Action::Move(key, to) => {
            let (from, to, end) = (name(key), name(to), End::Last);
            (key, Command::Collection(Collection::MoveItem { from, to, taken: end, put: end }))
        }
        Action::Rename(key, to) => {
            (key, Command::Rename { from: name(key), to: name(to), only_if_missing: false })
        }
        Action::Add(key, by) => (key, Command::Increment { key: name(key), by }),
        Action::Replace { key, new, .. } => (key, set(name(key), new, Expiry::Never)),
        Action::Expiring { key, value, ttl_ms } => (key, set(name(key), value, Expiry::In(ttl_ms))),
        Action::Persist(key) => {
            (key, Command::GetAndExpire { key: name(key), expiry: Expiry::Never })
        }
        Action::AddInBulk(key, by) => {
            let step = commands(Action::Add(key, by.signum())).remove(0);
            let mut all: Vec<Command> = repeat_n(step, by.unsigned_abs() as usize).collect();
            let padding = name(key + KEYS * TAGS.len());
            all.insert(
                1,
                Command::Append { key: padding.clone(), value: vec![0; BULK_BYTES].into() },
            );
            all.insert(2, Command::Delete { keys: vec![padding] });
            return all;
        }
    };
    vec![command.in_database(database(key))]
}

pub(super) fn numbers(reply: &Reply) -> Option<Vec<i64>> {
    Some(match reply {
        Reply::Done | Reply::Missing => Vec::new(),
        Reply::Integer(number) => vec![*number],
        Reply::Value(text) => vec![std::str::from_utf8(text).ok()?.parse().ok()?],
        Reply::List(replies) => replies.iter().map(numbers).collect::<Option<Vec<_>>>()?.concat(),
        Reply::Refused(Refusal::NoSuchKey) => vec![NO_SUCH_KEY],
        _ => return None,
    })
}
