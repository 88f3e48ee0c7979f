//! Commands on strings.

use std::ops::Range;

use bytes::Bytes;

use super::elements::Outcome;
use super::pages::StoredString;
use super::value::Value;
use super::{Found, Store};
use crate::command::{Command, Expiry, Kind, Set, SetCondition, UnixMillis};
use crate::number::{Decimal, DecimalError, parse_integer};
use crate::reply::{Refusal, Reply};

impl Expiry {
    /// The deadline that it stands for, for a command at a time and a key that had a deadline.
    pub(super) fn deadline(
        self,
        now: UnixMillis,
        before: Option<UnixMillis>,
    ) -> Option<UnixMillis> {
        match self {
            Expiry::Never => None,
            Expiry::Keep => before,
            Expiry::In(ms) => Some(now.after(ms)),
            Expiry::At(time) => Some(time),
        }
    }
}

impl Store {
    pub(super) fn read_string(&self, now: UnixMillis, command: &Command) -> Outcome {
        Ok(match command {
            Command::Get { key } => match self.live(now, key)? {
                // Moved, because the first clone of a record allocates.
                Some(Value { kind: Kind::String, is_paged: false, data, .. }) => Reply::Value(data),
                other => value_or_missing(self.bytes_if_any(key, &other)?),
            },
            Command::GetMany { keys } => {
                let mut bytes = 0;
                let mut replies = Vec::with_capacity(keys.len());
                for key in keys {
                    // What is no string counts as missing here.
                    let value = self.live(now, key)?.filter(|value| value.kind == Kind::String);
                    let data = self.bytes_if_any(key, &value)?;
                    bytes += data.as_ref().map_or(0, Bytes::len);
                    if bytes > self.answer_bytes_max() {
                        return Ok(Reply::Refused(Refusal::AnswerTooLong));
                    }
                    replies.push(value_or_missing(data));
                }
                Reply::List(replies)
            }
            Command::GetRange { key, start, end } => {
                let string = self.look_string(now, key)?.unwrap_or_default();
                let part = self.checked_bytes_in(&string, part(string.length(), *start, *end))?;
                // A slice would keep the whole string in memory.
                Reply::Value(Bytes::copy_from_slice(&part))
            }
            Command::Length { key } => {
                length(self.look_string(now, key)?.as_ref().map_or(0, StoredString::length))
            }
            _ => Reply::Refused(Refusal::Unsupported),
        })
    }

    pub(super) fn change_string(&mut self, command: &Command) -> Outcome {
        match command {
            Command::Set(set) => self.set(set),
            Command::SetMany { pairs, only_if_none_exists: false } => {
                self.set_many(pairs, Expiry::Never, SetCondition::Always)
            }
            Command::SetMany { pairs, only_if_none_exists: true } => {
                let reply = self.set_many(pairs, Expiry::Never, SetCondition::Missing)?;
                Ok(Reply::Integer((reply == Reply::Done).into()))
            }
            Command::SetExpiring { pairs, expiry, condition } => {
                self.set_many(pairs, *expiry, *condition)
            }
            Command::GetAndExpire { key, expiry } => {
                let Found { stored, live } = self.find(key)?;
                let Some(value) = live else { return Ok(Reply::Missing) };
                let deadline = expiry.deadline(self.meta.now, value.deadline);
                let data = self.string_bytes(key, &value)?;
                // A read that leaves the deadline alone must not end a watch.
                if deadline != value.deadline || matches!(expiry, Expiry::In(_) | Expiry::At(_)) {
                    self.write(key, stored.as_ref(), Some(Value { deadline, ..value }))?;
                }
                Ok(Reply::Value(data))
            }
            Command::GetAndDelete { key } => {
                let Found { stored, live } = self.find(key)?;
                let data = self.bytes_if_any(key, &live)?;
                self.write(key, stored.as_ref(), None)?;
                Ok(value_or_missing(data))
            }
            Command::Append { key, value } => self.write_part(key, None, value, usize::MAX),
            Command::SetRange { key, value, .. } if value.is_empty() => {
                self.read_string(self.meta.now, &Command::Length { key: key.clone() })
            }
            Command::SetRange { key, offset, value } => {
                self.write_part(key, Some(*offset), value, usize::MAX)
            }
            Command::Increment { key, by } => self.edit(key, |before| {
                let sum = integer_sum(before, *by)?;
                Ok((Reply::Integer(sum), sum.to_string().into()))
            }),
            Command::IncrementDecimal { key, by } => self.edit(key, |before| {
                let sum = decimal_sum(before, *by)?;
                Ok((Reply::Value(sum.clone()), sum))
            }),
            _ => Ok(Reply::Refused(Refusal::Unsupported)),
        }
    }

