//! Turns a parsed command with eventual keys into commands on single keys, or says why it is refused.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_redis::Command;
use quorate_redis::collection::{Collection, HashAction, Named, Part};
use quorate_redis::command::{ExpireCondition, Expiry, Kind, Set, SetCondition};
use quorate_redis::reserved::Prefixes;
use quorate_redis_eventual::machine::{self, Command as OnKey, Type};

use crate::answer::Form;
use crate::commands::spec::{Category, Flag, Spec};
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

const CONDITION: &str =
    "its effect depends on the present value, and that needs agreement between the replicas";
const EXPIRY: &str = "an expiry needs agreement between the replicas on the time";
const NOT_ALLOWED: &str =
    "an expiry needs agreement between the replicas on the time; allow it with EVENTUAL.ALTER";
const OTHER_TYPE: &str =
    "only strings, counters, sets and hashes can merge without agreement between the replicas";
const NOT_BUILT: &str = "it is not built for them; read the whole value instead";
const SCRIPT: &str = "a script needs agreement between the replicas";
const MIXED: &str = "it cannot set them atomically with other keys; send two commands";
const OTHER_DATABASE: &str = "they are only in database 0";

/// What a command does with eventual keys.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) parts: Vec<(Bytes, OnKey)>,
    /// What it does with its other keys. That comes first.
    pub(crate) others: Option<Keyed>,
    pub(super) shape: Shape,
    pub(super) form: Form,
}

/// How the reply follows from those to the parts.
#[derive(Debug)]
pub(super) enum Shape {
    /// It is that to the last part.
    Plain,
    /// The length of a string.
    Length,
    /// So much of all fields.
    Fields(Part),
    /// The elements of a page that match a pattern.
    Page(Type, Option<Bytes>),
    /// How many keys were there.
    Count,
    /// A string for each key of the command, of which these are eventual.
    Strings(Vec<bool>),
}

impl Plan {
    /// The plan for a command that names a key under one of the prefixes. Only keys under `expiring` may expire.
    pub(crate) fn of(
        spec: &Spec,
        keyed: &Keyed,
        prefixes: &Prefixes,
        expiring: &Prefixes,
    ) -> Result<Plan, ErrorText> {
        let (command, form) = (&keyed.command, keyed.form);
        let plan = match command {
            Command::InDatabase(..) => Err(OTHER_DATABASE),
            Command::GetMany { keys } | Command::Exists { keys } | Command::Delete { keys } => {
                Ok(on_keys(command, keys, prefixes, form))
            }
            Command::SetMany { pairs, only_if_none_exists: false }
                if pairs.iter().all(|(key, _)| prefixes.contains(key)) =>
            {
                // Of two values for one key, the later counts.
                let pairs: SortedMap<_, _> = pairs.iter().cloned().collect();
                let parts =
                    pairs.into_iter().map(|(key, value)| (key, OnKey::Set(value))).collect();
                Ok(Plan { parts, others: None, shape: Shape::Plain, form })
            }
            Command::SetMany { only_if_none_exists: false, .. } => Err(MIXED),
            _ => match on_one_key(command) {
                Some((key, part, _)) if part.needs_expiry() && !expiring.contains(key) => {
                    Err(NOT_ALLOWED)
                }
                Some((key, part, shape)) => {
                    Ok(Plan { parts: vec![(key.clone(), part)], others: None, shape, form })
                }
                None if matches!(command, Command::Expire { key, .. } if expiring.contains(key)) => {
                    Err(CONDITION)
                }
                None => Err(why_refused(spec, command)),
            },
        };
        plan.map_err(|why| refusal(spec, why))
    }

    /// The eventual keys.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.parts.iter().map(|(key, _)| key)
    }

    pub(crate) fn is_write(&self) -> bool {
        self.parts.first().is_some_and(|(_, part)| part.is_write())
    }

    /// Its key, if it writes one and uses no other.
    pub(crate) fn only_written_key(&self) -> Option<&Bytes> {
        let [(key, part)] = &self.parts[..] else { return None };
        (part.is_write() && self.others.is_none()).then_some(key)
    }
}

/// The error for a command that cannot be executed on eventual keys.
pub(crate) fn refusal(spec: &Spec, why: &str) -> ErrorText {
    format!("ERR this {} is refused for eventual keys: {why}", spec.name.to_uppercase()).into()
}

/// `MGET`, `EXISTS` or `DEL`.
fn on_keys(command: &Command, keys: &[Bytes], prefixes: &Prefixes, form: Form) -> Plan {
    let (mut own, rest): (Vec<Bytes>, Vec<Bytes>) =
        keys.iter().cloned().partition(|key| prefixes.contains(key));
    let has_others = !rest.is_empty();
    let (part, others, shape) = match command {
        Command::GetMany { .. } => {
            let places = keys.iter().map(|key| prefixes.contains(key)).collect();
            (OnKey::Get, Command::GetMany { keys: rest }, Shape::Strings(places))
        }
        Command::Exists { .. } => (OnKey::Type, Command::Exists { keys: rest }, Shape::Count),
        _ => {
            // A key that is named twice is deleted once.
            own = SortedSet::from_iter(own).into_iter().collect();
            (OnKey::Delete, Command::Delete { keys: rest }, Shape::Count)
        }
    };
    let parts = own.into_iter().map(|key| (key, part.clone())).collect();
    Plan { parts, others: has_others.then(|| Keyed::split(others)), shape, form }
}

