//! Commands on keys, whatever the type of their values.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::databases::DatabaseId;
use super::elements::{Elements, Outcome};
use super::value::Value;
use super::{Found, Store};
use crate::command::{Command, ExpireCondition, Expiry, UnixMillis};
use crate::reply::{Refusal, Reply};
use crate::slot::Slot;

impl Store {
    pub(super) fn read_key(
        &self,
        now: UnixMillis,
        command: &Command,
    ) -> Result<Reply, EngineError> {
        let time = |key: &Bytes, since: u64| {
            let value = self.live(now, key)?;
            let time = |value: Value| value.deadline.map_or(-1, |it| (it.0 - since) as i64);
            Ok(Reply::Integer(value.map_or(-2, time)))
        };
        match command {
            Command::Exists { keys } => {
                let mut count = 0;
                for key in keys {
                    count += i64::from(self.live(now, key)?.is_some());
                }
                Ok(Reply::Integer(count))
            }
            Command::Type { key } => {
                Ok(self.live(now, key)?.map_or(Reply::Missing, |value| Reply::Kind(value.kind)))
            }
            Command::TimeLeft { key } => time(key, now.0),
            Command::ExpiryTime { key } => time(key, 0),
            _ => Ok(Reply::Refused(Refusal::Unsupported)),
        }
    }

    pub(super) fn change_key(&mut self, command: &Command) -> Outcome {
        match command {
            Command::Delete { keys } => {
                let mut count = 0;
                for key in keys {
                    let Found { stored, live } = self.find(key)?;
                    self.write(key, stored.as_ref(), None)?;
                    count += i64::from(live.is_some());
                }
                Ok(Reply::Integer(count))
            }
            Command::Expire { key, expiry, condition } => self.expire(key, *expiry, *condition),
            Command::Rename { from, to, only_if_missing } => {
                self.rename(from, to, *only_if_missing)
            }
            Command::Copy { from, to, replace } => {
                self.copy_key(from, self.selected_id(), to, *replace)
            }
            Command::CopyTo { from, to, database, replace } => {
                self.copy_key(from, self.id_of(*database), to, *replace)
            }
            Command::Move { key, database } => self.move_key(key, self.id_of(*database)),
            _ => Ok(Reply::Refused(Refusal::Unsupported)),
        }
    }

    fn copy_key(
        &mut self,
        from: &Bytes,
        database: DatabaseId,
        to: &Bytes,
        replace: bool,
    ) -> Outcome {
        let Some(value) = self.find(from)?.live else { return Ok(Reply::Integer(0)) };
        self.change_in(database, |store| {
            let target = store.find(to)?;
            if target.live.is_some() && !replace {
                return Ok(Reply::Integer(0));
            }
            match Elements::of(from, &value)? {
                Some(elements) => {
                    let copy = store.copy_elements(&elements, Slot::of(to))?;
                    store.keep(to, target.stored.as_ref(), value.deadline, copy)?;
                }
                None => store.write(to, target.stored.as_ref(), Some(value))?,
            }
            Ok(Reply::Integer(1))
        })
    }

    /// The elements stay where they are, since the slot is the same.
    fn move_key(&mut self, key: &Bytes, database: DatabaseId) -> Outcome {
        let source = self.find(key)?;
        let target = self.read_in(database, |store| store.find(key))?;
        if source.live.is_none() || target.live.is_some() {
            return Ok(Reply::Integer(0));
        }
        self.put(key, source.stored.as_ref(), None);
        self.change_in(database, |store| store.write(key, target.stored.as_ref(), source.live))?;
        Ok(Reply::Integer(1))
    }

    fn expire(&mut self, key: &Bytes, expiry: Expiry, condition: ExpireCondition) -> Outcome {
        let Found { stored, live } = self.find(key)?;
        let Some(value) = live else { return Ok(Reply::Integer(0)) };
        let before = value.deadline;
        let deadline = expiry.deadline(self.meta.now, before);
        if !condition.allows(before, deadline) || (deadline.is_none() && before.is_none()) {
            return Ok(Reply::Integer(0));
        }
        self.write(key, stored.as_ref(), Some(Value { deadline, ..value }))?;
        Ok(Reply::Integer(1))
    }

    fn rename(&mut self, from: &Bytes, to: &Bytes, only_if_missing: bool) -> Outcome {
        let source = self.find(from)?;
        if source.live.is_none() {
            return Err(Refusal::NoSuchKey.into());
        }
        let target = self.find(to)?;
        if only_if_missing && target.live.is_some() {
            return Ok(Reply::Integer(0));
        }
        if from != to {
            let moved = source.live.as_ref().map(|value| Elements::of(from, value)).transpose()?;
            match moved.flatten().filter(|_| Slot::of(from) != Slot::of(to)) {
                Some(elements) => {
                    let copy = self.copy_elements(&elements, Slot::of(to))?;
                    let deadline = source.live.and_then(|value| value.deadline);
                    self.keep(to, target.stored.as_ref(), deadline, copy)?;
                    self.write(from, source.stored.as_ref(), None)?;
                }
                // The elements stay where they are.
                None => {
                    self.put(from, source.stored.as_ref(), None);
                    self.write(to, target.stored.as_ref(), source.live)?;
                }
            }
        }
        Ok(if only_if_missing { Reply::Integer(1) } else { Reply::Done })
    }
}

impl ExpireCondition {
    /// Whether the deadline may change in this way.
    pub(super) fn allows(self, before: Option<UnixMillis>, after: Option<UnixMillis>) -> bool {
        let never = UnixMillis(u64::MAX);
        let (old, new) = (before.unwrap_or(never), after.unwrap_or(never));
        !(self.only_if_none && before.is_some()
            || self.only_if_some && before.is_none()
            || self.only_later && new <= old
            || self.only_earlier && new >= old)
    }
}
