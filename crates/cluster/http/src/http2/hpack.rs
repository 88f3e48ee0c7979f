//! HPACK, the compression of headers (RFC 7541).
//!
//! A field is sent as text, or as an index into two tables: a static one, and a dynamic one of fields that were sent before.

use std::collections::VecDeque;

use super::frame::{Http2ErrorCode, Violation};
use super::head::{HeaderFields, is_well_formed};
use super::huffman;

/// The largest head of a request, in bytes, as in etcd.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 20;
/// How many bytes of a head may come out of the tables. Without a limit, each byte of a client could take 4 KiB.
const INDEXED_BYTES_MAX: usize = 4 * TABLE_BYTES_MAX;
/// The size of a dynamic table: the protocol's default.
const TABLE_BYTES_MAX: usize = 4096;
/// What a field counts beside its name and value (section 4.1).
const FIELD_OVERHEAD_BYTES: usize = 32;

// The first bits of each representation (section 6).
const INDEXED: u8 = 0x80;
const LITERAL_TO_INDEX: u8 = 0x40;
const RESIZE: u8 = 0x20;
const LITERAL: u8 = 0;
/// The first bit of a string's length.
const HUFFMAN: u8 = 0x80;

/// Appendix A. Its first index is 1.
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

/// Decodes the heads of one connection.
#[derive(Debug)]
pub(super) struct Decoder {
    /// The newest entry is the first.
    table: VecDeque<Entry>,
    table_bytes: usize,
    table_bytes_max: usize,
}

#[derive(Debug)]
struct Entry {
    /// The name, and then the value.
    text: Box<[u8]>,
    name_bytes: usize,
    is_well_formed: bool,
}

/// Decodes the heads that a server sends on one connection. It is for clients that write their own frames.
#[derive(Debug)]
pub struct ResponseDecoder {
    decoder: Decoder,
    fields: HeaderFields,
}

/// Encodes the heads of one connection. It indexes only the [`CommonField`] fields, so its table never evicts one.
#[derive(Debug)]
pub(super) struct HpackEncoder {
    /// The newest entry is the last.
    table: Vec<CommonField>,
    table_bytes_max: usize,
    /// Whether the next head must tell the client that the table has shrunk.
    has_shrunk: bool,
}

/// The fields that each reply to a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommonField {
    StatusOk,
    ContentTypeGrpc,
    GrpcStatusOk,
}

impl Decoder {
    pub(super) fn new() -> Self {
        Decoder { table: VecDeque::new(), table_bytes: 0, table_bytes_max: TABLE_BYTES_MAX }
    }

    /// Replaces `fields` with those of a block.
    pub(super) fn decode(
        &mut self,
        mut block: &[u8],
        fields: &mut HeaderFields,
    ) -> Result<(), Violation> {
        fields.clear();
        let mut indexed_bytes = 0;
        while !block.is_empty() {
            indexed_bytes += self
                .decode_next(&mut block, fields)
                .ok_or(Http2ErrorCode::Compression.because("the headers can't be decompressed"))?;
            if indexed_bytes > INDEXED_BYTES_MAX
                || fields.text.len() + fields.count() * FIELD_OVERHEAD_BYTES > HEAD_BYTES_MAX
            {
                return Err(Http2ErrorCode::EnhanceYourCalm.because("the headers are too long"));
            }
        }
        Ok(())
    }

    /// Decodes one representation. Returns how many bytes came out of the tables, or `None` if the block is damaged.
    fn decode_next(&mut self, block: &mut &[u8], fields: &mut HeaderFields) -> Option<usize> {
        let first = *block.first()?;
        let start = fields.text.len();
        if first & INDEXED != 0 {
            let (name, value, is_well_formed) = self.get(take_integer(block, 7)?)?;
            fields.text.extend_from_slice(name);
            fields.text.extend_from_slice(value);
            fields.end_field(start + name.len(), is_well_formed);
            return Some(name.len() + value.len());
        }
        let is_to_index = first & LITERAL_TO_INDEX != 0;
        if !is_to_index && first & RESIZE != 0 {
            let is_allowed = |bytes: &usize| *bytes <= TABLE_BYTES_MAX && fields.count() == 0;
            self.table_bytes_max = take_integer(block, 5).filter(is_allowed)?;
            self.evict();
            return Some(0);
        }
        let index = take_integer(block, if is_to_index { 6 } else { 4 })?;
        match index {
            0 => take_string(block, &mut fields.text)?,
            _ => fields.text.extend_from_slice(self.get(index)?.0),
        }
        let name_bytes = fields.text.len() - start;
        take_string(block, &mut fields.text)?;
        let text = &fields.text[start..];
        let is_well_formed = is_well_formed(&text[..name_bytes], &text[name_bytes..]);
        if is_to_index {
            self.table_bytes += text.len() + FIELD_OVERHEAD_BYTES;
            self.table.push_front(Entry { text: text.into(), name_bytes, is_well_formed });
            self.evict();
        }
        fields.end_field(start + name_bytes, is_well_formed);
        Some(if index == 0 { 0 } else { name_bytes })
    }

