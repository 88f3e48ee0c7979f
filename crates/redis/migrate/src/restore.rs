//! Restores the keys with one prefix from the states of a backup into a running cluster.

use bytes::Bytes;
use quorate_command::counted;
use quorate_core::SortedSet;
use quorate_engine::{AnyEngine, Engine};
use quorate_eventual::{LiveElement, Type, visit_live};
use quorate_rdb::Element;
use quorate_rdb::read::{Key, Payload};
use quorate_redis::command::{Scan, UnixMillis};
use quorate_redis::cross_shard::Record;
use quorate_redis::database::Database;
use quorate_redis::dump::Dump;
use quorate_redis::large::LARGE_TOTAL_BYTES_MAX;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store};
use quorate_resp_client::{RespValue, Words, number};
use quorate_terminal::{Progress, print};

use crate::error::MigrateError;
use crate::shown;
use crate::snapshot::Loader;
use crate::target::{Target, page, refused};

const PAGE_KEYS: u32 = 1000;
/// How many bytes of eventual keys are sent together.
const PIPELINE_BYTES: usize = 64 << 10;

/// The restore of one prefix, in all databases.
pub struct PrefixRestore {
    /// The prefix in the backup.
    pub from: Bytes,
    /// The prefix that takes its place.
    pub to: Bytes,
    /// Whether the cluster may have keys with the new prefix.
    pub replaces: bool,
}

/// The Redis keys of a backup.
pub struct SavedKeys {
    /// All shards.
    pub shards: Vec<AnyEngine>,
    /// The merged eventual keys of all members.
    pub guest: Option<AnyEngine>,
}

struct Copier<'a> {
    restore: &'a PrefixRestore,
    target: &'a mut Target,
    progress: Progress,
    keys: u64,
    expired: u64,
}

/// A store's reply to [`Dump::Part`].
struct ValuePart {
    deadline: Option<u64>,
    payload: Bytes,
    next: Option<Bytes>,
}

impl PrefixRestore {
    /// Fails if the cluster has a key with the new prefix, unless keys may be replaced.
    pub fn check(&self, target: &mut Target) -> Result<(), MigrateError> {
        if self.replaces {
            return Ok(());
        }
        let pattern: Bytes = self.to.iter().flat_map(|byte| [b'\\', *byte]).chain(*b"*").collect();
        let mut databases = target.sizes()?;
        databases.insert(Database::FIRST, 0);
        for database in databases.into_keys() {
            target.database = database;
            let mut cursor = Some(number(0));
            while let Some(from) = cursor {
                let request = vec![
                    "SCAN".into(),
                    from,
                    "MATCH".into(),
                    pattern.clone(),
                    "COUNT".into(),
                    number(PAGE_KEYS),
                ];
                let (next, keys) = page(target.ask(request)?)?;
                if let Some(key) = keys.first() {
                    return Err(MigrateError::NotDone(format!(
                        "the key `{}` exists, so nothing was written; give another prefix with --as, or add --replace",
                        shown(key)
                    )));
                }
                cursor = next;
            }
        }
        Ok(())
    }

    /// Writes the keys, and prints a summary.
    pub fn run(&self, target: &mut Target, saved: SavedKeys) -> Result<(), MigrateError> {
        let mut stores =
            saved.shards.into_iter().map(Store::open).collect::<Result<Vec<_>, _>>()?;
        commit_decided(&mut stores)?;
        // Clients may have written while the backup was read.
        self.check(target)?;
        let mut copier =
            Copier { restore: self, target, progress: Progress::begin(), keys: 0, expired: 0 };
        let copied = copier.copy_all(&stores, saved.guest.as_ref());
        copier.progress.clear();
        let advice = "Some keys may have been written. Run the command again with --replace.";
        copied.map_err(|error| MigrateError::NotDone(format!("{error}\n{advice}")))?;
        if copier.keys + copier.expired == 0 {
            return Err(MigrateError::NotDone(format!(
                "the backup has no Redis key that begins with `{}`; check the prefix, or use an earlier backup",
                shown(&self.from)
            )));
        }
        let expired = if copier.expired > 0 {
            format!("; at least {} more had expired", copier.expired)
        } else {
            String::new()
        };
        Ok(print(&format!("restored {}{expired}\n", counted(copier.keys, "Redis key")))?)
    }

