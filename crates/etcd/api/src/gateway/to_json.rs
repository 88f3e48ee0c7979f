//! Converts an encoded message into JSON, by the [table](super::table).
//!
//! Protobuf's rules for decoding apply. Fields may come in any order, and unknown fields are skipped. The last value of a field
//! or of a oneof counts, and several values of a message field are merged.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::encoding::{
    DecodeContext, WireType, check_wire_type, decode_key, decode_varint, skip_field,
};

use super::table::{Field, Integer, Kind, Label, Message};

/// How deep messages may be nested. prost has the same limit.
const DEPTH_MAX: usize = 100;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// One value of a field.
#[derive(Clone, Copy)]
struct Record<'a> {
    /// The index of the field in its message.
    index: usize,
    /// The varint, or else the length of `bytes`. It is zero for a default value.
    number: u64,
    bytes: &'a [u8],
}

/// Appends the JSON of a message. Fails if `encoded` is not such a message.
pub(super) fn append(message: &Message, encoded: &[u8], json: &mut Vec<u8>) -> Result<()> {
    let mut records = Vec::new();
    split(message, encoded, &mut records)?;
    append_object(message, &records, 0, json)
}

/// Adds the values of a message's known fields to `records`.
fn split<'a>(message: &Message, mut rest: &'a [u8], records: &mut Vec<Record<'a>>) -> Result<()> {
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest)?;
        let value = rest;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
        let Some(index) = message.fields.iter().position(|it| it.number == tag) else { continue };
        let Field { kind, label, .. } = message.fields[index];
        let is_packed =
            kind.is_varint() && label == Label::Repeated && wire_type == WireType::LengthDelimited;
        let is_delimited = is_packed || !kind.is_varint();
        let expected = if is_delimited { WireType::LengthDelimited } else { WireType::Varint };
        check_wire_type(expected, wire_type)?;
        let mut bytes = &value[..value.len() - rest.len()];
        let number = decode_varint(&mut bytes)?;
        if !is_packed {
            records.push(Record { index, number: narrowed(kind, number), bytes });
            continue;
        }
        while !bytes.is_empty() {
            let number = narrowed(kind, decode_varint(&mut bytes)?);
            records.push(Record { index, number, bytes: &[] });
        }
    }
    Ok(())
}

fn append_object(
    message: &Message,
    records: &[Record],
    depth: usize,
    json: &mut Vec<u8>,
) -> Result<()> {
    if depth > DEPTH_MAX {
        return Err("recursion limit reached".into());
    }
    json.push(b'{');
    let start = json.len();
    for (index, field) in message.fields.iter().enumerate() {
        let mut records = records;
        if let Label::Oneof(_) = field.label {
            // Another member of the oneof discards the values before it.
            let is_rival =
                |it: &Record| it.index != index && message.fields[it.index].label == field.label;
            records = records.rsplit(is_rival).next().unwrap_or_default();
        }
        let values = records.iter().filter(|record| record.index == index);
        let Some(last) = values.clone().next_back() else { continue };
        if field.omits_default() && last.number == 0 {
            continue;
        }
        if json.len() > start {
            json.push(b',');
        }
        append_quoted(field.name, json);
        json.push(b':');
        if field.label == Label::Repeated {
            for (place, value) in values.enumerate() {
                json.push(if place == 0 { b'[' } else { b',' });
                append_value(field.kind, std::slice::from_ref(value), index, depth, json)?;
            }
            json.push(b']');
        } else {
            append_value(field.kind, records, index, depth, json)?;
        }
    }
    json.push(b'}');
    Ok(())
}

/// Appends the one value that the records of the field at `index` add up to.
fn append_value(
    kind: Kind,
    records: &[Record],
    index: usize,
    depth: usize,
    json: &mut Vec<u8>,
) -> Result<()> {
    let values = records.iter().filter(|record| record.index == index);
    let (number, bytes) =
        values.clone().next_back().map_or((0, &[][..]), |it| (it.number, it.bytes));
    match kind {
        Kind::Bool => json.extend_from_slice(if number == 0 { b"false" } else { b"true" }),
        Kind::Integer(Integer::I32 | Integer::U32) => {
            serde_json::to_writer(json, &(number as i64))?;
        }
        Kind::Integer(Integer::I64) => append_quoted(&(number as i64).to_string(), json),
        Kind::Integer(Integer::U64) => append_quoted(&number.to_string(), json),
        Kind::Enum(known) => match known.values.iter().find(|(_, it)| *it == number as i32) {
            Some((name, _)) => append_quoted(name, json),
            None => serde_json::to_writer(json, &(number as i64))?,
        },
        Kind::String => serde_json::to_writer(json, std::str::from_utf8(bytes)?)?,
        Kind::Bytes => {
            json.push(b'"');
            let start = json.len();
            json.resize(start + bytes.len().div_ceil(3) * 4, 0);
            BASE64_STANDARD.encode_slice(bytes, &mut json[start..])?;
            json.push(b'"');
        }
        Kind::Message(message) => {
            let mut merged = Vec::with_capacity(message.fields.len());
            for value in values {
                split(message, value.bytes, &mut merged)?;
            }
            append_object(message, &merged, depth + 1, json)?;
        }
    }
    Ok(())
}

/// Appends a string that needs no escapes.
fn append_quoted(text: &str, json: &mut Vec<u8>) {
    json.push(b'"');
    json.extend_from_slice(text.as_bytes());
    json.push(b'"');
}

/// Cuts a varint to the width of its type, and extends the sign of a signed type.
fn narrowed(kind: Kind, number: u64) -> u64 {
    match kind {
        Kind::Integer(Integer::I32) | Kind::Enum(_) => number as i32 as u64,
        Kind::Integer(Integer::U32) => u64::from(number as u32),
        _ => number,
    }
}
