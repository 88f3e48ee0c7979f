//! The encodings of values.

use super::input::{Input, StringForm};
use super::packed::{Form, Packed};
use super::{Visit, spans, stream};
use crate::format::*;
use crate::{Element, Error, Kind};

/// How a node of a quicklist is stored.
const NODE_PLAIN: u64 = 1;
const NODE_PACKED: u64 = 2;

/// How a value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Encoding {
    number: u8,
    pub(super) kind: Kind,
}

impl Encoding {
    pub(super) const SPANS: Encoding = Encoding { number: STRING_SPANS, kind: Kind::String };

    /// The encoding with a number in a version of the format.
    pub(super) fn of(number: u8, version: u16) -> Result<Encoding, Error> {
        let is_redis = VERSIONS_REDIS_ONLY.contains(&version);
        let kind = match number {
            STRING => Kind::String,
            LIST | LIST_ZIPLIST | QUICKLIST_1 | QUICKLIST_2 => Kind::List,
            SET | SET_INTSET | SET_LISTPACK => Kind::Set,
            SORTED | SORTED_TEXT | SORTED_ZIPLIST | SORTED_LISTPACK => Kind::SortedSet,
            HASH | HASH_ZIPLIST | HASH_LISTPACK => Kind::Hash,
            VALKEY_HASH_EXPIRING if version == VERSION_VALKEY => Kind::Hash,
            REDIS_HASH_EXPIRING | REDIS_HASH_EXPIRING_LISTPACK if is_redis => Kind::Hash,
            STREAM_1 | STREAM_2 | STREAM_3 => Kind::Stream,
            REDIS_STREAM_4 | REDIS_STREAM_5 if is_redis => Kind::Stream,
            _ => return Err(Error::UnknownType(number)),
        };
        Ok(Encoding { number, kind })
    }

    /// Reads a value, and visits each of its elements.
    pub(super) fn read<E: From<Error>>(self, input: &mut Input, visit: Visit<E>) -> Result<(), E> {
        let form = match self.number {
            STRING => return read_string(input, visit),
            STRING_SPANS => return spans::listed(input, visit),
            QUICKLIST_1 | QUICKLIST_2 => return self.read_quicklist(input, visit),
            _ if self.kind == Kind::Stream => return stream::read(self.number, input, visit),
            LIST_ZIPLIST | SORTED_ZIPLIST | HASH_ZIPLIST => Form::Ziplist,
            SET_LISTPACK | SORTED_LISTPACK | HASH_LISTPACK => Form::Listpack,
            SET_INTSET => Form::Intset,
            REDIS_HASH_EXPIRING_LISTPACK => input.time().map(|_earliest| Form::Listpack)?,
            _ => {
                let earliest = if self.number == REDIS_HASH_EXPIRING { input.time()? } else { 0 };
                return (0..input.number()?).try_for_each(|_| visit(self.plain(input, earliest)?));
            }
        };
        self.read_packed(form, input, visit)
    }

    fn read_quicklist<E: From<Error>>(self, input: &mut Input, visit: Visit<E>) -> Result<(), E> {
        for _ in 0..input.number()? {
            if self.number == QUICKLIST_1 {
                self.read_packed(Form::Ziplist, input, visit)?;
                continue;
            }
            match input.number()? {
                NODE_PLAIN => visit(Element::Item(input.string()?))?,
                NODE_PACKED => self.read_packed(Form::Listpack, input, visit)?,
                _ => return Err(Error::Damaged("a node of a list has an unknown form").into()),
            }
        }
        Ok(())
    }

    fn read_packed<E: From<Error>>(
        self,
        form: Form,
        input: &mut Input,
        visit: Visit<E>,
    ) -> Result<(), E> {
        let bytes = input.string()?;
        if input.obstacle.is_some() {
            return Ok(());
        }
        let mut packed = Packed::open(form, bytes)?;
        while packed.has_more() {
            visit(self.unpack(&mut packed)?)?;
        }
        Ok(())
    }

    fn unpack(self, packed: &mut Packed) -> Result<Element, Error> {
        let name = packed.text()?;
        Ok(match self.kind {
            Kind::Set => Element::Member(name),
            Kind::SortedSet => Element::Scored(name, score_in(&packed.text()?)?),
            Kind::Hash => {
                let value = packed.text()?;
                let has_times = self.number == REDIS_HASH_EXPIRING_LISTPACK;
                let deadline = if has_times { packed.count()? } else { 0 };
                Element::Field { name, value, deadline: (deadline != 0).then_some(deadline) }
            }
            _ => Element::Item(name),
        })
    }

    /// An element that is stored by itself. Redis counts the times of fields from the `earliest` one.
    fn plain(self, input: &mut Input, earliest: u64) -> Result<Element, Error> {
        let later = if self.number == REDIS_HASH_EXPIRING { input.number()? } else { 0 };
        let name = input.string()?;
        Ok(match self.number {
            LIST => Element::Item(name),
            SET => Element::Member(name),
            SORTED => Element::Scored(name, score(f64::from_le_bytes(input.array()?))?),
            SORTED_TEXT => Element::Scored(name, text_score(input)?),
            _ => {
                let value = input.string()?;
                let deadline = match self.number {
                    VALKEY_HASH_EXPIRING => Some(input.time()?).filter(|time| *time != NONE),
                    _ => later.checked_sub(1).map(|later| earliest.saturating_add(later)),
                };
                if deadline.is_some_and(|time| i64::try_from(time).is_err()) {
                    return Err(Error::Damaged("the time of a field is out of range"));
                }
                Element::Field { name, value, deadline }
            }
        })
    }
}

fn read_string<E: From<Error>>(input: &mut Input, visit: Visit<E>) -> Result<(), E> {
    match input.string_form()? {
        StringForm::Plain { length } if length > input.spans_above => {
            spans::plain(input, length, visit)
        }
        StringForm::Compressed { stored, length } if length > input.spans_above => {
            spans::compressed(input, stored, length, visit)
        }
        form => visit(Element::String(input.string_in(form)?)),
    }
}

fn text_score(input: &mut Input) -> Result<f64, Error> {
    match input.byte()? {
        253 => score(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => score_in(&input.bytes(length.into())?),
    }
}

fn score_in(text: &[u8]) -> Result<f64, Error> {
    score(str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN))
}

fn score(number: f64) -> Result<f64, Error> {
    if number.is_nan() { Err(Error::Damaged("a score is not a number")) } else { Ok(number) }
}
