//! Reads files and payloads. No input makes it panic.

mod input;
mod lzf;
mod packed;
mod spans;
mod stream;
mod value;

use std::io::Read;

use bytes::Bytes;

use crate::checksum::crc64;
use crate::format::*;
use crate::{Element, Error, Kind};
use input::Input;
use value::Encoding;

/// The first version that ends with a checksum.
const VERSION_WITH_CHECKSUM: u16 = 5;

/// Gets each element of a value. Its error ends the reading.
pub type Visit<'a, E> = &'a mut dyn FnMut(Element) -> Result<(), E>;

/// What a file holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A note about the file, such as the version of the server that wrote it.
    Aux {
        /// What it is about.
        name: Bytes,
        /// What it says.
        value: Bytes,
    },
    /// The source code of a library of functions.
    Library(Bytes),
    /// Data of the module with this name that belongs to no key. It is skipped.
    ModuleData(String),
    /// A key. [`Reader::elements`] reads its value.
    Key(Key),
    /// A key whose type has no counterpart here. Its value is skipped.
    Foreign {
        /// The number of its database.
        database: u64,
        /// The key itself.
        name: Bytes,
        /// What its value is, as in "a value of the module type ReJSON-RL".
        what: String,
    },
}

/// A key in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// The key itself.
    pub name: Bytes,
    /// The type of its value.
    pub kind: Kind,
    /// When it expires, in milliseconds since 1970.
    pub deadline: Option<u64>,
}

/// Reads a file from its first byte to its last. After an error it must not be used, unless that was
/// [only about a value](Reader::elements).
pub struct Reader<'a> {
    input: Input<'a>,
    version: u16,
    database: u64,
    /// The value that comes next in the input.
    unread: Option<Encoding>,
}

impl<'a> Reader<'a> {
    /// Reads the header. `source` should be buffered. No string may be longer than `string_bytes_max`, expanded or not.
    ///
    /// # Errors
    /// If it is no RDB file, or one of an unknown version.
    pub fn open(source: impl Read + 'a, string_bytes_max: usize) -> Result<Self, Error> {
        let mut input = Input::new(source, string_bytes_max);
        input.checksum = Some(0);
        let header: [u8; 9] = input.array()?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let version = version.ok_or(Error::Damaged("it does not begin as an RDB file does"))?;
        Ok(Reader { input, version: known(version)?, database: 0, unread: None })
    }

    /// Reads each value that is a string of more than `bytes` as spans. Such a string may have any length.
    pub fn with_spans_above(mut self, bytes: usize) -> Self {
        self.input.spans_above = bytes as u64;
        self
    }

