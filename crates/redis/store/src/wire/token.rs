//! The parts of which commands and replies are made.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::WireError;
use crate::slot::{Position, Slot};

pub(super) fn put_number(into: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        into.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    into.put_u8(number as u8);
}

/// Small numbers are short, whatever their sign.
pub(super) fn put_signed(into: &mut BytesMut, number: i64) {
    put_number(into, (number << 1 ^ number >> 63) as u64);
}

pub(super) fn put_bytes(into: &mut BytesMut, bytes: &[u8]) {
    into.reserve(10 + bytes.len());
    put_number(into, bytes.len() as u64);
    into.put_slice(bytes);
}

pub(super) fn put_all(into: &mut BytesMut, all: &[Bytes]) {
    put_number(into, all.len() as u64);
    all.iter().for_each(|bytes| put_bytes(into, bytes));
}

/// 0 stands for none.
pub(super) fn put_next(into: &mut BytesMut, next: Option<Position>) {
    put_number(into, next.map_or(0, |next| next.number() + 1));
}

/// Takes the parts off some bytes of unknown origin.
pub(super) struct Reader {
    rest: Bytes,
    /// Whether it is within the commands of another command.
    is_nested: bool,
    /// Whether it is within the commands of a transaction across shards.
    is_in_step: bool,
}

impl Reader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Reader { rest: bytes, is_nested: false, is_in_step: false }
    }

    /// Reads the commands within a command. These may hold no others, so that the stack is bounded.
    pub(super) fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        if std::mem::replace(&mut self.is_nested, true) {
            return Err(WireError::TooDeep);
        }
        let inner = read(self);
        self.is_nested = false;
        inner
    }

    /// Reads a command of a transaction across shards, which may hold no such transaction.
    pub(super) fn in_step<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        if std::mem::replace(&mut self.is_in_step, true) {
            return Err(WireError::TooDeep);
        }
        read(self).inspect(|_| self.is_in_step = false)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Refuses what is left over.
    pub(super) fn end(self) -> Result<(), WireError> {
        if self.rest.is_empty() { Ok(()) } else { Err(WireError::UnknownBytes(self.rest.len())) }
    }

    pub(super) fn byte(&mut self, field: &'static str) -> Result<u8, WireError> {
        self.rest.try_get_u8().map_err(|_| WireError::Truncated(field))
    }

    /// Takes the next byte off if it is 0, and returns whether it was.
    pub(super) fn skip_zero(&mut self) -> bool {
        self.skip(0)
    }

    /// Takes the next byte off if it is this one, and returns whether it was.
    pub(super) fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.rest.first() == Some(&byte);
        if is_next {
            self.rest.advance(1);
        }
        is_next
    }

    pub(super) fn number(&mut self, field: &'static str) -> Result<u64, WireError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte(field)?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                break;
            }
            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(WireError::Unknown { field, value: u64::MAX })
    }

    pub(super) fn signed(&mut self, field: &'static str) -> Result<i64, WireError> {
        let number = self.number(field)?;
        Ok((number >> 1) as i64 ^ -((number & 1) as i64))
    }

    pub(super) fn small<T: TryFrom<u64>>(&mut self, field: &'static str) -> Result<T, WireError> {
        let value = self.number(field)?;
        T::try_from(value).map_err(|_| WireError::Unknown { field, value })
    }

    pub(super) fn flag(&mut self, field: &'static str) -> Result<bool, WireError> {
        match self.byte(field)? {
            0 => Ok(false),
            1 => Ok(true),
            value => Err(WireError::Unknown { field, value: value.into() }),
        }
    }

    pub(super) fn bytes(&mut self, field: &'static str) -> Result<Bytes, WireError> {
        let length = self.number(field)?;
        match usize::try_from(length) {
            Ok(length) if length <= self.rest.len() => Ok(self.rest.split_to(length)),
            _ => Err(WireError::Truncated(field)),
        }
    }

    pub(super) fn fixed<const N: usize>(
        &mut self,
        field: &'static str,
    ) -> Result<[u8; N], WireError> {
        let fixed = self.rest.first_chunk().copied().ok_or(WireError::Truncated(field))?;
        self.rest.advance(N);
        Ok(fixed)
    }

    /// A list, each part of which has at least one byte: so a wrong number takes no memory.
    pub(super) fn list<T>(
        &mut self,
        field: &'static str,
        mut part: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let count = self.small::<usize>(field)?;
        if count > self.rest.len() {
            return Err(WireError::Truncated(field));
        }
        let mut parts = Vec::with_capacity(count);
        for _ in 0..count {
            parts.push(part(self)?);
        }
        Ok(parts)
    }

    pub(super) fn keys(&mut self) -> Result<Vec<Bytes>, WireError> {
        self.list("keys", |reader| reader.bytes("key"))
    }

    pub(super) fn slot(&mut self) -> Result<Slot, WireError> {
        let value = self.small::<u16>("slot")?;
        Slot::new(value).ok_or(WireError::Unknown { field: "slot", value: value.into() })
    }

    pub(super) fn position(&mut self) -> Result<Position, WireError> {
        let value = self.number("position")?;
        Position::from_number(value).ok_or(WireError::Unknown { field: "position", value })
    }

    pub(super) fn next(&mut self) -> Result<Option<Position>, WireError> {
        let value = self.number("position")?;
        let unknown = WireError::Unknown { field: "position", value };
        value.checked_sub(1).map(|it| Position::from_number(it).ok_or(unknown)).transpose()
    }
}
