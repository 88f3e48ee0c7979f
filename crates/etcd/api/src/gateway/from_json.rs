//! Converts a client's JSON into an encoded message, by the [table](super::table).
//!
//! The visitors append to one buffer. A key and a length are inserted before a value once the value is complete. serde_json
//! limits the depth of the input, and so the depth of the recursion. Clients see the texts of the errors.

use std::fmt;
use std::ops::Range;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine, alphabet};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::Value;

use super::table::{Field, Integer, Kind, Label, Message};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
static BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
static BASE64_URL: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Appends the fields of an object, in the order of their numbers.
struct Object<'a>(&'static Message, &'a mut Vec<u8>);

/// Appends one field with its key. Yields false if the value counts as absent, as `null` does.
struct Member<'a>(&'static Field, &'a mut Vec<u8>);

/// Appends the elements of a repeated field.
struct List<'a>(&'static Field, &'a mut Vec<u8>);

/// Appends one value without key and length. Yields false for an unknown name of an enum's value.
struct Element<'a>(Kind, &'a mut Vec<u8>);

/// Appends the encoding of the message that `json` describes.
pub(super) fn append(
    message: &'static Message,
    json: &[u8],
    encoded: &mut Vec<u8>,
) -> Result<(), serde_json::Error> {
    if may_have_lines(json) {
        let mut value: Value = serde_json::from_slice(json)?;
        join_lines(message, &mut value);
        return value.deserialize_map(Object(message, encoded));
    }
    serde_json::Deserializer::from_slice(json).deserialize_map(Object(message, encoded))
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Object(message, encoded) = self;
        let start = encoded.len();
        // Where the latest value of each field is in the buffer.
        let mut spans = vec![None; message.fields.len()];
        while let Some(name) = map.next_key::<String>()? {
            let Some((index, field)) = message.field(&name) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let field_start = encoded.len();
            if !map.next_value_seed(Member(field, encoded))? {
                continue;
            }
            if let Label::Oneof(oneof) = field.label {
                let mut others = message.fields.iter().zip(&spans);
                if others.any(|(other, span)| other.label == field.label && span.is_some()) {
                    let text = format_args!("multiple fields provided for oneof '{oneof}'");
                    return Err(Error::custom(text));
                }
            }
            spans[index] = Some(field_start..encoded.len());
        }
        keep_in_order(&spans, start, encoded);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Member<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Member<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a value or null")
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Member(field, encoded) = self;
        if field.label == Label::Repeated {
            return json.deserialize_any(List(field, encoded)).map(|()| true);
        }
        let start = encoded.len();
        if !Element(field.kind, encoded).deserialize(json)? {
            return Ok(false);
        }
        let default: &[u8] = if field.kind.is_varint() { &[0] } else { &[] };
        if field.omits_default() && encoded[start..] == *default {
            encoded.truncate(start);
        } else {
            insert_key(field, start, encoded);
        }
        Ok(true)
    }
}

impl<'de> Visitor<'de> for List<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let List(field, encoded) = self;
        let mut start = encoded.len();
        while list.next_element_seed(Element(field.kind, encoded))?.is_some() {
            if !field.kind.is_varint() {
                insert_key(field, start, encoded);
                start = encoded.len();
            }
        }
        // Varints are packed behind one key.
        if encoded.len() > start {
            insert_key(field, start, encoded);
        }
        Ok(())
    }
}

impl Element<'_> {
    /// Appends a number that is in its type's range. A negative number takes 64 bits, whatever its type.
    fn varint<E>(self, number: i128) -> Result<bool, E> {
        encode_varint(number as u64, self.1);
        Ok(true)
    }

    fn integer<E: Error>(self, number: i128, found: Unexpected) -> Result<bool, E> {
        let checked = match self.0 {
            Kind::Integer(Integer::I32) | Kind::Enum(_) => i32::try_from(number).map(i128::from),
            Kind::Integer(Integer::I64) => i64::try_from(number).map(i128::from),
            Kind::Integer(Integer::U32) => u32::try_from(number).map(i128::from),
            Kind::Integer(Integer::U64) => u64::try_from(number).map(i128::from),
            _ => return Err(E::invalid_type(found, &self)),
        };
        self.varint(checked.map_err(E::custom)?)
    }
}

impl<'de> DeserializeSeed<'de> for Element<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        match self.0 {
            Kind::Message(message) => json.deserialize_map(Object(message, self.1)).map(|()| true),
            Kind::String | Kind::Bytes => json.deserialize_str(self),
            Kind::Bool | Kind::Integer(_) | Kind::Enum(_) => json.deserialize_any(self),
        }
    }
}