    /// How many bytes were read.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// The next record, or none at the end. Only the end tells that the checksum is right. A value that was not read is skipped.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn record(&mut self) -> Result<Option<Record>, Error> {
        self.read_value(&mut |_| Ok::<(), Error>(()))?;
        let input = &mut self.input;
        let mut deadline = None;
        let number = loop {
            match input.byte()? {
                DATABASE => self.database = input.number()?,
                DEADLINE_MS => deadline = Some(i64::from_le_bytes(input.array()?)),
                DEADLINE_S => deadline = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1000),
                FREQUENCY => input.byte().map(drop)?,
                IDLE_TIME => input.skip_numbers(1)?,
                DATABASE_SIZES => input.skip_numbers(2)?,
                SLOT_SIZES => input.skip_numbers(3)?,
                number => break number,
            }
        };
        Ok(Some(match number {
            END => return self.end().map(|()| None),
            AUX => Record::Aux { name: input.string()?, value: input.string()? },
            FUNCTIONS => Record::Library(input.string()?),
            MODULE_DATA => Record::ModuleData(skip_module_data(input)?),
            SLOT_IMPORT_OR_KEY_META if self.version == VERSION_VALKEY => {
                return Err(Error::Unsupported("a slot that was being moved"));
            }
            SLOT_IMPORT_OR_KEY_META => {
                return Err(Error::Unsupported("data that a module keeps with a key"));
            }
            MODULE_2 => {
                let name = input.string()?;
                let what = format!("a value of the module type {}", skip_module_data(input)?);
                Record::Foreign { database: self.database, name, what }
            }
            REDIS_ARRAY if VERSIONS_REDIS_ONLY.contains(&self.version) => {
                let name = input.string()?;
                skip_array(input)?;
                Record::Foreign { database: self.database, name, what: "an array".into() }
            }
            _ => {
                let encoding =
                    Encoding::of(number, self.version).map_err(|error| match input.string() {
                        Ok(key) if number < TYPES_END => Error::UnknownKey { key, number },
                        _ => error,
                    })?;
                let kind = self.unread.insert(encoding).kind;
                let deadline = deadline.map(|time| time.max(0) as u64);
                Record::Key(Key { database: self.database, name: input.string()?, kind, deadline })
            }
        }))
    }

    /// Visits the elements of the key that was read last. Old servers wrote values without any.
    ///
    /// # Errors
    /// See [`Error`]; and the first error of `visit`. [`Error::TooLong`] and [`Error::Unsupported`] come only after the whole
    /// value, so the next record can be read. The visited elements mean nothing then.
    pub fn elements<E: From<Error>>(&mut self, visit: Visit<E>) -> Result<(), E> {
        self.read_value(visit)?.map_or(Ok(()), |obstacle| Err(obstacle.into()))
    }

    /// Reads the value to its end, and returns why it can't be used, if so.
    fn read_value<E: From<Error>>(&mut self, visit: Visit<E>) -> Result<Option<Error>, E> {
        let Some(encoding) = self.unread.take() else { return Ok(None) };
        self.input.goes_on = true;
        let read = encoding.read(&mut self.input, visit);
        self.input.goes_on = false;
        read.map(|()| self.input.obstacle.take())
    }

    fn end(&mut self) -> Result<(), Error> {
        if self.version < VERSION_WITH_CHECKSUM {
            return Ok(());
        }
        let found = self.input.checksum;
        match u64::from_le_bytes(self.input.array()?) {
            // A server with `rdbchecksum no` writes 0.
            written if written == 0 || Some(written) == found => Ok(()),
            _ => Err(Error::Checksum),
        }
    }
}

/// What `DUMP` answers and `RESTORE` takes: one value, without its key and its time.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    encoding: Encoding,
    value: &'a [u8],
    spans_above: u64,
}

impl<'a> Payload<'a> {
    /// Checks the version, the checksum and the type.
    ///
    /// # Errors
    /// [`Error::Version`] and [`Error::Checksum`] come before all others.
    pub fn open(bytes: &'a [u8]) -> Result<Self, Error> {
        let (body, version) = unseal(bytes)?;
        let (&number, value) = body.split_first().ok_or(Error::Truncated)?;
        if let MODULE_1 | MODULE_2 = number {
            return Err(Error::Module(module_name(Input::new(value, 0).number()?)));
        }
        let encoding =
            if number == STRING_SPANS { Encoding::SPANS } else { Encoding::of(number, version)? };
        Ok(Payload { encoding, value, spans_above: u64::MAX })
    }

    /// As [`Reader::with_spans_above`].
    pub fn with_spans_above(self, bytes: usize) -> Self {
        Payload { spans_above: bytes as u64, ..self }
    }

    /// Whether it has Quorate's own encoding for a [part](crate::write::part) of a string.
    pub fn lists_spans(&self) -> bool {
        self.encoding == Encoding::SPANS
    }

    /// The type of its value.
    pub fn kind(&self) -> Kind {
        self.encoding.kind
    }

    /// Visits the elements of its value. No string may be longer than `string_bytes_max`, expanded or not.
    ///
    /// # Errors
    /// See [`Error`]; and the first error of `visit`.
    pub fn elements<E: From<Error>>(
        &self,
        string_bytes_max: usize,
        visit: Visit<E>,
    ) -> Result<(), E> {
        self.encoding.read(&mut self.input(string_bytes_max), visit)
    }

