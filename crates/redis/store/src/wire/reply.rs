//! The bytes of a reply.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::Field;
use super::token::{Reader, put_all, put_bytes, put_next, put_number, put_signed};
use crate::reply::{Refusal, Reply};
use crate::stream::StreamRefusal;

/// How deep lists nest: the replies of a batch, those for each key, and the elements of a page.
pub(super) const DEPTH_MAX: usize = 12;

const DONE: u8 = 1;
const MISSING: u8 = 2;
const INTEGER: u8 = 3;
const VALUE: u8 = 4;
const KIND: u8 = 5;
const LIST: u8 = 6;
const KEYS: u8 = 7;
const COUNTED: u8 = 8;
const REFUSED: u8 = 9;
const MOVED: u8 = 10;
const SCORE: u8 = 11;

/// The number of a [`Refusal::Task`], whose cause follows.
const TASK_REFUSAL: u8 = 100;

/// The refusals whose numbers do not follow those of [`REFUSALS`].
const NUMBERED_REFUSALS: &[(u8, Refusal)] = &[
    (59, Refusal::BeyondLength),
    (60, Refusal::TooLongToErase),
    (70, Refusal::ScriptMemory),
    (80, Refusal::Stream(StreamRefusal::OrderedGroup)),
    (81, Refusal::Stream(StreamRefusal::MetadataTooLong)),
];

/// The number of a refusal is its place here, counted from 1.
const REFUSALS: &[Refusal] = &[
    Refusal::WrongType,
    Refusal::NotAnInteger,
    Refusal::NotANumber,
    Refusal::Overflow,
    Refusal::ValueTooLong,
    Refusal::KeyTooLong,
    Refusal::NoSuchKey,
    Refusal::AnswerTooLong,
    Refusal::Unsupported,
    Refusal::NameTooLong,
    Refusal::TooManyElements,
    Refusal::NoSuchIndex,
    Refusal::NotAScore,
    Refusal::TooLongToCopy,
    Refusal::OutOfMemory,
    Refusal::NotAHyperLogLog,
    Refusal::DamagedHyperLogLog,
    Refusal::NotAWeight,
    Refusal::NotStrings,
    Refusal::TooLongToCompare,
    Refusal::TooManyBytes,
    Refusal::Stream(StreamRefusal::IdTooLow),
    Refusal::Stream(StreamRefusal::NoIdLeft),
    Refusal::Stream(StreamRefusal::EntryTooLong),
    Refusal::Stream(StreamRefusal::BelowEntry),
    Refusal::Stream(StreamRefusal::BelowDeleted),
    Refusal::Stream(StreamRefusal::BelowLength),
    Refusal::Stream(StreamRefusal::NoStream),
    Refusal::Stream(StreamRefusal::NoGroup),
    Refusal::Stream(StreamRefusal::GroupExists),
    Refusal::Stream(StreamRefusal::Inconsistent),
    Refusal::KeyExists,
    Refusal::PayloadChecksum,
    Refusal::PayloadFormat,
    Refusal::PayloadOfModule,
    Refusal::PayloadTooLong,
    Refusal::ImportOvertaken,
    Refusal::OverBudget,
    Refusal::TransactionTooLong,
    Refusal::ScriptAborted,
    Refusal::OtherShard,
    Refusal::Slow,
    Refusal::Locked,
    Refusal::LockLost,
    Refusal::Killed,
    Refusal::Stream(StreamRefusal::AppendOnly),
    Refusal::Stream(StreamRefusal::NotALog),
    Refusal::Stream(StreamRefusal::WrongVersion),
    Refusal::Stream(StreamRefusal::PartialRepeat),
    Refusal::Stream(StreamRefusal::IdReused),
    Refusal::Stream(StreamRefusal::IdRepeated),
    Refusal::Stream(StreamRefusal::EventTooLong),
    Refusal::Stream(StreamRefusal::TooManyEvents),
    Refusal::Stream(StreamRefusal::EventName),
    Refusal::Eventual,
];

fn refusals() -> impl Iterator<Item = (u8, Refusal)> {
    (1..).zip(REFUSALS.iter().copied()).chain(NUMBERED_REFUSALS.iter().copied())
}

pub(super) fn encode(reply: &Reply, into: &mut BytesMut) {
    match reply {
        Reply::Done => into.put_u8(DONE),
        Reply::Missing => into.put_u8(MISSING),
        Reply::Integer(number) => {
            into.put_u8(INTEGER);
            put_signed(into, *number);
        }
        Reply::Value(value) => {
            into.put_u8(VALUE);
            put_bytes(into, value);
        }
        Reply::Score(score) => {
            into.put_u8(SCORE);
            score.put(into);
        }
        Reply::Kind(kind) => {
            into.put_u8(KIND);
            kind.put(into);
        }
        Reply::List(replies) => {
            into.put_u8(LIST);
            put_number(into, replies.len() as u64);
            replies.iter().for_each(|reply| encode(reply, into));
        }
        Reply::Keys { keys, next } => {
            into.put_u8(KEYS);
            put_all(into, keys);
            put_next(into, *next);
        }
        Reply::Counted { keys, next } => {
            into.put_u8(COUNTED);
            put_number(into, *keys);
            put_next(into, *next);
        }
        Reply::Refused(Refusal::Task(cause)) => {
            into.put_slice(&[REFUSED, TASK_REFUSAL]);
            cause.put(into);
        }
        Reply::Refused(refusal) => {
            let known = refusals().find(|(_, known)| known == refusal);
            into.put_slice(&[REFUSED, known.map_or(0, |(number, _)| number)]);
        }
        Reply::Moved(slot) => {
            into.put_u8(MOVED);
            put_number(into, slot.number().into());
        }
    }
}

pub(super) fn decode(reader: &mut Reader, depth_left: usize) -> Result<Reply, WireError> {
    Ok(match reader.byte("kind of reply")? {
        DONE => Reply::Done,
        MISSING => Reply::Missing,
        INTEGER => Reply::Integer(reader.signed("integer")?),
        VALUE => Reply::Value(reader.bytes("value")?),
        SCORE => Reply::Score(Field::take(reader)?),
        KIND => Reply::Kind(Field::take(reader)?),
        LIST => {
            let depth_left = depth_left.checked_sub(1).ok_or(WireError::TooDeep)?;
            Reply::List(reader.list("replies", |reader| decode(reader, depth_left))?)
        }
        KEYS => Reply::Keys { keys: reader.keys()?, next: reader.next()? },
        COUNTED => Reply::Counted { keys: reader.number("count")?, next: reader.next()? },
        REFUSED => {
            let value = reader.byte("refusal")?;
            if value == TASK_REFUSAL {
                return Field::take(reader).map(Refusal::Task).map(Reply::Refused);
            }
            let known = refusals().find(|(number, _)| *number == value);
            let unknown = WireError::Unknown { field: "refusal", value: value.into() };
            Reply::Refused(known.ok_or(unknown)?.1)
        }
        MOVED => Reply::Moved(reader.slot()?),
        value => {
            return Err(WireError::Unknown { field: "kind of reply", value: value.into() });
        }
    })
}
