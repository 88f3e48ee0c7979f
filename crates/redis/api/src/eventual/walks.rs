//! The commands on all keys of database 0, in a cluster with eventual keys. The shards come first, and then each prefix.
//!
//! A pattern that only eventual keys can match asks no shard, so it needs no majority.

use std::iter::successors;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_rdb::Element;
use quorate_redis::command::Kind;
use quorate_redis::database::Database;
use quorate_redis::{Slot, SlotRange, pattern};
use quorate_redis_eventual::PrefixDirectory;
use quorate_redis_eventual::machine::{Command as OnKey, Reply as KeyReply, Request, Type};
use quorate_root::error::WRONG_REPLY;

use super::execute::{EventualError, EventualKeys, kind_of};
use crate::answer::Form;
use crate::keyspace::Unavailable;
use crate::operation::Walk;
use crate::resp::value::Value;
use crate::walk::{self, too_many_keys};

/// The first cursor of `SCAN` that is among the eventual keys. The id of a prefix and a cursor within it are added, so that
/// every cursor is exact as a number of JavaScript.
pub(crate) const CURSORS_FROM: u64 = 1 << 52;
/// How many keys are asked for at a time, at most.
const PAGE_KEYS: u32 = 1000;
/// After so many bytes of keys, a page takes no further partition.
const PAGE_BYTES: usize = 1 << 20;
/// How many partitions of a prefix are scanned together, at most.
const PARTITIONS_TOGETHER: usize = 32;

/// Which keys a walk wants.
struct Filter<'a> {
    slots: &'a [SlotRange],
    pattern: Option<&'a Bytes>,
    /// None within if no value can have the type.
    kind: Option<Option<Kind>>,
}

type Page = (Vec<(Bytes, Kind)>, Option<u64>);

impl EventualKeys {
    /// Executes a command other than a flush on the keys in some slots.
    pub(crate) async fn walk(&self, slots: &[SlotRange], walk: Walk) -> Value {
        self.try_walk(slots, walk).await.unwrap_or_else(|failure| failure.told(Form::Plain))
    }

    /// Deletes the keys in some slots that a scan finds. The shards have been flushed already.
    pub(crate) async fn flush(&self, slots: &[SlotRange]) -> Value {
        let flush = async {
            let mut next = Some(CURSORS_FROM);
            while let Some(cursor) = next {
                let keys;
                (keys, next) = self.page(cursor, PAGE_KEYS, &Filter::all(slots)).await?;
                let deletions: Vec<_> =
                    keys.into_iter().map(|(key, _)| (key, OnKey::Delete)).collect();
                self.execute_all(&deletions, false, false).await?;
            }
            Ok(Value::OK)
        };
        flush.await.unwrap_or_else(|failure: EventualError| failure.of_a_part().told(Form::Plain))
    }

    /// Some keys for an RDB file, and where to go on. The first cursor is [`CURSORS_FROM`].
    pub(crate) async fn exported_keys(&self, cursor: u64) -> Result<Page, Value> {
        self.page(cursor, PAGE_KEYS, &Filter::all(&[SlotRange::ALL]))
            .await
            .map_err(|it| it.told(Form::Plain))
    }

    /// A part of a value for an RDB file: its payload, the key's deadline, and the next cursor or 0. None if the key is gone.
    pub(crate) async fn exported_part(
        &self,
        key: &Bytes,
        kind: Kind,
        from: u32,
    ) -> Result<Option<(Bytes, Option<u64>, u32)>, Value> {
        let (of, kind) = match kind {
            Kind::Set => (Type::Set, quorate_rdb::Kind::Set),
            Kind::Hash => (Type::Hash, quorate_rdb::Kind::Hash),
            _ => (Type::String, quorate_rdb::Kind::String),
        };
        let read = OnKey::Page { of, cursor: from, count: u32::MAX };
        let read = self.execute_all(&[(key.clone(), read)], false, true).await;
        let reply = read.map_err(|it| it.told(Form::Plain))?.pop();
        let Some(KeyReply::Page { fields, cursor, deadline }) = reply else { return Ok(None) };
        if fields.is_empty() && (from, cursor) == (0, 0) {
            return Ok(None);
        }
        let element = |(name, value): (Bytes, Bytes)| match of {
            Type::Set => Element::Member(name),
            Type::Hash => Element::Field { name, value, deadline: None },
            Type::String => Element::String(value),
        };
        let payload =
            quorate_rdb::write::payload(kind, &Vec::from_iter(fields.into_iter().map(element)));
        Ok(Some((payload.into(), deadline.map(|it| it.0), cursor)))
    }

