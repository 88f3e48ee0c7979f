//! Carries out commands on fields of hashes that expire. `field_deadlines.rs` says how the deadlines are kept.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::elements::{Elements, Outcome};
use super::hashes::check_fields;
use crate::command::{ExpireCondition, Expiry, Kind, SetCondition, UnixMillis};
use crate::field_expiry::{FieldExpiry, NO_DEADLINE, NO_FIELD};
use crate::reply::{Refusal, Reply};

impl SetCondition {
    fn holds(self, exists: bool) -> bool {
        self == SetCondition::Always || exists == (self == SetCondition::Exists)
    }
}

impl Store {
    pub(super) fn read_field_expiry(&self, now: UnixMillis, command: &FieldExpiry) -> Outcome {
        let FieldExpiry::Times { key, names, is_relative } = command else {
            return Err(Refusal::Unsupported.into());
        };
        let Some(hash) = self.look(now, Kind::Hash, key)? else {
            return Ok(Reply::List(vec![Reply::Integer(NO_FIELD); names.len()]));
        };
        let since = if *is_relative { now.0 } else { 0 };
        let mut times = Vec::with_capacity(names.len());
        for name in names {
            times.push(Reply::Integer(match self.has_field(&hash, name)? {
                true => self
                    .field_deadline(&hash, name)?
                    .map_or(NO_DEADLINE, |deadline| deadline.0.saturating_sub(since) as i64),
                false => NO_FIELD,
            }));
        }
        Ok(Reply::List(times))
    }

    pub(super) fn change_field_expiry(&mut self, command: &FieldExpiry) -> Outcome {
        match command {
            FieldExpiry::Times { .. } => Err(Refusal::Unsupported.into()),
            FieldExpiry::Expire { key, names, expiry, condition } => {
                let outcomes = self.expire_fields(key, names, *expiry, *condition)?;
                Ok(Reply::List(outcomes.into_iter().map(Reply::Integer).collect()))
            }
            FieldExpiry::Get { key, names, expiry } => self.get_and_expire(key, names, *expiry),
            FieldExpiry::Set { key, fields, expiry, if_key, if_fields } => {
                check_fields(fields, self.rules())?;
                let mut open = self.open_value(Kind::Hash, key)?;
                let mut is_due = if_key.holds(open.elements.length > 0);
                for (name, _) in fields.iter().filter(|_| *if_fields != SetCondition::Always) {
                    is_due &= if_fields.holds(self.has_field(&open.elements, name)?);
                }
                if is_due {
                    for (name, value) in fields {
                        self.set_field(&mut open.elements, name, value, *expiry)?;
                    }
                    self.close(open)?;
                }
                Ok(Reply::Integer(i64::from(is_due)))
            }
        }
    }

    fn has_field(&self, hash: &Elements, name: &[u8]) -> Result<bool, EngineError> {
        Ok(hash.length > 0 && self.live_element(hash, name)?.is_some())
    }

    /// Returns for each field what [`FieldExpiry::Expire`] answers.
    fn expire_fields(
        &mut self,
        key: &Bytes,
        names: &[Bytes],
        expiry: Expiry,
        condition: ExpireCondition,
    ) -> Outcome<Vec<i64>> {
        let mut open = self.open_value(Kind::Hash, key)?;
        let hash = &mut open.elements;
        let mut outcomes = Vec::with_capacity(names.len());
        for name in names {
            // Not `has_field`: this command may bring the length to 0, at a moment that depends on the expired fields.
            if self.live_element(hash, name)?.is_none() {
                outcomes.push(NO_FIELD);
                continue;
            }
            let before = self.field_deadline(hash, name)?;
            let deadline = expiry.deadline(self.meta.now, before);
            outcomes.push(if !condition.allows(before, deadline) {
                0
            } else if before.is_none() && deadline.is_none() {
                NO_DEADLINE
            } else if deadline.is_some_and(|time| time <= self.meta.now) {
                self.remove_name(hash, name)?;
                2
            } else {
                self.set_field_deadline(hash, name, deadline)?;
                1
            });
        }
        if outcomes.iter().any(|outcome| *outcome > 0) {
            self.close(open)?;
        }
        Ok(outcomes)
    }

    fn get_and_expire(&mut self, key: &Bytes, names: &[Bytes], expiry: Expiry) -> Outcome {
        let Some(hash) = self.look(self.meta.now, Kind::Hash, key)? else {
            return Ok(Reply::List(vec![Reply::Missing; names.len()]));
        };
        // The values come first: a reply that is too long is refused before anything has changed.
        let values = self.get_named(&hash, names)?;
        let outcomes = self.expire_fields(key, names, expiry, ExpireCondition::default())?;
        // A field that is named twice may be gone the second time.
        let told = |(value, outcome)| if outcome == NO_FIELD { Reply::Missing } else { value };
        Ok(Reply::List(values.into_iter().zip(outcomes).map(told).collect()))
    }
}
