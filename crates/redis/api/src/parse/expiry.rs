//! When a key is to expire, in all the forms in which clients say it.

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_redis::command::{Expiry, UnixMillis};

use super::words::{SYNTAX, integer};
use crate::resp::value::ErrorText;

/// The unit of a number, and whether it counts from now or is a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) is_seconds: bool,
    pub(super) is_time: bool,
}

impl Unit {
    /// The unit that an option of `SET` or `GETEX` names.
    pub(super) fn of_option(option: &[u8]) -> Option<Unit> {
        match option.to_ascii_lowercase().as_slice() {
            b"ex" => Some(Unit { is_seconds: true, is_time: false }),
            b"px" => Some(Unit { is_seconds: false, is_time: false }),
            b"exat" => Some(Unit { is_seconds: true, is_time: true }),
            b"pxat" => Some(Unit { is_seconds: false, is_time: true }),
            _ => None,
        }
    }

    /// The expiry that a number stands for. `name` is the command, for the error.
    pub(super) fn expiry(self, text: &[u8], name: &str) -> Result<Expiry, ErrorText> {
        let number = integer(text)?;
        let invalid = || ErrorText::from(format!("ERR invalid expire time in '{name}' command"));
        let ms = if self.is_seconds { number.checked_mul(1000) } else { Some(number) };
        let ms = ms.ok_or_else(invalid)?;
        if self.is_time {
            return Ok(Expiry::At(UnixMillis(u64::try_from(ms).unwrap_or(0))));
        }
        // Times are signed numbers for clients.
        let is_told = i64::try_from(now().0).is_ok_and(|now| ms.checked_add(now).is_some());
        if !is_told {
            return Err(invalid());
        }
        // What has expired before now is gone at once.
        Ok(u64::try_from(ms).map_or(Expiry::At(UnixMillis(0)), Expiry::In))
    }

    /// The same, where the number must not be below zero.
    pub(super) fn not_negative(self, text: &[u8], name: &str) -> Result<Expiry, ErrorText> {
        if integer(text)? < 0 {
            return Err(format!("ERR invalid expire time in '{name}' command").into());
        }
        self.expiry(text, name)
    }

    /// The same, where the number must be above zero.
    pub(super) fn future(self, text: &[u8], name: &str) -> Result<Expiry, ErrorText> {
        if integer(text)? <= 0 {
            return Err(format!("ERR invalid expire time in '{name}' command").into());
        }
        self.expiry(text, name)
    }
}

/// The options of `SET` and `GETEX` that say when a key expires: at most one of them, which may be repeated. Its number is
/// judged at the end, so that an unknown option is found first.
#[derive(Default)]
pub(super) struct ExpiryOption<'a> {
    given: Option<(Option<Unit>, &'a [u8])>,
}

impl<'a> ExpiryOption<'a> {
    /// Takes `KEEPTTL` or `PERSIST`.
    pub(super) fn take_word(&mut self) -> Result<(), ErrorText> {
        self.put((None, &[]))
    }

    /// Takes an option with a number.
    pub(super) fn take(&mut self, unit: Unit, number: Option<&'a Bytes>) -> Result<(), ErrorText> {
        self.put((Some(unit), number.ok_or(SYNTAX)?))
    }

    fn put(&mut self, given: (Option<Unit>, &'a [u8])) -> Result<(), ErrorText> {
        match self.given.replace(given) {
            Some((unit, _)) if unit != given.0 => Err(SYNTAX),
            _ => Ok(()),
        }
    }

    /// What they say: `none` if there is no option, and `word` for one without a number.
    pub(super) fn expiry(
        self,
        name: &str,
        none: Expiry,
        word: Expiry,
    ) -> Result<Expiry, ErrorText> {
        match self.given {
            None => Ok(none),
            Some((None, _)) => Ok(word),
            Some((Some(unit), number)) => unit.future(number, name),
        }
    }

    /// The same for fields of a hash, whose number may be zero.
    pub(super) fn of_fields(
        self,
        name: &str,
        none: Expiry,
        word: Expiry,
    ) -> Result<Expiry, ErrorText> {
        match self.given {
            Some((Some(unit), number)) => unit.not_negative(number, name),
            _ => self.expiry(name, none, word),
        }
    }
}
