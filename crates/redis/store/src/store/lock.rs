//! Carries out commands on locks, and writes that depend on the value of a string.
//!
//! A lock is a string that expires: `lock:TOKEN:OWNER`. Its token is not counted in the key, which may be deleted, but by the
//! store ([`Store::next_number`]). That counter never goes back. It is a part of each snapshot, and both shards of a split go on
//! from it.

use bytes::Bytes;

use super::Store;
use super::elements::Outcome;
use super::strings::string;
use super::value::Value;
use crate::command::{Expiry, Kind, Set, SetCondition, UnixMillis};
use crate::lock::{Comparison, Lock, OWNER_BYTES_MAX, digest};
use crate::number::parse_integer;
use crate::reply::{Refusal, Reply};

const PREFIX: &[u8] = b"lock:";

/// A lock that is held.
struct Held {
    token: u64,
    owner: Bytes,
    /// None if a client has removed the deadline.
    until: Option<UnixMillis>,
}

impl Held {
    fn decode(value: &Value) -> Option<Held> {
        let rest = value.data.strip_prefix(PREFIX)?;
        let digits = rest.iter().position(|byte| *byte == b':')?;
        let token = u64::try_from(parse_integer(&rest[..digits])?).ok()?;
        Some(Held {
            token,
            owner: value.data.slice_ref(&rest[digits + 1..]),
            until: value.deadline,
        })
    }

    fn encode(&self) -> Value {
        let data = [PREFIX, self.token.to_string().as_bytes(), b":", &self.owner].concat();
        Value::string(data.into(), self.until)
    }
}

impl Value {
    /// Whether it is a lock that is held at a time.
    pub(super) fn is_held_lock(&self, now: UnixMillis) -> bool {
        self.kind == Kind::String
            && !self.is_paged
            && self.is_live(now)
            && Held::decode(self).is_some()
    }
}

impl Store {
    /// No fencing token that it has given out is above this one.
    pub fn last_token(&self) -> u64 {
        self.meta.numbers
    }

    /// Has all later fencing tokens be above this one.
    pub fn skip_tokens(&mut self, upto: u64) {
        self.meta.numbers = self.meta.numbers.max(upto);
        self.is_meta_stale = true;
    }

