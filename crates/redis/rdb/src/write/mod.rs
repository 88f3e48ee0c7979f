//! Writes files and payloads in plain encodings of version 10, which Redis 7.0 and all later servers load.
//!
//! That version has no fields that expire, and Redis and Valkey have each added their own encoding. A hash with such fields is
//! written as Valkey 9 does, unless a file is for [Redis](Dialect). Other servers refuse it.

mod spans;
mod stream;

use crate::checksum::crc64;
use crate::format::*;
use crate::{Element, Id, Kind};
use spans::Spans;

/// The payload of a value, or of some of its elements. They must be in the order that [`Kind`] describes.
pub fn payload(kind: Kind, elements: &[Element]) -> Vec<u8> {
    payload_in(Shape::new(kind), elements)
}

fn payload_in(mut shape: Shape, elements: &[Element]) -> Vec<u8> {
    shape.add(elements);
    let mut bytes = vec![shape.encoding()];
    shape.put_head(&mut bytes);
    shape.put_part(elements, &mut 0, &mut bytes);
    shape.put_tail(elements, &mut bytes);
    seal(bytes, if shape.has_deadlines { VERSION_VALKEY } else { VERSION_PLAIN })
}

/// As [`payload`], for Quorate only: the spans of a string are written without the zeros around them, and a stream
/// keeps the active times of its consumers.
pub fn part(kind: Kind, elements: &[Element]) -> Vec<u8> {
    let [Element::Length(length), spans @ ..] = elements else {
        return payload_in(Shape { has_active_times: true, ..Shape::new(kind) }, elements);
    };
    let mut bytes = vec![STRING_SPANS];
    spans::put_listed(*length, spans, &mut bytes);
    seal(bytes, VERSION_PLAIN)
}

/// What `FUNCTION DUMP` answers for the libraries with these texts.
pub fn libraries<'a>(sources: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for source in sources {
        bytes.push(FUNCTIONS);
        put_string(&mut bytes, source);
    }
    seal(bytes, VERSION_PLAIN)
}

/// A payload of a type and a value, which get a version and a checksum.
pub fn seal(mut bytes: Vec<u8>, version: u16) -> Vec<u8> {
    bytes.extend(version.to_le_bytes());
    bytes.extend(crc64(0, &bytes).to_le_bytes());
    bytes
}

/// What must be known of a whole value before its first byte is written.
#[derive(Clone, Debug)]
pub struct Shape {
    kind: Kind,
    /// How many elements it has; of a stream, how many entries.
    length: u64,
    has_deadlines: bool,
    /// Whether a stream is written in the encoding that Redis 7.0 does not read.
    has_active_times: bool,
    /// Of a stream: how many nodes its entries are written in, and the ids at its ends.
    nodes: u64,
    ends: Option<(Id, Id)>,
    spans: Option<Spans>,
}

impl Shape {
    /// That of a value without elements.
    pub fn new(kind: Kind) -> Shape {
        Shape {
            kind,
            length: 0,
            has_deadlines: false,
            has_active_times: false,
            nodes: 0,
            ends: None,
            spans: None,
        }
    }

    /// Takes note of the next part of the value. It must be written in the same parts.
    pub fn add(&mut self, part: &[Element]) {
        if let [Element::Length(_), ..] = part {
            self.spans.get_or_insert_default().add(part);
        }
        let entries = stream::entries(part);
        self.nodes += stream::nodes(&entries).count() as u64;
        if let (Some((first, _)), Some((last, _))) = (entries.first(), entries.last()) {
            self.ends = Some((self.ends.map_or(*first, |ends| ends.0), *last));
        }
        self.length += if self.kind == Kind::Stream { entries.len() } else { part.len() } as u64;
        let expires = |it: &Element| matches!(it, Element::Field { deadline: Some(_), .. });
        self.has_deadlines |= part.iter().any(expires);
    }

    /// Whether it has no elements and needs some. No server loads such a value.
    pub fn is_empty(&self) -> bool {
        self.length == 0 && self.kind != Kind::Stream
    }

    fn encoding(&self) -> u8 {
        match self.kind {
            Kind::String => STRING,
            Kind::List => LIST,
            Kind::Set => SET,
            Kind::SortedSet => SORTED,
            Kind::Hash if self.has_deadlines => VALKEY_HASH_EXPIRING,
            Kind::Hash => HASH,
            Kind::Stream if self.has_active_times => STREAM_3,
            Kind::Stream => STREAM_2,
        }
    }

    fn put_head(&self, into: &mut Vec<u8>) {
        match self.kind {
            Kind::String => self.spans.iter().for_each(|spans| spans.put_head(into)),
            Kind::Stream => put_number(into, self.nodes),
            _ => put_number(into, self.length),
        }
    }

    fn put_part(&self, part: &[Element], string_offset: &mut u64, into: &mut Vec<u8>) {
        if let Some(spans) = &self.spans {
            return spans.put_part(part, string_offset, into);
        }
        for element in part {
            match element {
                Element::String(text) | Element::Item(text) | Element::Member(text) => {
                    put_string(into, text);
                }
                Element::Scored(member, score) => {
                    put_string(into, member);
                    into.extend(score.to_le_bytes());
                }
                Element::Field { name, value, deadline } => {
                    put_string(into, name);
                    put_string(into, value);
                    if self.has_deadlines {
                        into.extend(deadline.unwrap_or(NONE).to_le_bytes());
                    }
                }
                _ => {}
            }
        }
        stream::nodes(&stream::entries(part)).for_each(|node| stream::put_node(into, node));
    }

