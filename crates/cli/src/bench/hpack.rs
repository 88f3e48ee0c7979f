//! The headers of gRPC calls in HPACK (RFC 7541), as far as the generator needs them: it writes its own, and reads the status.

use std::collections::VecDeque;

/// The size of the dynamic table that each side begins with.
pub(super) const TABLE_BYTES: u32 = 4096;
/// An entry counts as 32 bytes at least, so a table has no more.
const ENTRIES_MAX: usize = TABLE_BYTES as usize / 32;
/// The index of the newest entry of the dynamic table. The static table has those below.
const NEWEST: usize = 62;
/// `:method: POST` and `:scheme: http`, from the static table.
const POST_BY_HTTP: [u8; 2] = [0x83, 0x86];
/// The symbols of the Huffman code by the length of their codes, from five bits on. The code is canonical, so this defines it.
/// Longer codes are for bytes that gRPC writes with percent signs.
const SYMBOLS: [&[u8]; 15] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
    b"",
    b"",
    b"",
    b"\\",
];
const SHORTEST_BITS: usize = 5;

/// Writes the headers of requests. Like Go's client, it puts each into the dynamic table at its first use.
#[derive(Debug)]
pub(super) struct Encoder {
    authority: String,
    /// The entries of the server's table, oldest first: a path, or the name of a header that has only one value.
    entries: Vec<&'static str>,
    has_table: bool,
    must_empty_table: bool,
}

impl Encoder {
    pub(super) fn new(authority: String) -> Self {
        Encoder { authority, entries: Vec::new(), has_table: true, must_empty_table: false }
    }

    /// Does without the dynamic table from now on.
    pub(super) fn give_up_table(&mut self) {
        self.entries.clear();
        (self.has_table, self.must_empty_table) = (false, true);
    }

    /// Appends the headers of a call.
    pub(super) fn request(&mut self, path: &'static str, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.must_empty_table) {
            out.push(0x20);
        }
        out.extend_from_slice(&POST_BY_HTTP);
        for (entry, name, value) in [
            (path, ":path", path),
            (":authority", ":authority", self.authority.as_str()),
            ("content-type", "content-type", "application/grpc"),
            ("te", "te", "trailers"),
        ] {
            if let Some(age) = self.entries.iter().rev().position(|known| *known == entry) {
                put_integer(0x80, 0x7f, NEWEST + age, out);
                continue;
            }
            out.push(if self.has_table { 0x40 } else { 0 });
            for text in [name, value] {
                put_integer(0, 0x7f, text.len(), out);
                out.extend_from_slice(text.as_bytes());
            }
            self.entries.extend(self.has_table.then_some(entry));
        }
    }
}

/// What the headers of a response have said so far.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Status {
    pub(super) code: Option<i32>,
    /// With gRPC's percent signs.
    pub(super) message: String,
}

#[derive(Clone, Debug)]
enum Field {
    Code(Option<i32>),
    Message(String),
    Other,
}

/// Reads the headers of responses.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// Newest first. Sizes are not counted: the server never names an entry that it has evicted, so too many do no harm.
    entries: VecDeque<Field>,
}

impl Decoder {
    /// Reads a block of headers into `status`. None if the block is malformed.
    pub(super) fn read(&mut self, mut block: &[u8], status: &mut Status) -> Option<()> {
        while let Some(&first) = block.first() {
            let field = match first {
                0x80.. => self.entry(take_integer(&mut block, 0x7f)?)?,
                0x40.. => {
                    let field = self.literal(&mut block, 0x3f)?;
                    self.entries.truncate(ENTRIES_MAX - 1);
                    self.entries.push_front(field.clone());
                    field
                }
                0x20.. => take_integer(&mut block, 0x1f).map(|_table_bytes| Field::Other)?,
                _ => self.literal(&mut block, 0x0f)?,
            };
            match field {
                Field::Code(code) => status.code = code,
                Field::Message(message) => status.message = message,
                Field::Other => {}
            }
        }
        Some(())
    }

    fn entry(&self, index: usize) -> Option<Field> {
        match index.checked_sub(NEWEST) {
            Some(age) => self.entries.get(age).cloned(),
            None => (index > 0).then_some(Field::Other),
        }
    }