impl Visitor<'_> for Element<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self.0 {
            Kind::Bool => "a boolean",
            Kind::Integer(Integer::I32) => "a 32-bit signed integer",
            Kind::Integer(Integer::I64) => "a 64-bit signed integer or decimal string",
            Kind::Integer(Integer::U32) => "a 32-bit unsigned integer or decimal string",
            Kind::Integer(Integer::U64) => "a 64-bit unsigned integer or decimal string",
            Kind::Enum(_) => "a string or integer",
            Kind::String => "a string",
            Kind::Bytes => "a base64-encoded string",
            Kind::Message(_) => "a map",
        })
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        match self.0 {
            Kind::Bool => self.varint(value.into()),
            _ => Err(E::invalid_type(Unexpected::Bool(value), &self)),
        }
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<bool, E> {
        self.integer(number.into(), Unexpected::Signed(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<bool, E> {
        self.integer(number.into(), Unexpected::Unsigned(number))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<bool, E> {
        let (min, max): (i128, i128) = match self.0 {
            Kind::Integer(Integer::I32) => (i32::MIN.into(), i32::MAX.into()),
            Kind::Integer(Integer::I64) => (i64::MIN.into(), i64::MAX.into()),
            Kind::Integer(Integer::U32) => (0, u32::MAX.into()),
            Kind::Integer(Integer::U64) => (0, u64::MAX.into()),
            _ => return Err(E::invalid_type(Unexpected::Float(number), &self)),
        };
        if number.fract() != 0.0 {
            return Err(E::custom("expected integer value"));
        }
        if !(min as f64..=max as f64).contains(&number) {
            return Err(E::custom("float value out of range"));
        }
        // As a float, the largest 64-bit integer is rounded up by one.
        self.varint(max.min(number as i128))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let parsed = match self.0 {
            Kind::Integer(Integer::I32) => text.parse::<i32>().map(i128::from),
            Kind::Integer(Integer::I64) => text.parse::<i64>().map(i128::from),
            Kind::Integer(Integer::U32) => text.parse::<u32>().map(i128::from),
            Kind::Integer(Integer::U64) => text.parse::<u64>().map(i128::from),
            Kind::Enum(known) => match known.values.iter().find(|(name, _)| *name == text) {
                Some(&(_, number)) => Ok(number.into()),
                None => return Ok(false),
            },
            Kind::String => {
                self.1.extend_from_slice(text.as_bytes());
                return Ok(true);
            }
            Kind::Bytes => {
                let invalid = |error| E::custom(format_args!("invalid base64: {error}"));
                return append_base64(text, self.1).map(|()| true).map_err(invalid);
            }
            Kind::Bool | Kind::Message(_) => {
                return Err(E::invalid_type(Unexpected::Str(text), &self));
            }
        };
        self.varint(parsed.map_err(E::custom)?)
    }
}

/// Appends the bytes of base64 in the standard alphabet, or in the alphabet for URLs.
fn append_base64(text: &str, encoded: &mut Vec<u8>) -> Result<(), DecodeError> {
    let start = encoded.len();
    match BASE64.decode_vec(text, encoded) {
        Err(DecodeError::InvalidByte(_, b'-' | b'_')) => {
            encoded.truncate(start);
            BASE64_URL.decode_vec(text, encoded)
        }
        result => result,
    }
}

/// Inserts a field's key before the value that begins at `start`, and the value's length unless it is a single varint.
fn insert_key(field: &Field, start: usize, encoded: &mut Vec<u8>) {
    let end = encoded.len();
    if field.kind.is_varint() && field.label != Label::Repeated {
        encode_key(field.number, WireType::Varint, encoded);
    } else {
        encode_key(field.number, WireType::LengthDelimited, encoded);
        encode_varint((end - start) as u64, encoded);
    }
    let added = encoded.len() - end;
    encoded[start..].rotate_right(added);
}

/// Replaces the bytes from `start` on with these spans of them. This sorts an object's fields, and drops replaced values.
fn keep_in_order(spans: &[Option<Range<usize>>], start: usize, encoded: &mut Vec<u8>) {
    let spans = || spans.iter().flatten();
    let end = spans().try_fold(start, |end, span| (span.start == end).then_some(span.end));
    if end != Some(encoded.len()) {
        let unordered = encoded.split_off(start);
        for span in spans() {
            encoded.extend_from_slice(&unordered[span.start - start..span.end - start]);
        }
    }
}

/// Whether a JSON text may have a line break within a string. JSON always escapes those.
fn may_have_lines(json: &[u8]) -> bool {
    json.windows(2).any(|pair| matches!(pair, br"\n" | br"\r" | br"\u"))
}

/// Removes line breaks from all base64 strings.
fn join_lines(message: &Message, json: &mut Value) {
    let Value::Object(fields) = json else { return };
    for (name, value) in fields {
        let Some((_, field)) = message.field(name) else { continue };
        let values = match value {
            Value::Array(values) => values.as_mut_slice(),
            value => std::slice::from_mut(value),
        };
        for value in values {
            match (field.kind, value) {
                (Kind::Bytes, Value::String(text)) => text.retain(|c| !matches!(c, '\r' | '\n')),
                (Kind::Message(message), value) => join_lines(message, value),
                _ => {}
            }
        }
    }
}