    async fn try_walk(&self, slots: &[SlotRange], walk: Walk) -> Result<Value, EventualError> {
        let on_shards = || {
            walk::run_within(
                &*self.access,
                slots,
                Database::FIRST,
                walk.clone(),
                self.reply_bytes_max,
            )
        };
        Ok(match &walk {
            Walk::ScanEventual { cursor, limit, pattern, kind } => {
                self.scan(
                    *cursor,
                    *limit,
                    &Filter { slots, pattern: pattern.as_ref(), kind: *kind },
                )
                .await?
            }
            Walk::Scan { limit, pattern, kind, .. } => {
                let filter = Filter { slots, pattern: pattern.as_ref(), kind: *kind };
                if self.are_all_eventual(&filter) {
                    return self.scan(CURSORS_FROM, *limit, &filter).await;
                }
                let mut reply = on_shards().await;
                if let Value::Array(page) = &mut reply
                    && let [cursor, _] = &mut page[..]
                    && *cursor == Value::bulk("0")
                    && let Some(first) = self.next_prefix(0, &filter)
                {
                    *cursor = Value::bulk(cursor_of(first, 0).to_string());
                }
                reply
            }
            Walk::Keys(pattern) => {
                let filter = Filter { pattern: Some(pattern), ..Filter::all(slots) };
                match if self.are_all_eventual(&filter) {
                    Value::Array(Vec::new())
                } else {
                    on_shards().await
                } {
                    Value::Array(found) => self.keys(found, &filter).await?,
                    error => error,
                }
            }
            Walk::Count => match on_shards().await {
                Value::Integer(count) => {
                    Value::Integer(count.saturating_add(self.count(slots).await?))
                }
                error => error,
            },
            Walk::Random => match on_shards().await {
                Value::Null => self.random(slots).await?,
                reply => reply,
            },
            _ => on_shards().await,
        })
    }

    async fn scan(
        &self,
        cursor: u64,
        limit: u32,
        filter: &Filter<'_>,
    ) -> Result<Value, EventualError> {
        let (keys, next) = self.page(cursor, limit.min(PAGE_KEYS), filter).await?;
        let keys = keys.into_iter().map(|(key, _)| Value::Bulk(key)).collect();
        Ok(Value::Array(vec![Value::bulk(next.unwrap_or(0).to_string()), Value::Array(keys)]))
    }

    async fn keys(
        &self,
        mut found: Vec<Value>,
        filter: &Filter<'_>,
    ) -> Result<Value, EventualError> {
        let (mut next, mut bytes) = (Some(CURSORS_FROM), 0);
        while let Some(cursor) = next {
            let keys;
            (keys, next) = self.page(cursor, PAGE_KEYS, filter).await?;
            bytes += keys.iter().map(|(key, _)| key.len()).sum::<usize>();
            if let Some(error) =
                too_many_keys(found.len() + keys.len(), bytes, self.reply_bytes_max)
            {
                return Ok(error);
            }
            found.extend(keys.into_iter().map(|(key, _)| Value::Bulk(key)));
        }
        Ok(Value::Array(found))
    }

    async fn count(&self, slots: &[SlotRange]) -> Result<i64, EventualError> {
        let (mut next, mut count) = (Some(CURSORS_FROM), 0);
        while let Some(cursor) = next {
            let keys;
            (keys, next) = self.page(cursor, PAGE_KEYS, &Filter::all(slots)).await?;
            count += keys.len() as i64;
        }
        Ok(count)
    }

