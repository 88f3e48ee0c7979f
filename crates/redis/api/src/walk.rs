//! Commands on the keys of all shards. Each shard answers a part, and says where to go on.

use std::time::Instant;

use quorate_core::SortedMap;
use quorate_redis::all_keys::AllKeys;
use quorate_redis::command::{Kind, Scan};
use quorate_redis::database::{DATABASES, DATABASES_MAX, Database};
use quorate_redis::large::overhead_bytes;
use quorate_redis::script::Scope;
use quorate_redis::slot::{Position, SLOTS};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange};
use quorate_redis_transaction::{Holder, ScriptSite, Wait};

use crate::answer::{self, CROSS_SLOT, Form, Teller};
use crate::keyspace::{Keyspace, Unavailable, uptime_at};
use crate::operation::{Keyed, Walk};
use crate::parse::words::Parsed;
use crate::resp::value::Value;

/// How many keys a shard looks at before it returns, where the client does not say.
const STEP: u32 = 1000;
/// The most keys that a shard looks at for one page: other clients wait for it.
const PAGE_MAX: u32 = 10_000;
/// How many shards are asked for a page before the client is told to come again.
const ASKED_MAX: usize = 64;
/// One answer may have so many bytes of keys with any memory budget.
const KEYS_BYTES_MIN: usize = 64 << 20;
/// How often a slot that moves is asked for once more.
const MOVED_MAX: usize = 1000;

/// Carries a command out over some slots, which are in order.
pub(crate) async fn run(
    keyspace: &dyn Keyspace,
    slots: &[SlotRange],
    database: Database,
    walk: Walk,
) -> Value {
    run_within(keyspace, slots, database, walk, KEYS_BYTES_MIN).await
}

/// The error for an answer with so many keys and bytes, if that is too long for a node with this limit on replies.
pub(crate) fn too_many_keys(keys: usize, bytes: usize, reply_bytes_max: usize) -> Option<Value> {
    let bytes_max = reply_bytes_max.max(KEYS_BYTES_MIN);
    (bytes + overhead_bytes(keys as u64) > bytes_max).then(|| {
        Value::error(format!("ERR the keys would have more than {} MiB; use SCAN", bytes_max >> 20))
    })
}

/// As [`run`], with the node's limit on replies.
pub(crate) async fn run_within(
    keyspace: &dyn Keyspace,
    slots: &[SlotRange],
    database: Database,
    walk: Walk,
    reply_bytes_max: usize,
) -> Value {
    let walker = Walker { keyspace, slots, database };
    let told = match walk {
        Walk::Scan { from, limit, pattern, kind } => match kind {
            // No value has that type.
            Some(None) => Ok(page(None, Vec::new())),
            kind => {
                let scan = Scan {
                    from,
                    upto: Slot::LAST,
                    limit: limit.min(PAGE_MAX),
                    pattern,
                    kind: kind.flatten(),
                };
                walker.page(scan).await
            }
        },
        Walk::ScanEventual { .. } => Ok(Value::error("ERR invalid cursor")),
        Walk::Keys(pattern) => walker.keys(pattern, None, reply_bytes_max).await,
        Walk::Queues(pattern) => walker.keys(pattern, Some(Kind::Tasks), reply_bytes_max).await,
        Walk::Random => walker.random().await,
        Walk::Count => {
            walker.count().await.map(|keys| Value::Integer(i64::try_from(keys).unwrap_or(i64::MAX)))
        }
        Walk::Clear => walker.clear(false).await,
        Walk::ClearAll => walker.clear_all().await,
        Walk::CountIn(slot) => {
            let reply = walker.ask(slot, Command::Count { from: slot, upto: slot }).await;
            reply.map(|reply| answer::value(reply, Form::Plain))
        }
        Walk::KeysIn(slot, limit) => {
            let slots = &[SlotRange { first: slot, last: slot }];
            Walker { keyspace, slots, database }.first_keys(limit.min(PAGE_MAX)).await
        }
    };
    told.unwrap_or_else(|error| answer::unavailable(&error))
}

