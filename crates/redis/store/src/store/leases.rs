//! Leases on missing keys (Nishtala et al., "Scaling Memcache at Facebook", 2013, section 3.2.1).
//!
//! A lease is kept in the record of its key, as a string that has expired at time 0. No real value is stored with that deadline.
//! So every other command finds the key missing, and every command that writes or deletes the key ends the lease, without
//! knowing of leases. The string holds the token and the end of the lease, in 8 bytes each.

use bytes::{Buf, Bytes};
use quorate_engine::EngineError;

use super::Store;
use super::elements::Outcome;
use super::value::Value;
use crate::command::UnixMillis;
use crate::reply::Reply;

const MARK: Option<UnixMillis> = Some(UnixMillis(0));

/// The right to set a missing key.
pub(super) struct Lease {
    token: u64,
    pub(super) until: UnixMillis,
}

impl Value {
    /// The lease that this record stands for, even if it has ended.
    pub(super) fn lease(&self) -> Option<Lease> {
        let mut rest = (self.deadline == MARK).then_some(&self.data[..])?;
        let token = rest.try_get_u64_le().ok()?;
        Some(Lease { token, until: UnixMillis(rest.try_get_u64_le().ok()?) })
    }
}

impl Store {
    /// See [`Lock::Peek`](crate::lock::Lock::Peek).
    pub(super) fn peek(&self, now: UnixMillis, key: &[u8]) -> Outcome {
        let stored = self.load_value(key)?;
        if let Some(lease) = stored.as_ref().and_then(Value::lease)
            && lease.until > now
        {
            return Ok(Reply::Integer((lease.until.0 - now.0) as i64));
        }
        match stored.filter(|value| value.is_live(now)) {
            Some(value) => Ok(Reply::Value(self.string_bytes(key, &value)?)),
            None => Ok(Reply::Missing),
        }
    }

    /// See [`Lock::Lease`](crate::lock::Lock::Lease).
    pub(super) fn lease(&mut self, key: &Bytes, ms: u32) -> Outcome {
        let found = self.peek(self.meta.now, key)?;
        if found != Reply::Missing {
            return Ok(found);
        }
        let stored = self.load_value(key)?;
        self.write(key, stored.as_ref(), None)?;
        let (token, until) = (self.next_token(), self.meta.now.after(ms.into()));
        let data = [token.to_le_bytes(), until.0.to_le_bytes()].concat();
        self.put(key, None, Some(Value::string(data.into(), MARK)));
        Ok(Reply::List(vec![Reply::Integer(token as i64)]))
    }

    /// Whether a key has a lease with this token that has not ended.
    pub(super) fn is_leased(&self, key: &[u8], token: u64) -> Result<bool, EngineError> {
        let lease = self.load_value(key)?.as_ref().and_then(Value::lease);
        Ok(lease.is_some_and(|lease| lease.token == token && lease.until > self.meta.now))
    }
}