    /// The new name of a key; none if it lacks the prefix.
    fn rename(&self, key: &[u8]) -> Option<Bytes> {
        key.strip_prefix(&self.from[..]).map(|rest| [&self.to[..], rest].concat().into())
    }
}

impl Copier<'_> {
    fn copy_all(
        &mut self,
        stores: &[Store],
        guest: Option<&AnyEngine>,
    ) -> Result<(), MigrateError> {
        for database in Database::all() {
            self.target.database = database;
            for store in stores {
                store.slots().iter().try_for_each(|slots| self.copy_slots(store, *slots))?;
            }
        }
        self.target.flush()?;
        guest.map_or(Ok(()), |engine| self.copy_eventual(engine))
    }

    fn copy_slots(&mut self, store: &Store, slots: SlotRange) -> Result<(), MigrateError> {
        let (database, mut cursor) =
            (self.target.database, Some(Position::before_slot(slots.first)));
        while let Some(from) = cursor {
            let scan = Scan { from, upto: slots.last, limit: PAGE_KEYS, pattern: None, kind: None };
            match store.read(store.now(), &Command::Scan(scan).in_database(database))? {
                Reply::Keys { keys, next } => {
                    keys.iter().try_for_each(|key| self.copy_key(store, key))?;
                    cursor = next;
                }
                // The store is from before there were databases.
                Reply::Refused(Refusal::Unsupported) if database != Database::FIRST => break,
                _ => {
                    return Err(MigrateError::NotDone(
                        "the keys of a shard in the backup cannot be listed".into(),
                    ));
                }
            }
            self.progress.show(|| counted(self.keys, "key"));
        }
        Ok(())
    }

    fn copy_key(&mut self, store: &Store, key: &Bytes) -> Result<(), MigrateError> {
        let (Some(name), database) = (self.restore.rename(key), self.target.database) else {
            return Ok(());
        };
        let mut part = ValuePart::read(store, database, key, Bytes::new())?;
        if part.deadline.is_some_and(|it| it <= self.target.began_ms()) {
            self.expired += 1;
            return Ok(());
        }
        self.keys += 1;
        let kind = Payload::open(&part.payload)?.kind();
        let renamed =
            Key { database: database.number().into(), name, kind, deadline: part.deadline };
        Loader::new(self.target, None).value(&renamed, &mut |visit| {
            let mut is_first = true;
            loop {
                // Each payload is a value by itself. A whole value has its length once, and its counters at its end.
                Payload::open(&part.payload)?.elements::<MigrateError>(
                    LARGE_TOTAL_BYTES_MAX,
                    &mut |element| match element {
                        Element::Length(_) if !is_first => Ok(()),
                        Element::Counters { .. } if part.next.is_some() => Ok(()),
                        element => visit(element),
                    },
                )?;
                let Some(from) = part.next.take() else { return Ok(()) };
                (part, is_first) = (ValuePart::read(store, database, key, from)?, false);
            }
        })
    }

    /// `IMPORT` refuses eventual keys. These commands may be repeated, and work under any new prefix.
    fn copy_eventual(&mut self, engine: &AnyEngine) -> Result<(), MigrateError> {
        self.target.database = Database::FIRST;
        let (mut rounds, mut bytes) = (<[Vec<Words>; 3]>::default(), 0);
        let now = UnixMillis(self.target.began_ms());
        visit_live::<MigrateError>(&engine.view(), now, &mut |live| {
            let LiveElement { element, of, is_first, deadline } = live;
            let Some(key) = self.restore.rename(&element.key()) else { return Ok(()) };
            let [deletions, writes, deadlines] = &mut rounds;
            self.keys += u64::from(is_first);
            if is_first && self.restore.replaces {
                deletions.push(vec!["DEL".into(), key.clone()]);
            }
            if let Some(deadline) = deadline.filter(|_| is_first || writes.is_empty()) {
                deadlines.push(vec!["PEXPIREAT".into(), key.clone(), number(deadline.0)]);
            }
            let value = element.value().unwrap_or_default();
            writes.push(match of {
                Type::Hash => vec!["HSET".into(), key, element.member(), value],
                Type::Set => vec!["SADD".into(), key, element.member()],
                Type::String => vec!["SET".into(), key, value],
            });
            bytes += element.size();
            if bytes >= PIPELINE_BYTES {
                bytes = 0;
                self.send(std::mem::take(&mut rounds))?;
            }
            Ok(())
        })?;
        self.send(rounds)
    }

    /// Sends one round after the other. Within a round, commands may be repeated in any order.
    fn send(&mut self, rounds: [Vec<Words>; 3]) -> Result<(), MigrateError> {
        self.progress.show(|| counted(self.keys, "key"));
        for commands in rounds {
            for (command, reply) in commands.iter().zip(self.target.ask_all(commands.clone())?) {
                if let RespValue::Error(why) = reply {
                    return Err(refused(command, &why));
                }
            }
        }
        Ok(())
    }
}