    /// One of the first keys.
    async fn random(&self, slots: &[SlotRange]) -> Result<Value, EventualError> {
        let mut next = Some(CURSORS_FROM);
        while let Some(cursor) = next {
            let mut keys;
            (keys, next) = self.page(cursor, PAGE_KEYS, &Filter::all(slots)).await?;
            if let Some(place) =
                (getrandom::u32().unwrap_or_default() as usize).checked_rem(keys.len())
            {
                return Ok(Value::Bulk(keys.swap_remove(place).0));
            }
        }
        Ok(Value::Null)
    }

    /// The wanted keys among the next so many, and where to go on.
    async fn page(
        &self,
        cursor: u64,
        count: u32,
        filter: &Filter<'_>,
    ) -> Result<Page, EventualError> {
        let wanted = (cursor.saturating_sub(CURSORS_FROM) >> 32) as u32;
        let Some(prefix) = self.next_prefix(wanted, filter) else { return Ok((Vec::new(), None)) };
        self.access.admit_eventual(false).map_err(EventualError::Unavailable)?;
        let from = if prefix == wanted { cursor as u32 } else { 0 };
        let (keys, cursor) = self.scan_prefix(prefix, from, count).await?;
        let next = match cursor {
            0 => self.next_prefix(prefix + 1, filter).map(|next| cursor_of(next, 0)),
            cursor => Some(cursor_of(prefix, cursor)),
        };
        Ok((keys.into_iter().filter(|(key, kind)| filter.takes(key, *kind)).collect(), next))
    }

    /// About so many keys of a prefix, and the next cursor within it. Each partition costs a round trip, even an empty one. So
    /// while keys are few, more and more partitions are scanned together.
    async fn scan_prefix(
        &self,
        prefix: u32,
        mut cursor: u32,
        count: u32,
    ) -> Result<(Vec<(Bytes, Kind)>, u32), EventualError> {
        let (mut found, mut bytes, mut together) = (Vec::new(), 0, 1);
        loop {
            let starts: Vec<u32> = successors(Some(cursor), |it| Request::next_partition(*it))
                .take(together)
                .collect();
            let scans: Vec<_> =
                starts.iter().map(|start| self.client.scan(prefix, *start, count)).collect();
            let answers = join_all(scans).await;
            for (start, answer) in starts.into_iter().zip(answers) {
                let KeyReply::Keys { keys, cursor: next } = self.outcome(answer, false)? else {
                    return Err(EventualError::Unavailable(Unavailable::NotDone(
                        WRONG_REPLY.to_string(),
                    )));
                };
                bytes += keys.iter().map(|(key, _)| key.len()).sum::<usize>();
                found.extend(keys.into_iter().map(|(key, of)| (key, kind_of(of))));
                cursor = next;
                let goes_on = Request::next_partition(start) == Some(next);
                if !goes_on || found.len() >= count as usize || bytes >= PAGE_BYTES {
                    return Ok((found, cursor));
                }
            }
            together = PARTITIONS_TOGETHER.min(2 * together);
        }
    }

    /// The lowest id from one on of a prefix that may have wanted keys.
    fn next_prefix(&self, from: u32, filter: &Filter<'_>) -> Option<u32> {
        let (directory, start) = (self.client.directory(), filter.start());
        let active = directory
            .eventual()?
            .active()
            .filter(|it| it.prefix.starts_with(start) || start.starts_with(&it.prefix));
        active.map(|it| it.id()).filter(|id| *id >= from).min()
    }

    fn are_all_eventual(&self, filter: &Filter<'_>) -> bool {
        self.client.prefixes().contains(filter.start())
    }
}

impl<'a> Filter<'a> {
    fn all(slots: &'a [SlotRange]) -> Self {
        Filter { slots, pattern: None, kind: None }
    }

    /// What all wanted keys begin with.
    fn start(&self) -> &[u8] {
        let pattern = self.pattern.map_or(&[][..], |it| &it[..]);
        pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
    }

    fn takes(&self, key: &[u8], kind: Kind) -> bool {
        let slot = Slot::of(key);
        self.kind.is_none_or(|wanted| wanted == Some(kind))
            && self.slots.iter().any(|slots| slots.contains(slot))
            && self.pattern.is_none_or(|wanted| pattern::matches(wanted, key))
    }
}

fn cursor_of(prefix: u32, within: u32) -> u64 {
    CURSORS_FROM + (u64::from(prefix) << 32) + u64::from(within)
}