    fn literal(&self, block: &mut &[u8], mask: u8) -> Option<Field> {
        let named = match take_integer(block, mask)? {
            0 => match text(take_string(block)?).as_str() {
                "grpc-status" => Field::Code(None),
                "grpc-message" => Field::Message(String::new()),
                _ => Field::Other,
            },
            index => self.entry(index)?,
        };
        let value = take_string(block)?;
        Some(match named {
            Field::Code(_) => Field::Code(text(value).parse().ok()),
            Field::Message(_) => Field::Message(text(value)),
            Field::Other => Field::Other,
        })
    }
}

fn put_integer(flags: u8, mask: u8, number: usize, out: &mut Vec<u8>) {
    let Some(mut rest) = number.checked_sub(mask.into()) else {
        return out.push(flags | number as u8);
    };
    out.push(flags | mask);
    while rest >= 0x80 {
        out.push(0x80 | rest as u8);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn take_integer(block: &mut &[u8], mask: u8) -> Option<usize> {
    let mut number = usize::from(block.split_off_first()? & mask);
    if number < mask.into() {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Whether a string is in the Huffman code, and its bytes.
fn take_string<'a>(block: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_coded = *block.first()? >= 0x80;
    let length = take_integer(block, 0x7f)?;
    Some((is_coded, block.split_off(..length)?))
}

/// The text of a string. One in the Huffman code ends before the first byte that is not in [`SYMBOLS`].
fn text((is_coded, bytes): (bool, &[u8])) -> String {
    if !is_coded {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let mut text = String::new();
    // `place` is the code so far, less the first code of its length.
    let (mut place, mut length) = (0, 0_usize);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| (byte >> at) & 1)) {
        (place, length) = (2 * place + usize::from(bit), length + 1);
        let Some(row) = length.checked_sub(SHORTEST_BITS) else { continue };
        let Some(symbols) = SYMBOLS.get(row) else { break };
        match symbols.get(place) {
            Some(symbol) => {
                text.push(char::from(*symbol));
                (place, length) = (0, 0);
            }
            None => place -= symbols.len(),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_huffman_code_is_that_of_the_rfc() {
        let host = 0xf1e3_c2e5_f23a_6ba0_ab90_f4ff_u128.to_be_bytes();
        assert_eq!(text((true, &host[4..])), "www.example.com");
        // The codes of 10, 15 and 19 bits, each with its padding.
        assert_eq!(text((true, &[0xfe, 0x3f])), "!");
        assert_eq!(text((true, &[0xff, 0xfd])), "{");
        assert_eq!(text((true, &[0xff, 0xfe, 0x1f])), "\\");
        assert_eq!(text((true, &[0xff; 9])), "");
    }

    #[test]
    fn integers_come_back_as_they_were_written() {
        for number in [0, 30, 31, 158, 159, 1337, 1 << 20] {
            let mut out = Vec::new();
            put_integer(0x20, 0x1f, number, &mut out);
            assert_eq!(take_integer(&mut out.as_slice(), 0x1f), Some(number));
        }
        assert_eq!(take_integer(&mut [0xff; 9].as_slice(), 0x1f), None);
    }

    #[test]
    fn a_status_is_found_by_its_name_and_later_by_its_index() {
        let mut decoder = Decoder::default();
        let mut read = |block: &[u8]| {
            let mut status = Status::default();
            decoder.read(block, &mut status).map(|()| (status.code, status.message))
        };
        let first = b"\x88\x40\x0bgrpc-status\x0214\x40\x0cgrpc-message\x02no";
        assert_eq!(read(first), Some((Some(14), "no".into())));
        assert_eq!(read(b"\xbe\xbf"), Some((Some(14), "no".into())));
        assert_eq!(read(b"\x7f\x00\x010"), Some((Some(0), String::new())));
        assert_eq!(read(b"\xd0"), None);
        assert_eq!(read(b"\x40\x05ab"), None);
    }

    #[test]
    fn a_second_call_has_a_byte_for_each_header_unless_there_is_no_table() {
        let mut encoder = Encoder::new("n1:1".into());
        let mut blocks = [Vec::new(), Vec::new(), Vec::new()];
        encoder.request("/a", &mut blocks[0]);
        encoder.request("/a", &mut blocks[1]);
        assert_eq!(blocks[1], [0x83, 0x86, 0xc1, 0xc0, 0xbf, 0xbe]);
        encoder.give_up_table();
        encoder.request("/a", &mut blocks[2]);
        assert!(blocks[2].starts_with(b"\x20\x83\x86\x00\x05:path\x02/a\x00"));
    }
}