    fn put_tail(&self, last_part: &[Element], into: &mut Vec<u8>) {
        if let Some(spans) = &self.spans {
            spans.put_tail(into);
        } else if self.kind == Kind::Stream {
            stream::put_tail(
                into,
                self.length,
                self.ends.unwrap_or_default(),
                last_part,
                self.has_active_times,
            );
        }
    }
}

/// The servers that a file with fields that expire is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Valkey 9 and later.
    Valkey,
    /// Redis 7.4 and later.
    Redis,
}

impl Dialect {
    /// The nearest deadline of a field that the server takes. Those of Redis end in the year 4199.
    pub fn field_deadline(self, deadline: u64) -> u64 {
        if self == Dialect::Redis { deadline.clamp(1, (1 << 46) - 1) } else { deadline }
    }
}

/// Writes a file. The caller takes the bytes away as they come.
#[derive(Debug)]
pub struct Writer {
    bytes: Vec<u8>,
    /// The checksum of those that were taken.
    checksum: u64,
    /// How far the present value is written, if it comes as spans.
    string_offset: u64,
    /// None if the file has no fields that expire.
    dialect: Option<Dialect>,
}

impl Writer {
    /// Begins a file. If it is to have fields that expire, it gets the version of Valkey 9.
    pub fn new(has_deadlines: bool) -> Self {
        Writer::in_dialect(has_deadlines.then_some(Dialect::Valkey))
    }

    /// Begins a file. Without a dialect, it can't have fields that expire.
    pub fn in_dialect(dialect: Option<Dialect>) -> Self {
        let header = match dialect {
            Some(Dialect::Valkey) => format!("VALKEY{VERSION_VALKEY:03}"),
            Some(Dialect::Redis) => format!("REDIS{:04}", VERSIONS_REDIS_ONLY.start()),
            None => format!("REDIS{VERSION_PLAIN:04}"),
        };
        Writer {
            bytes: [header.as_bytes(), &[DATABASE, 0]].concat(),
            checksum: 0,
            string_offset: 0,
            dialect,
        }
    }

    /// Whether the version of the file has an encoding for a value.
    pub fn takes(&self, shape: &Shape) -> bool {
        self.dialect.is_some() || !shape.has_deadlines
    }

    /// Puts the keys that follow into a database. A file begins in database 0.
    pub fn database(&mut self, number: u64) {
        self.bytes.push(DATABASE);
        put_number(&mut self.bytes, number);
    }

    /// Adds a note. Servers ignore those that they don't know.
    pub fn aux(&mut self, name: &[u8], value: &[u8]) {
        self.bytes.push(AUX);
        put_string(&mut self.bytes, name);
        put_string(&mut self.bytes, value);
    }

    /// Adds the source code of a library of functions.
    pub fn library(&mut self, code: &[u8]) {
        self.bytes.push(FUNCTIONS);
        put_string(&mut self.bytes, code);
    }

    /// Begins a key, which expires at a time in milliseconds since 1970. The file must [take](Writer::takes) the value, and
    /// its parts must follow.
    pub fn key(&mut self, name: &[u8], deadline: Option<u64>, shape: &Shape) {
        if let Some(deadline) = deadline {
            self.bytes.push(DEADLINE_MS);
            self.bytes.extend(deadline.min(i64::MAX as u64).to_le_bytes());
        }
        let is_redis_hash = self.is_redis_hash(shape);
        self.bytes.push(if is_redis_hash { REDIS_HASH_EXPIRING } else { shape.encoding() });
        put_string(&mut self.bytes, name);
        if is_redis_hash {
            // Deadlines count from one before this time, and 0 stands for none.
            self.bytes.extend(1u64.to_le_bytes());
        }
        shape.put_head(&mut self.bytes);
        self.string_offset = 0;
    }

    /// Adds a part of a value. The last part of a stream has its counters and all its groups.
    pub fn part(&mut self, shape: &Shape, part: &[Element], is_last: bool) {
        if self.is_redis_hash(shape) {
            return put_redis_fields(part, &mut self.bytes);
        }
        shape.put_part(part, &mut self.string_offset, &mut self.bytes);
        if is_last {
            shape.put_tail(part, &mut self.bytes);
        }
    }

    /// How many bytes wait to be taken.
    pub fn waiting(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        self.checksum = crc64(self.checksum, &self.bytes);
        std::mem::take(&mut self.bytes)
    }

    /// The last bytes of the file.
    pub fn end(mut self) -> Vec<u8> {
        self.bytes.push(END);
        let mut bytes = self.take();
        bytes.extend(self.checksum.to_le_bytes());
        bytes
    }

    /// Whether a value needs Redis' encoding of fields that expire.
    fn is_redis_hash(&self, shape: &Shape) -> bool {
        shape.has_deadlines && self.dialect == Some(Dialect::Redis)
    }
}

fn put_redis_fields(fields: &[Element], into: &mut Vec<u8>) {
    for field in fields {
        let Element::Field { name, value, deadline } = field else { continue };
        put_number(into, deadline.map_or(0, |it| Dialect::Redis.field_deadline(it)));
        put_string(into, name);
        put_string(into, value);
    }
}

fn put_number(into: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => into.push(number as u8),
        0x40..0x4000 => into.extend((number as u16 | 0x4000).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            into.push(0x80);
            into.extend((number as u32).to_be_bytes());
        }
        _ => {
            into.push(0x81);
            into.extend(number.to_be_bytes());
        }
    }
}

fn put_string(into: &mut Vec<u8>, text: &[u8]) {
    put_number(into, text.len() as u64);
    into.extend_from_slice(text);
}