/// Executes a flush as a transaction of all shards. None if it is no flush, or the cluster has no such transactions yet.
pub(crate) async fn flush_atomically(
    keyspace: &dyn Keyspace,
    database: Database,
    walk: &Walk,
) -> Option<Value> {
    let flush = match walk {
        Walk::Clear => AllKeys::Clear,
        Walk::ClearAll => AllKeys::ClearAll,
        _ => return None,
    };
    match keyspace
        .transact(Command::from(flush).in_database(database), ScriptSite::Coordinator)
        .await
    {
        Ok(reply) => Some(answer::value(reply, Form::Plain)),
        Err(error) if error.is_before_upgrade() => None,
        Err(error) => {
            keyspace.break_pipeline();
            Some(answer::unavailable(&error))
        }
    }
}

/// Flushes database 0 or all databases as a transaction of all shards. The caller deletes the eventual keys.
pub(crate) async fn flush_unreserved(keyspace: &dyn Keyspace, in_all_databases: bool) -> Value {
    let flush = AllKeys::ClearUnreserved { in_all_databases };
    match keyspace.transact(flush.into(), ScriptSite::Coordinator).await {
        Ok(reply) => answer::value(reply, Form::Plain),
        Err(error) => {
            keyspace.break_pipeline();
            answer::unavailable(&error)
        }
    }
}

/// Whether a shard has a key that matches a pattern.
pub(crate) async fn has_match(
    keyspace: &dyn Keyspace,
    database: Database,
    pattern: bytes::Bytes,
) -> Result<bool, Unavailable> {
    let walker = Walker { keyspace, slots: &[SlotRange::ALL], database };
    let mut scan = Scan { pattern: Some(pattern), ..scan_from(Position::START) };
    loop {
        match walker.scan(&scan).await? {
            (keys, Some(next)) if keys.is_empty() => scan.from = next,
            (keys, _) => return Ok(!keys.is_empty()),
        }
    }
}

/// The number of keys in each database that has some.
pub(crate) async fn database_sizes(
    keyspace: &dyn Keyspace,
    slots: &[SlotRange],
) -> Result<SortedMap<Database, u64>, Unavailable> {
    Walker { keyspace, slots, database: Database::FIRST }.sizes().await
}

/// The command as a part of a transaction or script, which executes all of it in one step.
pub(crate) fn in_one_step(walk: Walk, database: Database, scope: Scope) -> Parsed {
    let (command, form) = match walk {
        Walk::CountIn(_) | Walk::KeysIn(..) => return Err(CROSS_SLOT.into()),
        Walk::ScanEventual { .. } => {
            return Err("ERR a transaction or script cannot scan eventual keys".into());
        }
        _ if scope == Scope::Slot => return Err(CROSS_SLOT.into()),
        // No value has that type.
        Walk::Scan { kind: Some(None), .. } => (AllKeys::Count, Form::Own(Teller(page_of))),
        Walk::Scan { from, limit, pattern, kind } => {
            let (cursor, limit, kind) = (from.number(), Some(limit), kind.flatten());
            (AllKeys::List { cursor, limit, pattern, kind }, Form::Own(Teller(page_of)))
        }
        Walk::Keys(pattern) => {
            let pattern = Some(pattern).filter(|pattern| pattern != "*");
            (AllKeys::List { cursor: 0, limit: None, pattern, kind: None }, Form::Plain)
        }
        Walk::Queues(pattern) => {
            let (pattern, kind) = (Some(pattern), Some(Kind::Tasks));
            (AllKeys::List { cursor: 0, limit: None, pattern, kind }, Form::Plain)
        }
        Walk::Random => {
            (AllKeys::Random { seed: getrandom::u64().unwrap_or_default() }, Form::Plain)
        }
        Walk::Count => (AllKeys::Count, Form::Plain),
        Walk::Clear => (AllKeys::Clear, Form::Plain),
        Walk::ClearAll => (AllKeys::ClearAll, Form::Plain),
    };
    Ok(Keyed::told(Command::from(command).in_database(database), form))
}

fn page_of(reply: Reply) -> Value {
    match reply {
        Reply::Keys { keys, next } => page(next, keys.into_iter().map(Value::Bulk).collect()),
        Reply::Counted { .. } => page(None, Vec::new()),
        refused => answer::value(refused, Form::Plain),
    }
}