    /// As [`Payload::elements`], but all compressed strings together may expand to at most `bytes_max`. That bounds the work also
    /// for what is never visited, such as the deleted entries of a stream. Returns the expanded bytes too, also after an error.
    pub fn elements_within<E: From<Error>>(
        &self,
        bytes_max: usize,
        visit: Visit<E>,
    ) -> (Result<(), E>, u64) {
        let mut input = self.input(bytes_max);
        input.expansion_left = bytes_max as u64;
        let read = self.encoding.read(&mut input, visit);
        (read, bytes_max as u64 - input.expansion_left)
    }

    fn input(&self, string_bytes_max: usize) -> Input<'a> {
        let mut input = Input::new(self.value, string_bytes_max);
        input.spans_above = self.spans_above;
        input
    }
}

/// The texts of the libraries in what `FUNCTION DUMP` has answered. Compressed ones may expand to `bytes_max` together.
///
/// # Errors
/// [`Error::UnknownType`] if the payload holds something else; and see [`Error`].
pub fn libraries(payload: &[u8], bytes_max: usize) -> Result<Vec<Bytes>, Error> {
    let (body, _) = unseal(payload)?;
    let mut input = Input::new(body, bytes_max);
    input.expansion_left = bytes_max as u64;
    let mut sources = Vec::new();
    while input.offset < body.len() as u64 {
        let source = match input.byte()? {
            FUNCTIONS => input.string()?,
            other => return Err(Error::UnknownType(other)),
        };
        // So the list takes no more memory than some times the payload.
        if !source.starts_with(b"#!") {
            return Err(Error::Damaged("a library does not name its engine"));
        }
        sources.push(source);
    }
    Ok(sources)
}

/// The body and the version of a payload whose checksum is right.
fn unseal(bytes: &[u8]) -> Result<(&[u8], u16), Error> {
    let (checked, checksum) = bytes.split_last_chunk().ok_or(Error::Checksum)?;
    let (body, version) = checked.split_last_chunk().ok_or(Error::Checksum)?;
    let version = known(u16::from_le_bytes(*version))?;
    let is_whole = crc64(0, checked) == u64::from_le_bytes(*checksum);
    if is_whole { Ok((body, version)) } else { Err(Error::Checksum) }
}

fn known(version: u16) -> Result<u16, Error> {
    let is_known = version <= *VERSIONS_REDIS_ONLY.end() || version == VERSION_VALKEY;
    if is_known { Ok(version) } else { Err(Error::Version(version)) }
}

/// Skips what a module has written, and returns its name. Each part says of which type it is.
fn skip_module_data(input: &mut Input) -> Result<String, Error> {
    let name = module_name(input.number()?);
    loop {
        match input.number()? {
            0 => return Ok(name),
            1 | 2 => input.skip_numbers(1)?,
            3 => input.array::<4>().map(drop)?,
            4 => input.array::<8>().map(drop)?,
            5 => input.skip_string()?,
            _ => return Err(Error::Damaged("the data of a module has an unknown form")),
        }
    }
}

/// Skips an array of Redis 8.8: its length, the place of the next insertion if it has one, and each index, form and value.
fn skip_array(input: &mut Input) -> Result<(), Error> {
    let (length, has_next_place) = (input.number()?, input.number()? != 0);
    input.skip_numbers(has_next_place.into())?;
    (0..length).try_for_each(|_| match (input.number()?, input.number()?) {
        (_, 0 | 3) => input.skip_string(),
        (_, 1 | 2) => input.array::<8>().map(drop),
        _ => Err(Error::Damaged("an element of an array has an unknown form")),
    })
}

/// The name in the id of a module's type: nine letters of 6 bits, before 10 bits of its version.
fn module_name(id: u64) -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|place| char::from(LETTERS[(id >> (58 - 6 * place)) as usize & 63])).collect()
}
