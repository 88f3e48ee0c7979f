//! The encoding of single fields: integers, strings, bytes, arrays and tagged fields.

use bytes::{Buf, Bytes};

use crate::ErrorCode;

/// A decoded message takes at most this much memory for each of its bytes, plus [`DECODED_BYTES_BASE`].
pub const DECODED_BYTES_PER_BYTE: usize = 8;
/// The memory that a decoded message may take however short it is.
pub const DECODED_BYTES_BASE: usize = 1 << 20;
/// The most array elements and tagged fields in one request or header. It bounds the time that decoding takes.
pub const REQUEST_ELEMENTS_MAX: usize = 1 << 18;
/// The longest string, in all versions.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The id of a topic. All zeros mean "none".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// No id.
    pub const ZERO: Self = Self([0; 16]);
}

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The API has no such version here.
    #[error("version {0} of the API is not supported")]
    UnsupportedVersion(i16),
    /// A field or a count reaches beyond the end.
    #[error("the message ends inside a field")]
    Truncated,
    /// A field has a value that its type does not allow.
    #[error("the message has {0}")]
    Invalid(&'static str),
    /// See [`DECODED_BYTES_PER_BYTE`] and [`REQUEST_ELEMENTS_MAX`].
    #[error("the message has too many elements")]
    TooManyElements,
}

/// A value with an encoding.
pub(crate) trait Field: Sized {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError>;
    fn write(&self, writer: &mut Writer);
}

/// A value that follows its length. The length -1 means null.
pub(crate) trait Sequence: Sized {
    /// Whether the length has two bytes instead of four, in versions that are not flexible.
    const SHORT: bool = false;

    /// `length` is at most the number of bytes left.
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError>;
    fn write_with_length(&self, writer: &mut Writer);
}

pub(crate) struct Reader {
    pub(crate) version: i16,
    pub(crate) flexible: bool,
    input: Bytes,
    memory_left: usize,
    elements_left: usize,
}

pub(crate) struct Writer<'a> {
    pub(crate) version: i16,
    flexible: bool,
    output: &'a mut Vec<u8>,
}

impl Reader {
    pub(crate) fn new(input: Bytes, version: i16, flexible: bool, elements_max: usize) -> Self {
        let memory_left =
            input.len().saturating_mul(DECODED_BYTES_PER_BYTE).saturating_add(DECODED_BYTES_BASE);
        Self { version, flexible, input, memory_left, elements_left: elements_max }
    }

    /// The number of tagged fields at the end of a struct.
    pub(crate) fn tag_count(&mut self) -> Result<u32, DecodeError> {
        let count = if self.flexible { self.varint()? } else { 0 };
        self.charge(count as usize, 0)?;
        Ok(count)
    }

    /// The next tag and its bytes.
    pub(crate) fn tagged(&mut self) -> Result<(u32, Bytes), DecodeError> {
        let tag = self.varint()?;
        let length = self.varint()? as usize;
        if length > self.input.len() {
            return Err(DecodeError::Truncated);
        }
        Ok((tag, self.input.split_to(length)))
    }

    /// Reads a value from the bytes of a tagged field.
    pub(crate) fn read_inside<T: Field>(&mut self, bytes: Bytes) -> Result<T, DecodeError> {
        let rest = std::mem::replace(&mut self.input, bytes);
        let value = T::read(self);
        self.input = rest;
        value
    }

    /// Skips the tagged fields of a header, and returns the bytes after them.
    pub(crate) fn after_tags(mut self) -> Result<Bytes, DecodeError> {
        for _ in 0..self.tag_count()? {
            self.tagged()?;
        }
        Ok(self.input)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let bytes = *self.input.first_chunk().ok_or(DecodeError::Truncated)?;
        self.input.advance(N);
        Ok(bytes)
    }

    fn varint(&mut self) -> Result<u32, DecodeError> {
        let mut rest = &self.input[..];
        let value =
            take_varint(&mut rest, u32::BITS).ok_or(DecodeError::Invalid("a malformed varint"))?;
        self.input.advance(self.input.len() - rest.len());
        Ok(value as u32)
    }

    /// Every element takes at least one byte, so no length may exceed the bytes left.
    fn length(&mut self, short: bool) -> Result<Option<usize>, DecodeError> {
        let length = match (self.flexible, short) {
            (true, _) => i64::from(self.varint()?) - 1,
            (false, true) => i16::read(self)?.into(),
            (false, false) => i32::read(self)?.into(),
        };
        match usize::try_from(length) {
            Ok(length) if length > self.input.len() => Err(DecodeError::Truncated),
            length => Ok(length.ok()),
        }
    }