/// The answer to `SCAN`.
fn page(next: Option<Position>, keys: Vec<Value>) -> Value {
    let cursor = next.map_or(0, Position::number);
    Value::Array(vec![Value::bulk(cursor.to_string()), Value::Array(keys)])
}

struct Walker<'a> {
    keyspace: &'a dyn Keyspace,
    slots: &'a [SlotRange],
    database: Database,
}

impl Walker<'_> {
    /// Asks the shard of a slot, and asks again while the slot moves.
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, Unavailable> {
        let command = command.in_database(self.database);
        let now = || uptime_at(Instant::now());
        let wait = self.keyspace.patience().map(|patience| Wait::new(patience.clone(), now()));
        for _ in 0..MOVED_MAX {
            let reply = self.keyspace.ask(slot, command.clone()).await;
            match reply.inspect_err(|error| self.keyspace.note_failure(error))? {
                Reply::Moved(_) => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
                // A walk waits only for prepared writes, which no running script has.
                Reply::Refused(Refusal::Locked) => {
                    wait.iter().try_for_each(|it| it.check_return(Holder::Unknown, now()))?
                }
                reply => return Ok(reply),
            }
        }
        Err(Unavailable::NotDone(format!("no shard takes slot {slot}")))
    }

    /// The first place at or behind another that is in the walk's slots, with the last slot that follows it there.
    fn enter(&self, from: Position) -> Option<(Position, Slot)> {
        let range = self.slots.iter().find(|range| range.last >= from.slot())?;
        Some((from.max(Position::before_slot(range.first)), range.last))
    }

    /// Scans on from a place. Returns the keys, and where to go on.
    async fn scan(
        &self,
        scan: &Scan,
    ) -> Result<(Vec<bytes::Bytes>, Option<Position>), Unavailable> {
        let Some((from, upto)) = self.enter(scan.from) else { return Ok((Vec::new(), None)) };
        let command = Command::Scan(Scan { from, upto, ..scan.clone() });
        match self.ask(from.slot(), command).await? {
            Reply::Keys { keys, next } => {
                let next = next.or_else(|| upto.next().map(Position::before_slot));
                Ok((keys, next.and_then(|next| self.enter(next)).map(|(next, _)| next)))
            }
            other => Err(Unavailable::NotDone(format!("a shard answered a scan with {other:?}"))),
        }
    }

    async fn page(&self, mut scan: Scan) -> Result<Value, Unavailable> {
        for asked in 1.. {
            let (keys, next) = self.scan(&scan).await?;
            match next {
                Some(next) if keys.is_empty() && asked < ASKED_MAX => scan.from = next,
                next => return Ok(page(next, keys.into_iter().map(Value::Bulk).collect())),
            }
        }
        unreachable!("a page ends after {ASKED_MAX} questions")
    }

    async fn keys(
        &self,
        pattern: bytes::Bytes,
        kind: Option<Kind>,
        reply_bytes_max: usize,
    ) -> Result<Value, Unavailable> {
        let pattern = Some(pattern).filter(|pattern| pattern != "*");
        let mut scan = scan_from(Position::START);
        (scan.pattern, scan.kind) = (pattern, kind);
        let (mut found, mut bytes) = (Vec::new(), 0);
        loop {
            let (keys, next) = self.scan(&scan).await?;
            bytes += keys.iter().map(|key| key.len()).sum::<usize>();
            if let Some(error) = too_many_keys(found.len() + keys.len(), bytes, reply_bytes_max) {
                return Ok(error);
            }
            found.extend(keys.into_iter().map(Value::Bulk));
            match next {
                Some(next) => scan.from = next,
                None => return Ok(Value::Array(found)),
            }
        }
    }

    /// The first so many keys. A shard returns early from long values, so it may be asked several times.
    async fn first_keys(&self, limit: u32) -> Result<Value, Unavailable> {
        let (mut found, mut from) = (Vec::new(), Some(Position::START));
        while let Some(start) = from.filter(|_| found.len() < limit as usize) {
            let (keys, next) =
                self.scan(&Scan { limit: limit - found.len() as u32, ..scan_from(start) }).await?;
            found.extend(keys.into_iter().map(Value::Bulk));
            from = next;
        }
        Ok(Value::Array(found))
    }

    /// The first key behind a random place; behind the last one the walk begins again.
    async fn random(&self) -> Result<Value, Unavailable> {
        let random = getrandom::u64().unwrap_or_default();
        let place = random % (u64::from(SLOTS) << 32);
        let mut start = Position::from_number(place).unwrap_or_default();
        for _ in 0..2 {
            let mut scan = Scan { limit: 1, ..scan_from(start) };
            loop {
                let (mut keys, next) = self.scan(&scan).await?;
                if let Some(key) = keys.pop() {
                    return Ok(Value::Bulk(key));
                }
                let Some(next) = next else { break };
                scan.from = next;
            }
            start = Position::START;
        }
        Ok(Value::Null)
    }

    async fn count(&self) -> Result<u64, Unavailable> {
        let mut sum = 0;
        let mut from = Position::START;
        while let Some((place, upto)) = self.enter(from) {
            let slot = place.slot();
            let reply = self.ask(slot, Command::Count { from: slot, upto }).await?;
            let Reply::Counted { keys, next } = reply else { break };
            sum += keys;
            match next.or_else(|| upto.next().map(Position::before_slot)) {
                Some(next) => from = next,
                None => break,
            }
        }
        Ok(sum)
    }

    /// Counts all databases with one request to each shard. Before level 9 only the walker's own is counted.
    async fn sizes(&self) -> Result<SortedMap<Database, u64>, Unavailable> {
        let (mut sizes, mut from) = (SortedMap::new(), Some(Position::START));
        let mut databases = DATABASES_MAX;
        let unwrapped = Walker { database: Database::FIRST, ..*self };
        while let Some((place, upto)) = from.take().and_then(|from| self.enter(from)) {
            let count = |it| Command::Count { from: place.slot(), upto }.in_database(it);
            let counts = Command::Transaction(Database::all().take(databases).map(count).collect());
            let replies = match unwrapped.ask(place.slot(), counts).await {
                Ok(Reply::List(replies)) => replies,
                Ok(other) => {
                    return Err(Unavailable::NotDone(format!(
                        "a shard answered a count with {other:?}"
                    )));
                }
                Err(error) if error.is_before_upgrade() && databases > DATABASES => {
                    (databases, from) = (DATABASES, Some(place));
                    continue;
                }
                Err(error) if error.is_before_upgrade() => {
                    sizes.insert(self.database, self.count().await?);
                    break;
                }
                Err(error) => return Err(error),
            };
            for (database, reply) in Database::all().zip(replies) {
                if let Reply::Counted { keys, next } = reply {
                    *sizes.entry(database).or_default() += keys;
                    from = next.or_else(|| upto.next().map(Position::before_slot));
                }
            }
        }
        sizes.retain(|_, keys| *keys > 0);
        Ok(sizes)
    }

    async fn clear_all(&self) -> Result<Value, Unavailable> {
        let mut has_begun = false;
        for database in self.sizes().await?.into_keys() {
            Walker { database, ..*self }.clear(has_begun).await?;
            has_begun = true;
        }
        Ok(Value::OK)
    }

    /// Flushes in steps. Once the command `has_begun`, no error may say that it did not happen.
    async fn clear(&self, mut has_begun: bool) -> Result<Value, Unavailable> {
        let mut from = Position::START;
        while let Some((place, upto)) = self.enter(from) {
            let command = Command::Clear { from: place, upto, limit: STEP };
            let reply = match self.ask(place.slot(), command).await {
                Err(Unavailable::NotDone(why)) if has_begun => Err(Unavailable::Unknown(why)),
                reply => reply,
            }?;
            has_begun = true;
            let Reply::Counted { next, .. } = reply else {
                return Err(Unavailable::Unknown(format!(
                    "a shard answered a flush with {reply:?}"
                )));
            };
            match next.or_else(|| upto.next().map(Position::before_slot)) {
                Some(next) => from = next,
                None => break,
            }
        }
        Ok(Value::OK)
    }
}

/// A scan of all keys from a place on.
fn scan_from(from: Position) -> Scan {
    Scan { from, upto: Slot::LAST, limit: STEP, pattern: None, kind: None::<Kind> }
}
