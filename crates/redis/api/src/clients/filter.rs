//! The filters of `CLIENT LIST` and `CLIENT KILL`.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_redis::database::Database;

use super::{About, Client};
use crate::parse::words::{SYNTAX, integer, quoted};
use crate::resp::value::ErrorText;
use crate::settings::dialect;

/// The flags that Valkey knows. No client has some of them here.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

/// Selects the clients that pass all conditions.
#[derive(Default)]
pub(crate) struct Filter {
    /// By their names, and whether they are negated. As in Valkey, a repeated one replaces the earlier.
    conditions: SortedMap<(Vec<u8>, bool), Condition>,
    /// Whether `SKIPME` leaves the asking client out, if it is given.
    pub(crate) skips_me: Option<bool>,
}

enum Condition {
    Ids(SortedSet<u64>),
    /// Whether the client is a replica, and whether it is subscribed; none for a primary, which no client is.
    Type(Option<(bool, bool)>),
    Address(Bytes),
    LocalAddress(Bytes),
    Ip(Bytes),
    User(Bytes),
    Name(Bytes),
    Library(Bytes),
    LibraryVersion(Bytes),
    Database(Database),
    /// It has each of them.
    Flags(SortedSet<u8>),
    TakesRedirects,
    /// At least so many seconds.
    Age(u64),
    Idle(u64),
}

impl Filter {
    /// The filter for the client with one address.
    pub(crate) fn of_address(address: Bytes) -> Self {
        let conditions = [((b"addr".to_vec(), false), Condition::Address(address))].into();
        Filter { conditions, skips_me: Some(false) }
    }

    pub(crate) fn parse(
        mut words: &[Bytes],
        is_user: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, ErrorText> {
        let mut filter = Filter::default();
        while let [name, value, ..] = words {
            let name = name.to_ascii_lowercase();
            let (name, is_negated) =
                name.strip_prefix(b"not-").map_or((&name[..], false), |it| (it, true));
            let key = (name.to_vec(), is_negated);
            let mut taken = 2;
            match (name, is_negated) {
                (b"skipme", false) => filter.skips_me = Some(yes_or_no(value)?),
                (b"skipme" | b"maxage" | b"idle", true) => return Err(SYNTAX),
                (b"id", _) => {
                    let mut ids = match filter.conditions.remove(&key) {
                        Some(Condition::Ids(earlier)) => earlier,
                        _ => SortedSet::new(),
                    };
                    taken = 1;
                    for id in words[1..].iter().map_while(|word| integer(word).ok()) {
                        ids.insert(above_zero(id, "client-id")?);
                        taken += 1;
                    }
                    filter.conditions.insert(key, Condition::Ids(ids));
                }
                (b"user", _) if !is_user(value) => {
                    return Err(format!("ERR No such user '{}'", quoted(value)).into());
                }
                _ => {
                    filter.conditions.insert(key, Condition::parse(name, is_negated, value)?);
                }
            }
            words = &words[taken..];
        }
        if words.is_empty() { Ok(filter) } else { Err(SYNTAX) }
    }

    pub(crate) fn matches(&self, client: &Client) -> bool {
        let about = client.about();
        self.conditions.iter().all(|((_, is_negated), it)| it.holds(client, &about) != *is_negated)
    }
}

impl Condition {
    fn parse(name: &[u8], is_negated: bool, value: &Bytes) -> Result<Self, ErrorText> {
        let number = |what: &str| {
            integer(value).map_err(|_| format!("ERR {what} is not an integer or out of range"))
        };
        let unknown = |what: &str| {
            let filter =
                if is_negated { format!("NOT-{}", what.to_uppercase()) } else { "provided".into() };
            Err(format!("ERR Unknown {what} found in the {filter} filter: {}", quoted(value))
                .into())
        };
        let db = if is_negated { "NOT-DB" } else { "DB" };
        Ok(match name {
            b"type" => Condition::Type(match value.to_ascii_lowercase().as_slice() {
                b"normal" => Some((false, false)),
                b"pubsub" => Some((false, true)),
                b"replica" | b"slave" => Some((true, false)),
                b"master" | b"primary" => None,
                _ => return Err(format!("ERR Unknown client type '{}'", quoted(value)).into()),
            }),
            b"addr" => Condition::Address(value.clone()),
            b"laddr" => Condition::LocalAddress(value.clone()),
            b"ip" => Condition::Ip(value.clone()),
            b"user" => Condition::User(value.clone()),
            b"name" => Condition::Name(value.clone()),
            b"lib-name" => Condition::Library(value.clone()),
            b"lib-ver" => Condition::LibraryVersion(value.clone()),
            b"db" => Condition::Database(dialect::database(number(db)?).ok_or_else(|| {
                format!("ERR {db} number should be between 0 and {}", dialect::database_count() - 1)
            })?),
            b"flags" if !value.iter().all(|flag| FLAGS.contains(flag)) => return unknown("flags"),
            b"flags" => Condition::Flags(value.iter().copied().collect()),
            b"capa" if value.iter().any(|letter| *letter != b'r') => return unknown("capa"),
            b"capa" => Condition::TakesRedirects,
            b"maxage" => Condition::Age(above_zero(number("maxage")?, "maxage")?),
            b"idle" => Condition::Idle(above_zero(number("idle")?, "idle")?),
            _ => return Err(SYNTAX),
        })
    }

    fn holds(&self, client: &Client, about: &About) -> bool {
        // A client that has not said who it is has no name, not an empty one.
        let is = |own: &str, text: &Bytes| !own.is_empty() && text == own;
        match self {
            Condition::Ids(ids) => ids.contains(&client.id),
            Condition::Type(kind) => *kind == Some((about.is_replica, about.modes.is_subscribed())),
            Condition::Address(address) => is(client.address(), address),
            Condition::LocalAddress(address) => is(&client.endpoints.local_address, address),
            Condition::Ip(ip) => client
                .address()
                .rsplit_once(':')
                .is_some_and(|(host, _)| is(host.trim_matches(['[', ']']), ip)),
            Condition::User(user) => is(&about.user, user),
            Condition::Name(name) => is(&about.name, name),
            Condition::Library(name) => is(&about.library, name),
            Condition::LibraryVersion(version) => is(&about.library_version, version),
            Condition::Database(database) => about.database == *database,
            Condition::Flags(wanted) => {
                let flags = client.flags(about);
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Condition::TakesRedirects => about.takes_redirects,
            Condition::Age(seconds) => client.age().as_secs() >= *seconds,
            Condition::Idle(seconds) => about.last_seen.elapsed().as_secs() >= *seconds,
        }
    }
}

fn above_zero(number: i64, what: &str) -> Result<u64, ErrorText> {
    let number = u64::try_from(number).ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("ERR {what} should be greater than 0").into())
}

fn yes_or_no(word: &[u8]) -> Result<bool, ErrorText> {
    match word.to_ascii_lowercase().as_slice() {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err(SYNTAX),
    }
}