fn on_one_key(command: &Command) -> Option<(&Bytes, OnKey, Shape)> {
    Some(match command {
        Command::Get { key } => (key, OnKey::Get, Shape::Plain),
        Command::Length { key } => (key, OnKey::Get, Shape::Length),
        Command::Type { key } => (key, OnKey::Type, Shape::Plain),
        Command::TimeLeft { key } => (key, OnKey::TimeLeft, Shape::Plain),
        Command::ExpiryTime { key } => (key, OnKey::ExpiryTime, Shape::Plain),
        Command::Expire { key, expiry, condition } if *condition == ExpireCondition::default() => {
            (key, OnKey::Expire(new_expiry(*expiry)?), Shape::Plain)
        }
        Command::GetAndExpire { key, expiry } => {
            (key, new_expiry(*expiry).map_or(OnKey::Get, OnKey::GetExpiring), Shape::Plain)
        }
        Command::Increment { key, by } => (key, OnKey::Increment(*by), Shape::Plain),
        Command::Set(Set {
            key,
            value,
            expiry,
            condition: SetCondition::Always,
            gives_old: false,
        }) => match expiry {
            Expiry::Never => (key, OnKey::Set(value.clone()), Shape::Plain),
            _ => (key, OnKey::SetExpiring(value.clone(), new_expiry(*expiry)), Shape::Plain),
        },
        Command::Collection(Collection::Add { key, members }) => {
            (key, OnKey::SetAdd(members.clone()), Shape::Plain)
        }
        Command::Collection(Collection::Hash {
            key,
            action: HashAction::Set { fields, only_if_missing: false },
        }) => (key, OnKey::HashSet(fields.clone()), Shape::Plain),
        Command::Collection(Collection::Hash {
            key,
            action: HashAction::Increment { field, by },
        }) => (key, OnKey::HashIncrement(field.clone(), *by), Shape::Plain),
        Command::Collection(Collection::Named { kind, key, action }) => {
            let (part, shape) = on_elements(*kind, action)?;
            (key, part, shape)
        }
        _ => return None,
    })
}

/// None if the key keeps its deadline.
fn new_expiry(expiry: Expiry) -> Option<machine::Expiry> {
    match expiry {
        Expiry::Keep => None,
        Expiry::Never => Some(machine::Expiry::Never),
        Expiry::In(ms) => Some(machine::Expiry::In(ms)),
        Expiry::At(time) => Some(machine::Expiry::At(time)),
    }
}

fn on_elements(kind: Kind, action: &Named) -> Option<(OnKey, Shape)> {
    Some(match (kind, action) {
        (Kind::Set, Named::Length) => (OnKey::SetLength, Shape::Plain),
        (Kind::Set, Named::Get { names }) => (OnKey::SetContains(names.clone()), Shape::Plain),
        (Kind::Set, Named::Remove { names }) => (OnKey::SetRemove(names.clone()), Shape::Plain),
        (Kind::Set, Named::All { .. }) => (OnKey::SetMembers, Shape::Plain),
        (Kind::Hash, Named::Length) => (OnKey::HashLength, Shape::Plain),
        (Kind::Hash, Named::Get { names }) => (OnKey::HashGet(names.clone()), Shape::Plain),
        (Kind::Hash, Named::Remove { names }) => (OnKey::HashRemove(names.clone()), Shape::Plain),
        (Kind::Hash, Named::All { part: Part::Names }) => (OnKey::HashNames, Shape::Plain),
        (Kind::Hash, Named::All { part }) => (OnKey::HashGetAll, Shape::Fields(*part)),
        (Kind::Set | Kind::Hash, Named::Page { from, limit, pattern }) => {
            let of = if kind == Kind::Set { Type::Set } else { Type::Hash };
            let cursor = u32::try_from(*from).unwrap_or(u32::MAX);
            (OnKey::Page { of, cursor, count: *limit }, Shape::Page(of, pattern.clone()))
        }
        _ => return None,
    })
}

fn why_refused(spec: &Spec, command: &Command) -> &'static str {
    let has_expiry = match command {
        Command::Set(_) => false,
        _ if spec.is(Flag::ReadOnly) => false,
        _ => ["expire", "persist", "getex", "setex"].iter().any(|word| spec.name.contains(word)),
    };
    match spec.category {
        Category::Scripting => SCRIPT,
        _ if has_expiry => EXPIRY,
        Category::Generic
        | Category::Hash
        | Category::Server
        | Category::Set
        | Category::String => match spec.name {
            _ if spec.is(Flag::ReadOnly) => NOT_BUILT,
            "memory" | "object" => "it is not built for them",
            "incrbyfloat" | "hincrbyfloat" => {
                "only integers merge exactly; count in a smaller unit"
            }
            _ => CONDITION,
        },
        _ => OTHER_TYPE,
    }
}