impl ValuePart {
    fn read(
        store: &Store,
        database: Database,
        key: &Bytes,
        from: Bytes,
    ) -> Result<Self, MigrateError> {
        let command = Command::from(Dump::Part { key: key.clone(), from }).in_database(database);
        if let Reply::List(told) = store.read(store.now(), &command)?
            && let [Reply::Integer(deadline), _, _, Reply::Value(payload), next] = &told[..]
        {
            let next = if let Reply::Value(next) = next { Some(next.clone()) } else { None };
            return Ok(ValuePart {
                deadline: u64::try_from(*deadline).ok(),
                payload: payload.clone(),
                next,
            });
        }
        Err(MigrateError::NotDone(format!(
            "the key `{}` of the backup cannot be exported",
            shown(key)
        )))
    }
}

/// Applies the prepared writes of each transaction that some shard has decided, as a restored cluster would.
fn commit_decided(stores: &mut [Store]) -> Result<(), MigrateError> {
    let mut decided = SortedSet::new();
    decided.extend(stores.iter().flat_map(|it| it.journal().decisions()).map(|(id, _)| id));
    for store in stores {
        let Some(locked_since) = store.journal().prepared().map(|it| it.at).min() else { continue };
        for &id in &decided {
            while store.journal().write_set(id).is_some() {
                store.apply_record(store.now(), locked_since, Record::Commit(id))?;
                store.commit();
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_rdb::{Kind, write};
    use quorate_redis::command::Expiry;
    use quorate_redis::cross_shard::{TransactionId, WriteSet};
    use quorate_redis::dump::Existing;

    use super::*;

    #[test]
    fn only_the_prepared_writes_with_a_decision_are_restored() -> Result<(), MigrateError> {
        let (mut stores, at) = ([Store::in_memory(), Store::in_memory()], UnixMillis(1));
        let empty = |id| WriteSet { id: TransactionId(id), at, ..WriteSet::default() };
        for (id, key) in [(1, "decided"), (2, "open")] {
            let payload = write::payload(Kind::String, &[Element::String("value".into())]).into();
            let set = Dump::Restore {
                key: key.into(),
                payload,
                expiry: Expiry::Never,
                existing: Existing::Replace,
            };
            stores[0].apply_record(
                at,
                at,
                Record::Prepare(WriteSet { writes: vec![set.into()], ..empty(id) }),
            )?;
        }
        stores[1].apply_record(at, at, Record::Decide { last: empty(1), peers: Vec::new() })?;
        commit_decided(&mut stores)?;
        let has = |key: &'static str| {
            ValuePart::read(&stores[0], Database::FIRST, &key.into(), Bytes::new()).is_ok()
        };
        assert!(has("decided") && !has("open"));
        Ok(())
    }
}