    fn charge(&mut self, elements: usize, bytes: usize) -> Result<(), DecodeError> {
        self.elements_left =
            self.elements_left.checked_sub(elements).ok_or(DecodeError::TooManyElements)?;
        self.memory_left =
            self.memory_left.checked_sub(bytes).ok_or(DecodeError::TooManyElements)?;
        Ok(())
    }
}

impl<'a> Writer<'a> {
    pub(crate) fn new(output: &'a mut Vec<u8>, version: i16, flexible: bool) -> Self {
        Self { version, flexible, output }
    }

    /// Writes a count of zero tagged fields, and returns its position.
    pub(crate) fn begin_tags(&mut self) -> usize {
        let position = self.output.len();
        if self.flexible {
            self.output.push(0);
        }
        position
    }

    /// Adds a tagged field. No struct has 128 of them, so their count stays one byte.
    pub(crate) fn tagged(&mut self, count_position: usize, tag: u32, value: &impl Field) {
        if !self.flexible {
            return;
        }
        let mut bytes = Vec::new();
        value.write(&mut Writer::new(&mut bytes, self.version, true));
        self.output[count_position] += 1;
        put_varint(self.output, tag.into());
        put_varint(self.output, bytes.len() as u64);
        self.output.extend_from_slice(&bytes);
    }

    fn length(&mut self, length: Option<usize>, short: bool) {
        let length = length.map_or(-1, |length| length as i64);
        match (self.flexible, short) {
            (true, _) => put_varint(self.output, (length + 1) as u64),
            (false, true) => (length as i16).write(self),
            (false, false) => (length as i32).write(self),
        }
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                reader.array().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer) {
                writer.output.extend_from_slice(&self.to_be_bytes());
            }
        }
    )*};
}

integers!(i8, i16, u16, i32, i64);

impl Field for bool {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(i8::read(reader)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }
}

impl Field for ErrorCode {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        i16::read(reader).map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }
}

impl Field for Uuid {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.array().map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        writer.output.extend_from_slice(&self.0);
    }
}

impl<T: Sequence> Field for T {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Option::<T>::read(reader)?.ok_or(DecodeError::Invalid("a null where a value is required"))
    }

    fn write(&self, writer: &mut Writer) {
        self.write_with_length(writer);
    }
}

impl<T: Sequence> Field for Option<T> {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.length(T::SHORT)?.map(|length| T::read_content(reader, length)).transpose()
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(value) => value.write_with_length(writer),
            None => writer.length(None, T::SHORT),
        }
    }
}

impl Sequence for String {
    const SHORT: bool = true;

    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::Invalid("a string of more than 32,767 bytes"));
        }
        reader.charge(0, length)?;
        let text = Self::from_utf8(reader.input[..length].to_vec());
        reader.input.advance(length);
        text.map_err(|_| DecodeError::Invalid("a string that is not UTF-8"))
    }

    fn write_with_length(&self, writer: &mut Writer) {
        // An error message that quotes a client's longest string is too long itself.
        let length = self.floor_char_boundary(STRING_BYTES_MAX);
        writer.length(Some(length), Self::SHORT);
        writer.output.extend_from_slice(&self.as_bytes()[..length]);
    }
}

impl Sequence for Bytes {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        Ok(reader.input.split_to(length))
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length(Some(self.len()), Self::SHORT);
        // With room for the fields that follow, which would otherwise double a large buffer.
        writer.output.reserve(self.len() + 64);
        writer.output.extend_from_slice(self);
    }
}

impl<T: Field> Sequence for Vec<T> {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        reader.charge(length, length.saturating_mul(size_of::<T>()))?;
        let mut elements = Self::with_capacity(length);
        for _ in 0..length {
            elements.push(T::read(reader)?);
        }
        Ok(elements)
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length(Some(self.len()), Self::SHORT);
        for element in self {
            element.write(writer);
        }
    }
}

/// Takes an unsigned varint from the front of `input`. `None` if it is cut off or has more than `bits` bits.
#[inline]
pub(crate) fn take_varint(input: &mut &[u8], bits: u32) -> Option<u64> {
    let (mut value, mut shift) = (0, 0);
    while shift < bits {
        let byte = *input.split_off_first()?;
        let digit = u64::from(byte & 0x7f);
        if bits - shift < 7 && digit >> (bits - shift) != 0 {
            return None;
        }
        value |= digit << shift;
        if byte < 0x80 {
            return Some(value);
        }
        shift += 7;
    }
    None
}

pub(crate) fn put_varint(output: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        output.push(value as u8 | 0x80);
        value >>= 7;
    }
    output.push(value as u8);
}