    /// The name and the value at an index, and whether they are well formed.
    fn get(&self, index: usize) -> Option<(&[u8], &[u8], bool)> {
        let place = index.checked_sub(1)?;
        if let Some((name, value)) = STATIC_TABLE.get(place) {
            return Some((name.as_bytes(), value.as_bytes(), true));
        }
        let entry = self.table.get(place - STATIC_TABLE.len())?;
        let (name, value) = entry.text.split_at(entry.name_bytes);
        Some((name, value, entry.is_well_formed))
    }

    fn evict(&mut self) {
        while self.table_bytes > self.table_bytes_max
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_bytes -= oldest.text.len() + FIELD_OVERHEAD_BYTES;
        }
    }
}

impl Default for ResponseDecoder {
    fn default() -> Self {
        ResponseDecoder { decoder: Decoder::new(), fields: HeaderFields::default() }
    }
}

impl ResponseDecoder {
    /// The names and values in the next block. None if it is damaged or too long, and the connection must end.
    pub fn decode(&mut self, block: &[u8]) -> Option<impl Iterator<Item = (&[u8], &[u8])>> {
        self.decoder.decode(block, &mut self.fields).ok()?;
        Some(self.fields.after(0))
    }
}

impl HpackEncoder {
    /// A table of so many bytes holds all common fields.
    const TABLE_BYTES_NEEDED: usize = 128;

    pub(super) fn new() -> Self {
        HpackEncoder { table: Vec::new(), table_bytes_max: TABLE_BYTES_MAX, has_shrunk: false }
    }

    /// Takes the client's limit for the table.
    pub(super) fn limit_table(&mut self, bytes: usize) {
        if bytes < self.table_bytes_max {
            (self.table_bytes_max, self.has_shrunk) = (bytes, true);
        }
    }

    /// Call this before the first field of each block.
    pub(super) fn begin(&mut self, block: &mut Vec<u8>) {
        if std::mem::take(&mut self.has_shrunk) {
            put_integer(RESIZE, 5, self.table_bytes_max, block);
        }
    }

    pub(super) fn put_common(&mut self, field: CommonField, block: &mut Vec<u8>) {
        let (name, value) = match field {
            CommonField::StatusOk => return block.push(INDEXED | 8),
            CommonField::ContentTypeGrpc => ("content-type", "application/grpc"),
            CommonField::GrpcStatusOk => ("grpc-status", "0"),
        };
        if self.table_bytes_max < Self::TABLE_BYTES_NEEDED {
            put_field(name, value.as_bytes(), block);
        } else if let Some(age) = self.table.iter().rev().position(|known| *known == field) {
            put_integer(INDEXED, 7, STATIC_TABLE.len() + 1 + age, block);
        } else {
            self.table.push(field);
            put_literal(LITERAL_TO_INDEX, name, value.as_bytes(), block);
        }
    }
}

/// Appends a field as text.
pub(super) fn put_field(name: &str, value: &[u8], block: &mut Vec<u8>) {
    put_literal(LITERAL, name, value, block);
}

fn put_literal(representation: u8, name: &str, value: &[u8], block: &mut Vec<u8>) {
    block.push(representation);
    for string in [name.as_bytes(), value] {
        put_integer(0, 7, string.len(), block);
        block.extend_from_slice(string);
    }
}

/// Appends an integer that begins in the lowest `bits` of a byte (section 5.1).
fn put_integer(high_bits: u8, bits: u32, integer: usize, block: &mut Vec<u8>) {
    let full = (1 << bits) - 1;
    block.push(high_bits | integer.min(full) as u8);
    if let Some(rest) = integer.checked_sub(full) {
        prost::encoding::encode_varint(rest as u64, block);
    }
}

/// The reverse of [`put_integer`]. Five bytes are more than any length or index needs.
fn take_integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut integer = usize::from(*block.split_off_first()?) & full;
    if integer < full {
        return Some(integer);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        integer += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(integer);
        }
    }
    None
}

/// Appends the next string to `text` (section 5.2).
fn take_string(block: &mut &[u8], text: &mut Vec<u8>) -> Option<()> {
    let is_coded = block.first()? & HUFFMAN != 0;
    let length = take_integer(block, 7)?;
    let string = block.split_off(..length)?;
    if is_coded {
        return huffman::decode(string, text);
    }
    text.extend_from_slice(string);
    Some(())
}
