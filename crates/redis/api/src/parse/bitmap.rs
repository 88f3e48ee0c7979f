//! Commands on strings as arrays of bits.

use bytes::Bytes;
use quorate_redis::bitmap::{
    Access, Action, BitRange, Bitmap, IntegerType, OFFSET_MAX, Operator, Overflow,
};
use quorate_redis::extended::{Extended, Family};
use quorate_redis::number::parse_integer;

use super::words::{Parsed, Request, SYNTAX, integer};
use crate::answer::Form;
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

pub(super) const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// `GETBIT`, `SETBIT`
pub(crate) fn getbit(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(one_bit(request)?).into(), Form::First))
}

pub(crate) fn bitfield(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(fields(request)?).into(), Form::Plain))
}

pub(crate) fn bitfield_ro(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(fields(request).and_then(only_read)?).into(), Form::Plain))
}

pub(crate) fn bitcount(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(count(request)?).into(), Form::Plain))
}

pub(crate) fn bitpos(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(find(request)?).into(), Form::Plain))
}

pub(crate) fn bitop(request: &Request) -> Parsed {
    Ok(Keyed::told(Extended::Bitmap(combine(request)?).into(), Form::Plain))
}

/// `GETBIT key offset` and `SETBIT key offset bit`
fn one_bit(request: &[Bytes]) -> Result<Bitmap, ErrorText> {
    let offset = offset(&request[2], 1)?;
    let action = match request.get(3).map(|bit| parse_integer(bit)) {
        None => Action::Get,
        Some(Some(value @ (0 | 1))) => Action::Set { value, overflow: Overflow::Wrap },
        Some(_) => return Err("ERR bit is not an integer or out of range".into()),
    };
    let accesses = vec![Access { offset, integer: IntegerType::BIT, action }];
    Ok(Bitmap::Fields { key: request[1].clone(), accesses })
}

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset by | OVERFLOW how] …`
fn fields(request: &[Bytes]) -> Result<Bitmap, ErrorText> {
    let (mut accesses, mut overflow) = (Vec::new(), Overflow::default());
    let mut rest = &request[2..];
    while let [word, others @ ..] = rest {
        rest = match (word.to_ascii_lowercase().as_slice(), others) {
            (b"get", [integer, offset, rest @ ..]) => {
                accesses.push(access(integer, offset)?);
                rest
            }
            (name @ (b"set" | b"incrby"), [of_type, offset, number, rest @ ..]) => {
                let (access, number) = (access(of_type, offset)?, integer(number)?);
                let action = match name {
                    b"set" => Action::Set { value: number, overflow },
                    _ => Action::Add { by: number, overflow },
                };
                accesses.push(Access { action, ..access });
                rest
            }
            (b"overflow", [how, rest @ ..]) => {
                overflow = match how.to_ascii_lowercase().as_slice() {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                rest
            }
            _ => return Err(SYNTAX),
        };
    }
    Ok(Bitmap::Fields { key: request[1].clone(), accesses })
}

fn only_read(command: Bitmap) -> Result<Bitmap, ErrorText> {
    let refusal = "ERR BITFIELD_RO only supports the GET subcommand";
    if command.is_read() { Ok(command) } else { Err(refusal.into()) }
}

/// The read of an integer with a type such as `i16`, at a bit or at an index such as `#3`.
fn access(of_type: &[u8], place: &[u8]) -> Result<Access, ErrorText> {
    let integer = match of_type {
        [sign @ (b'i' | b'u'), bits @ ..] => parse_integer(bits)
            .and_then(|bits| IntegerType::new(bits.try_into().ok()?, *sign == b'i')),
        _ => None,
    };
    let integer = integer.ok_or(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
    )?;
    let offset = match place.strip_prefix(b"#") {
        Some(index) => offset(index, integer.bits())?,
        None => offset(place, 1)?,
    };
    Ok(Access { offset, integer, action: Action::Get })
}

/// The place of a bit, given in units of so many bits.
fn offset(text: &[u8], unit: u32) -> Result<u64, ErrorText> {
    let offset =
        parse_integer(text).and_then(|it| u64::try_from(it).ok()?.checked_mul(unit.into()));
    let offset = offset.filter(|offset| *offset <= OFFSET_MAX);
    offset.ok_or(BAD_OFFSET.into())
}

/// `BITCOUNT key [start [end [BYTE | BIT]]]`
fn count(request: &[Bytes]) -> Result<Bitmap, ErrorText> {
    Ok(Bitmap::Count { key: request[1].clone(), range: range(&request[2..])? })
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
fn find(request: &[Bytes]) -> Result<Bitmap, ErrorText> {
    let bit = match integer(&request[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    Ok(Bitmap::Find { key: request[1].clone(), bit, range: range(&request[3..])? })
}

fn range(words: &[Bytes]) -> Result<BitRange, ErrorText> {
    if words.len() > 3 {
        return Err(SYNTAX);
    }
    let number = |place: usize| words.get(place).map(|word| integer(word)).transpose();
    let start = number(0)?.unwrap_or(0);
    let is_in_bits = match words.get(2).map(|unit| unit.to_ascii_lowercase()).as_deref() {
        None | Some(b"byte") => false,
        Some(b"bit") => true,
        Some(_) => return Err(SYNTAX),
    };
    Ok(BitRange { start, end: number(1)?, is_in_bits })
}

/// `BITOP operator to from …`
fn combine(request: &[Bytes]) -> Result<Bitmap, ErrorText> {
    let operator = match request[1].to_ascii_lowercase().as_slice() {
        b"and" => Operator::And,
        b"or" => Operator::Or,
        b"xor" => Operator::Xor,
        b"not" if request.len() == 4 => Operator::Not,
        b"not" => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        name @ (b"diff" | b"diff1" | b"andor") if request.len() == 4 => {
            let name = String::from_utf8_lossy(name).to_uppercase();
            return Err(
                format!("ERR BITOP {name} must be called with at least two source keys.").into()
            );
        }
        b"diff" => Operator::OnlyFirst,
        b"diff1" => Operator::OnlyOthers,
        b"andor" => Operator::FirstAndAny,
        b"one" => Operator::One,
        _ => return Err(SYNTAX),
    };
    Ok(Bitmap::Combine { operator, to: request[2].clone(), from: request[3..].to_vec() })
}
