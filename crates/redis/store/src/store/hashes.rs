//! Commands that change a hash.

use bytes::Bytes;

use super::Store;
use super::elements::{Elements, Outcome};
use super::names::{Name, check_names};
use super::strings::{decimal_sum, integer_sum};
use crate::collection::HashAction;
use crate::command::{Expiry, Kind};
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};

/// Refuses fields whose names or values are too long.
pub(super) fn check_fields(fields: &[(Bytes, Bytes)], level: StoreLevel) -> Result<(), Refusal> {
    check_names(level, fields.iter().map(|(name, _)| name))?;
    match fields.iter().any(|(_, value)| value.len() > level.value_bytes_max()) {
        true => Err(Refusal::ValueTooLong),
        false => Ok(()),
    }
}

impl Store {
    pub(super) fn change_hash(&mut self, key: &Bytes, action: &HashAction) -> Outcome {
        match action {
            HashAction::Set { fields, only_if_missing } => {
                check_fields(fields, self.rules())?;
                let mut open = self.open_value(Kind::Hash, key)?;
                let hash = &mut open.elements;
                let mut added = 0;
                for (name, value) in fields {
                    let is_stored = self.is_stored(hash, name)?;
                    let is_new = !is_stored || self.has_expired(hash, Name::of(name))?;
                    if is_new || !only_if_missing {
                        self.put_named(hash, name, value)?;
                        hash.length += u64::from(!is_stored);
                        self.set_field_deadline(hash, name, None)?;
                    }
                    added += i64::from(is_new);
                }
                if added > 0 || !only_if_missing {
                    self.close(open)?;
                }
                Ok(Reply::Integer(added))
            }
            HashAction::Increment { field, by } => self.edit_field(key, field, |before| {
                let sum = integer_sum(before, *by)?;
                Ok((Reply::Integer(sum), sum.to_string().into()))
            }),
            HashAction::IncrementDecimal { field, by } => self.edit_field(key, field, |before| {
                let sum = decimal_sum(before, *by)?;
                Ok((Reply::Value(sum.clone()), sum))
            }),
        }
    }

    /// Whether a field has a record, even if it has expired.
    fn is_stored(&self, hash: &Elements, name: &[u8]) -> Outcome<bool> {
        Ok(hash.length > 0 && self.stored_element(hash, name)?.is_some())
    }

    /// Sets a field and when it expires. If that time has passed, the field is removed instead.
    pub(super) fn set_field(
        &mut self,
        hash: &mut Elements,
        name: &[u8],
        value: &Bytes,
        expiry: Expiry,
    ) -> Outcome<()> {
        let now = self.meta.now;
        let before = self.field_deadline(hash, name)?.filter(|time| *time > now);
        let deadline = expiry.deadline(now, before);
        if deadline.is_some_and(|time| time <= now) {
            return self.remove_name(hash, name).map(drop);
        }
        hash.length += u64::from(!self.is_stored(hash, name)?);
        self.put_named(hash, name, value)?;
        Ok(self.set_field_deadline(hash, name, deadline)?)
    }

    /// Replaces a field, which keeps its deadline, by what `change` makes of it, or of none.
    fn edit_field(
        &mut self,
        key: &Bytes,
        name: &Bytes,
        change: impl FnOnce(Option<&[u8]>) -> Result<(Reply, Bytes), Refusal>,
    ) -> Outcome {
        check_names(self.rules(), [name])?;
        let mut open = self.open_value(Kind::Hash, key)?;
        let before = match open.elements.length {
            0 => None,
            _ => self.live_element(&open.elements, name)?,
        };
        let (reply, after) = change(before.as_deref())?;
        self.set_field(&mut open.elements, name, &after, Expiry::Keep)?;
        self.close(open)?;
        Ok(reply)
    }
}