    pub(super) fn set(&mut self, set: &Set) -> Outcome {
        if set.value.len() > self.rules().value_bytes_max() {
            return Ok(Reply::Refused(Refusal::ValueTooLong));
        }
        let stored = self.load_value(&set.key)?;
        let live = stored.as_ref().filter(|value| value.is_live(self.meta.now));
        let old = live.filter(|_| set.gives_old).map(|old| self.string_bytes(&set.key, old));
        let old = old.transpose()?;
        let is_due = match set.condition {
            SetCondition::Always => true,
            SetCondition::Missing => live.is_none(),
            SetCondition::Exists => live.is_some(),
        };
        if is_due {
            let before = live.and_then(|value| value.deadline);
            let deadline = set.expiry.deadline(self.meta.now, before);
            self.write_string(&set.key, stored.as_ref(), &set.value, deadline)?;
        }
        Ok(match (set.gives_old, is_due) {
            (true, _) => value_or_missing(old),
            (false, true) => Reply::Done,
            (false, false) => Reply::Missing,
        })
    }

    fn set_many(
        &mut self,
        pairs: &[(Bytes, Bytes)],
        expiry: Expiry,
        condition: SetCondition,
    ) -> Outcome {
        if pairs.iter().any(|(_, value)| value.len() > self.rules().value_bytes_max()) {
            return Err(Refusal::ValueTooLong.into());
        }
        let now = self.meta.now;
        if condition != SetCondition::Always {
            for (key, _) in pairs {
                if self.live(now, key)?.is_some() != (condition == SetCondition::Exists) {
                    return Ok(Reply::Missing);
                }
            }
        }
        for (key, value) in pairs {
            let stored = self.load_value(key)?;
            let before = stored.as_ref().filter(|it| it.is_live(now)).and_then(|it| it.deadline);
            self.write_string(key, stored.as_ref(), value, expiry.deadline(now, before))?;
        }
        Ok(Reply::Done)
    }

    /// Writes over a part of a string, or at its end if there is no offset.
    pub(super) fn write_part(
        &mut self,
        key: &Bytes,
        offset: Option<u64>,
        part: &Bytes,
        length_max: usize,
    ) -> Outcome {
        let open = self.open_string(key)?;
        let offset = offset.map(|offset| usize::try_from(offset).unwrap_or(usize::MAX));
        let offset = offset.unwrap_or(open.length());
        if offset.saturating_add(part.len()) > length_max {
            return Err(Refusal::BeyondLength.into());
        }
        self.close_with_part(open, offset, part).map(length)
    }

    /// The bytes of a value under a key, if there is one. A value that is no string is refused.
    fn bytes_if_any(&self, key: &[u8], value: &Option<Value>) -> Outcome<Option<Bytes>> {
        value.as_ref().map(|value| self.string_bytes(key, value)).transpose()
    }

    /// Replaces a string, which keeps its deadline, by what `change` makes of it, or of none.
    fn edit(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(Option<&[u8]>) -> Result<(Reply, Bytes), Refusal>,
    ) -> Outcome {
        let Found { stored, live } = self.find(key)?;
        let deadline = live.as_ref().and_then(|value| value.deadline);
        let (reply, after) = change(self.bytes_if_any(key, &live)?.as_deref())?;
        self.write(key, stored.as_ref(), Some(Value::string(after, deadline)))?;
        Ok(reply)
    }
}

/// The sum of an integer, or of 0 if there is none, and another.
pub(super) fn integer_sum(text: Option<&[u8]>, by: i64) -> Result<i64, Refusal> {
    let number = text.map_or(Some(0), parse_integer).ok_or(Refusal::NotAnInteger)?;
    number.checked_add(by).ok_or(Refusal::Overflow)
}

/// The text of the sum of a decimal number, or of 0 if there is none, and another.
pub(super) fn decimal_sum(text: Option<&[u8]>, by: Decimal) -> Result<Bytes, Refusal> {
    let number = text.map_or(Ok(Decimal::default()), Decimal::parse);
    let number = number.map_err(|error| match error {
        DecimalError::NotANumber => Refusal::NotANumber,
        DecimalError::TooLarge => Refusal::Overflow,
    })?;
    Ok(number.plus(by).ok_or(Refusal::Overflow)?.to_string().into())
}

/// Refuses a value whose `data` are not the bytes of a string. [`Store::string_bytes`] reads paged strings too.
pub(super) fn string(value: Option<Value>) -> Result<Option<Value>, Refusal> {
    match value {
        Some(value) if value.kind != Kind::String => Err(Refusal::WrongType),
        Some(value) if value.is_paged => Err(Refusal::Unsupported),
        value => Ok(value),
    }
}

fn value_or_missing(data: Option<Bytes>) -> Reply {
    data.map_or(Reply::Missing, Reply::Value)
}

fn length(bytes: usize) -> Reply {
    Reply::Integer(bytes as i64)
}

/// The places from `start` to `end`, both included, in a string of so many bytes. Negative numbers count from the end.
fn part(bytes: usize, start: i64, end: i64) -> Range<usize> {
    let length = bytes as i64;
    let place = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let is_reversed = start < 0 && end < 0 && start > end;
    let (start, end) = (place(start), place(end).min(length - 1));
    if is_reversed || start > end {
        return 0..0;
    }
    start as usize..end as usize + 1
}
