//! The lengths and strings of which everything else is made.

use std::io::{self, Read};

use bytes::Bytes;

use super::lzf;
use crate::Error;
use crate::checksum::crc64;

/// By how much a string grows before its next bytes have arrived.
pub(super) const STEP_BYTES: usize = 64 << 10;

/// Bytes of unknown origin.
pub(super) struct Input<'a> {
    source: Box<dyn Read + 'a>,
    pub(super) string_bytes_max: usize,
    /// A value that is a longer string is read as spans.
    pub(super) spans_above: u64,
    /// How many more bytes the compressed strings may have together, once they are expanded.
    pub(super) expansion_left: u64,
    /// How many bytes were read.
    pub(super) offset: u64,
    /// The checksum of these, if one is kept.
    pub(super) checksum: Option<u64>,
    /// Whether a value that can't be used is read to its end. Then `obstacle` gets the first reason.
    pub(super) goes_on: bool,
    pub(super) obstacle: Option<Error>,
}

/// What the first bytes of a string say.
enum Head {
    Length(u64),
    /// The string is stored in the special way with this number.
    Special(u8),
}

/// How the bytes of a string follow its head.
pub(super) enum StringForm {
    Plain { length: u64 },
    Compressed { stored: u64, length: u64 },
    Integer(i32),
}

impl<'a> Input<'a> {
    pub(super) fn new(source: impl Read + 'a, string_bytes_max: usize) -> Self {
        Input {
            source: Box::new(source),
            string_bytes_max,
            spans_above: u64::MAX,
            expansion_left: u64::MAX,
            offset: 0,
            checksum: None,
            goes_on: false,
            obstacle: None,
        }
    }

    /// Gives up the present value. It fails unless the input [goes on](Input::goes_on).
    pub(super) fn give_up(&mut self, why: Error) -> Result<(), Error> {
        if !self.goes_on {
            return Err(why);
        }
        self.obstacle.get_or_insert(why);
        Ok(())
    }

    fn skip(&mut self, mut length: u64) -> Result<(), Error> {
        let mut room = vec![0; length.min(STEP_BYTES as u64) as usize];
        while length > 0 {
            let step = length.min(STEP_BYTES as u64);
            self.fill(&mut room[..step as usize])?;
            length -= step;
        }
        Ok(())
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.source.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::Truncated,
            _ => Error::Io(error),
        })?;
        self.offset += bytes.len() as u64;
        self.checksum = self.checksum.map(|crc| crc64(crc, bytes));
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Error> {
        Ok(self.array::<1>()?[0])
    }

    /// A time in milliseconds. It is negative if it is above `i64::MAX`.
    pub(super) fn time(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_le_bytes)
    }

    fn head(&mut self) -> Result<Head, Error> {
        let first = self.byte()?;
        Ok(match first {
            0x00..=0x3f => Head::Length(first.into()),
            0x40..=0x7f => Head::Length(u64::from(first & 0x3f) << 8 | u64::from(self.byte()?)),
            0x80 => Head::Length(u32::from_be_bytes(self.array()?).into()),
            0x81 => Head::Length(u64::from_be_bytes(self.array()?)),
            0x82..=0xbf => return Err(Error::Damaged("a length has an unknown form")),
            0xc0..=0xff => Head::Special(first & 0x3f),
        })
    }

    /// A length, a count, or any other number without a sign.
    pub(super) fn number(&mut self) -> Result<u64, Error> {
        match self.head()? {
            Head::Length(number) => Ok(number),
            Head::Special(_) => Err(Error::Damaged("a string is where a number belongs")),
        }
    }

    pub(super) fn skip_numbers(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    pub(super) fn string(&mut self) -> Result<Bytes, Error> {
        let form = self.string_form()?;
        self.string_in(form)
    }

    /// Skips a string of any length.
    pub(super) fn skip_string(&mut self) -> Result<(), Error> {
        match self.string_form()? {
            StringForm::Plain { length: stored } | StringForm::Compressed { stored, .. } => {
                self.skip(stored)
            }
            StringForm::Integer(_) => Ok(()),
        }
    }

    pub(super) fn string_form(&mut self) -> Result<StringForm, Error> {
        Ok(match self.head()? {
            Head::Length(length) => StringForm::Plain { length },
            Head::Special(0) => StringForm::Integer(i8::from_le_bytes(self.array()?).into()),
            Head::Special(1) => StringForm::Integer(i16::from_le_bytes(self.array()?).into()),
            Head::Special(2) => StringForm::Integer(i32::from_le_bytes(self.array()?)),
            Head::Special(3) => {
                StringForm::Compressed { stored: self.number()?, length: self.number()? }
            }
            Head::Special(_) => return Err(Error::Damaged("a string has an unknown form")),
        })
    }

    /// The string whose form was just read. It is empty if its length has made the input give up the value.
    pub(super) fn string_in(&mut self, form: StringForm) -> Result<Bytes, Error> {
        let bytes = match form {
            StringForm::Plain { length: stored @ length }
            | StringForm::Compressed { stored, length }
                if length.max(stored) > self.string_bytes_max as u64 && self.goes_on =>
            {
                self.give_up(Error::TooLong(self.string_bytes_max))?;
                self.skip(stored).map(|()| Vec::new())?
            }
            StringForm::Plain { length } => self.bytes(length)?,
            StringForm::Integer(number) => number.to_string().into(),
            StringForm::Compressed { stored, length } => {
                let plain = self.allowed(length)?;
                let left = self.expansion_left.checked_sub(length);
                self.expansion_left = left.ok_or(Error::TooLong(self.string_bytes_max))?;
                lzf::expand(&self.bytes(stored)?, plain)?
            }
        };
        Ok(bytes.into())
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, Error> {
        let length = self.allowed(length)?;
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let before = bytes.len();
            bytes.resize(length.min(before + STEP_BYTES), 0);
            self.fill(&mut bytes[before..])?;
        }
        Ok(bytes)
    }

    fn allowed(&self, length: u64) -> Result<usize, Error> {
        let length = usize::try_from(length).ok().filter(|it| *it <= self.string_bytes_max);
        length.ok_or(Error::TooLong(self.string_bytes_max))
    }
}