    pub(super) fn read_lock(&self, now: UnixMillis, command: &Lock) -> Outcome {
        match command {
            Lock::Holder { key } => Ok(self.held(now, key)?.map_or(Reply::Missing, |held| {
                let left = held.until.map_or(-1, |until| (until.0 - now.0) as i64);
                let numbers = [held.token as i64, left].map(Reply::Integer);
                Reply::List([Reply::Value(held.owner)].into_iter().chain(numbers).collect())
            })),
            Lock::Peek { key } => self.peek(now, key),
            Lock::Digest { key } => Ok(self
                .whole_string(now, key)?
                .map_or(Reply::Missing, |string| Reply::Value(digest(&string)))),
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_lock(&mut self, command: &Lock) -> Outcome {
        let now = self.meta.now;
        let is_done = match command {
            Lock::Holder { .. } | Lock::Peek { .. } | Lock::Digest { .. } => {
                return Err(Refusal::Unsupported.into());
            }
            Lock::Acquire { key, owner, ms } => return self.acquire(key, owner, *ms),
            Lock::Lease { key, ms } => return self.lease(key, *ms),
            Lock::SetIfEqual { key, expected, value, expiry, gives_old } => {
                return self.compare_and_set(
                    key,
                    &Comparison::equal_to(expected),
                    value,
                    *expiry,
                    *gives_old,
                );
            }
            Lock::SetIf { key, comparison, value, expiry, gives_old } => {
                return self.compare_and_set(key, comparison, value, *expiry, *gives_old);
            }
            Lock::Extend { key, token, ms } => {
                let held = self.held(now, key)?.filter(|held| held.token == *token);
                held.map(|held| self.hold(key, held, *ms)).transpose()?.is_some()
            }
            Lock::Release { key, token } => self.delete_if(self.is_held(key, *token)?, key)?,
            Lock::SetFenced { lock, token, key, value, expiry } => {
                self.set_if(self.is_held(lock, *token)?, key, value, *expiry)?
            }
            Lock::Fill { key, token, value, expiry } => {
                self.set_if(self.is_leased(key, *token)?, key, value, *expiry)?
            }
            Lock::DeleteIfEqual { key, expected } => {
                self.delete_if(self.whole_string(now, key)?.as_ref() == Some(expected), key)?
            }
            Lock::DeleteIf { key, comparison } => {
                let old = self.whole_string(now, key)?;
                self.delete_if(old.is_some() && comparison.holds_for(old.as_ref()), key)?
            }
        };
        Ok(Reply::Integer(i64::from(is_done)))
    }

    fn compare_and_set(
        &mut self,
        key: &Bytes,
        comparison: &Comparison,
        value: &Bytes,
        expiry: Expiry,
        gives_old: bool,
    ) -> Outcome {
        let old = self.whole_string(self.meta.now, key)?;
        let is_set = self.set_if(comparison.holds_for(old.as_ref()), key, value, expiry)?;
        Ok(match old {
            Some(old) if gives_old => Reply::Value(old),
            _ if is_set && !gives_old => Reply::Done,
            _ => Reply::Missing,
        })
    }

    /// The string under a key, also if it is a bitmap in pages.
    fn whole_string(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<Bytes>> {
        self.live(now, key)?.map(|value| self.string_bytes(key, &value)).transpose()
    }

    /// The lock under a key, unless it is free. Any other value is refused.
    fn held(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<Held>> {
        let Some(value) = string(self.live(now, key)?)? else { return Ok(None) };
        Ok(Some(Held::decode(&value).ok_or(Refusal::WrongType)?))
    }

    fn is_held(&self, key: &[u8], token: u64) -> Outcome<bool> {
        Ok(self.held(self.meta.now, key)?.is_some_and(|held| held.token == token))
    }

    fn acquire(&mut self, key: &Bytes, owner: &Bytes, ms: u32) -> Outcome {
        if owner.len() > OWNER_BYTES_MAX {
            return Err(Refusal::ValueTooLong.into());
        }
        let now = self.meta.now;
        let held = match self.held(now, key)? {
            Some(held) if held.owner == *owner => held,
            Some(_) => return Ok(Reply::Missing),
            None => Held { token: self.next_token(), owner: owner.clone(), until: Some(now) },
        };
        let token = held.token;
        self.hold(key, held, ms)?;
        Ok(Reply::Integer(token as i64))
    }

    /// Writes a lock that is held for at least so many milliseconds from now.
    fn hold(&mut self, key: &Bytes, mut held: Held, ms: u32) -> Outcome<()> {
        held.until = held.until.map(|until| until.max(self.meta.now.after(ms.into())));
        let stored = self.load_value(key)?;
        Ok(self.write(key, stored.as_ref(), Some(held.encode()))?)
    }

    /// Sets a string if a condition holds, and returns whether it does.
    fn set_if(
        &mut self,
        is_due: bool,
        key: &Bytes,
        value: &Bytes,
        expiry: Expiry,
    ) -> Outcome<bool> {
        if is_due {
            let (key, value, condition) = (key.clone(), value.clone(), SetCondition::Always);
            let set = Set { key, value, expiry, condition, gives_old: false };
            if let Reply::Refused(refusal) = self.set(&set)? {
                return Err(refusal.into());
            }
        }
        Ok(is_due)
    }

    /// Deletes a key if a condition holds, and returns whether it does.
    fn delete_if(&mut self, is_due: bool, key: &Bytes) -> Outcome<bool> {
        if is_due {
            let stored = self.load_value(key)?;
            self.write(key, stored.as_ref(), None)?;
        }
        Ok(is_due)
    }
}
