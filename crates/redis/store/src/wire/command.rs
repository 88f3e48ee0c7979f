//! The bytes of a command.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::{Reader, put_all, put_bytes, put_number, put_signed};
use crate::command::{Command, ExpireCondition, Expiry, Kind, Scan, Set, SetCondition, UnixMillis};
use crate::database::Database;
use crate::level::StoreLevel;
use crate::number::Decimal;

const GET: u8 = 1;
const GET_MANY: u8 = 2;
const GET_AND_EXPIRE: u8 = 3;
const GET_AND_DELETE: u8 = 4;
const GET_RANGE: u8 = 5;
const LENGTH: u8 = 6;
const SET: u8 = 7;
const SET_MANY: u8 = 8;
const APPEND: u8 = 9;
const SET_RANGE: u8 = 10;
const INCREMENT: u8 = 11;
const INCREMENT_DECIMAL: u8 = 12;
const DELETE: u8 = 13;
const EXISTS: u8 = 14;
const TYPE: u8 = 15;
const EXPIRE: u8 = 16;
const TIME_LEFT: u8 = 17;
const EXPIRY_TIME: u8 = 18;
const RENAME: u8 = 19;
const COPY: u8 = 20;
const SCAN: u8 = 21;
const COUNT: u8 = 22;
const CLEAR: u8 = 23;
const TICK: u8 = 24;
const BATCH: u8 = 25;
const TRANSACTION: u8 = 26;
const COLLECTION: u8 = 27;
const DESCRIBE: u8 = 28;
const VERSION: u8 = 29;
const GUARDED: u8 = 30;
const EXTENDED: u8 = 31;
const WATCH: u8 = 32;
const RAISE_LEVEL: u8 = 33;
const SET_EXPIRING: u8 = 34;
const IN_DATABASE: u8 = 35;
const MOVE: u8 = 36;
const COPY_TO: u8 = 37;

variants!(StoreLevel, "feature level" {
    1 => Strings {},
    2 => Collections {},
    4 => Extended {},
    7 => Bounded {},
    8 => ShardWide {},
    9 => CrossShard {},
    10 => Packed {},
    11 => Counted {},
    12 => Prefixes {},
    19 => Managed {},
    21 => Unbounded {},
});

impl Field for Database {
    fn put(&self, into: &mut BytesMut) {
        into.put_u8(self.number());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let value = reader.byte("database")?.into();
        Database::new(value).ok_or(WireError::Unknown { field: "database", value })
    }
}

pub(super) fn encode(command: &Command, into: &mut BytesMut) {
    let mut one = |kind: u8, key: &Bytes| {
        into.put_u8(kind);
        put_bytes(into, key);
    };
    match command {
        Command::Get { key } => one(GET, key),
        Command::GetAndDelete { key } => one(GET_AND_DELETE, key),
        Command::Length { key } => one(LENGTH, key),
        Command::Type { key } => one(TYPE, key),
        Command::TimeLeft { key } => one(TIME_LEFT, key),
        Command::ExpiryTime { key } => one(EXPIRY_TIME, key),
        Command::Describe { key } => one(DESCRIBE, key),
        Command::Version { key } => one(VERSION, key),
        Command::Watch { key } => one(WATCH, key),
        Command::SetExpiring { pairs, expiry, condition } => {
            into.put_u8(SET_EXPIRING);
            pairs.put(into);
            expiry.put(into);
            condition.put(into);
        }
        Command::RaiseLevel(level) => {
            into.put_u8(RAISE_LEVEL);
            level.put(into);
        }
        Command::GetAndExpire { key, expiry } => {
            one(GET_AND_EXPIRE, key);
            put_expiry(into, *expiry);
        }
        Command::GetRange { key, start, end } => {
            one(GET_RANGE, key);
            put_signed(into, *start);
            put_signed(into, *end);
        }
        Command::Set(set) => {
            one(SET, &set.key);
            put_set(into, set);
        }
        Command::Append { key, value } => {
            one(APPEND, key);
            put_bytes(into, value);
        }
        Command::SetRange { key, offset, value } => {
            one(SET_RANGE, key);
            put_number(into, *offset);
            put_bytes(into, value);
        }
        Command::Increment { key, by } => {
            one(INCREMENT, key);
            put_signed(into, *by);
        }
        Command::IncrementDecimal { key, by } => {
            one(INCREMENT_DECIMAL, key);
            into.put_slice(&by.to_le_bytes());
        }
        Command::Expire { key, expiry, condition } => {
            one(EXPIRE, key);
            put_expiry(into, *expiry);
            put_condition(into, *condition);
        }
        Command::Move { key, database } => {
            one(MOVE, key);
            database.put(into);
        }
        Command::CopyTo { from, to, database, replace } => {
            one(COPY_TO, from);
            to.put(into);
            (*database, *replace).put(into);
        }
        _ => encode_many(command, into),
    }
}

/// Commands that begin with something else than a key.
fn encode_many(command: &Command, into: &mut BytesMut) {
    match command {
        Command::GetMany { keys } => {
            into.put_u8(GET_MANY);
            put_all(into, keys);
        }
        Command::Delete { keys } => {
            into.put_u8(DELETE);
            put_all(into, keys);
        }
        Command::Exists { keys } => {
            into.put_u8(EXISTS);
            put_all(into, keys);
        }
        Command::SetMany { pairs, only_if_none_exists } => {
            into.put_slice(&[SET_MANY, u8::from(*only_if_none_exists)]);
            put_number(into, pairs.len() as u64);
            for (key, value) in pairs {
                put_bytes(into, key);
                put_bytes(into, value);
            }
        }
        Command::Rename { from, to, only_if_missing: flag }
        | Command::Copy { from, to, replace: flag } => {
            let kind = if matches!(command, Command::Copy { .. }) { COPY } else { RENAME };
            into.put_slice(&[kind, u8::from(*flag)]);
            put_bytes(into, from);
            put_bytes(into, to);
        }
        Command::Scan(Scan { from, upto, limit, pattern, kind }) => {
            into.put_slice(&[SCAN, u8::from(pattern.is_some())]);
            // 0 stands for any.
            match kind {
                Some(kind) => kind.put(into),
                None => into.put_u8(0),
            }
            put_number(into, from.number());
            put_number(into, upto.number().into());
            put_number(into, (*limit).into());
            if let Some(pattern) = pattern {
                put_bytes(into, pattern);
            }
        }
        Command::Count { from, upto } => {
            into.put_u8(COUNT);
            put_number(into, from.number().into());
            put_number(into, upto.number().into());
        }
        Command::Clear { from, upto, limit } => {
            into.put_u8(CLEAR);
            put_number(into, from.number());
            put_number(into, upto.number().into());
            put_number(into, (*limit).into());
        }
        Command::Tick => into.put_u8(TICK),
        Command::InDatabase(database, command) => {
            into.put_slice(&[IN_DATABASE, database.number()]);
            encode(command, into);
        }
        Command::Batch(commands) | Command::Transaction(commands) => {
            let is_batch = matches!(command, Command::Batch(_));
            into.put_u8(if is_batch { BATCH } else { TRANSACTION });
            put_number(into, commands.len() as u64);
            commands.iter().for_each(|command| encode(command, into));
        }
        Command::Collection(collection) => {
            into.put_u8(COLLECTION);
            collection.put(into);
        }
        Command::Extended(extended) => {
            into.put_u8(EXTENDED);
            extended.put(into);
        }
        Command::Guarded { versions, commands } => {
            into.put_u8(GUARDED);
            versions.put(into);
            put_number(into, commands.len() as u64);
            commands.iter().for_each(|command| encode(command, into));
        }
        _ => unreachable!("`encode` has the commands that begin with a key"),
    }
}

pub(super) fn put_expiry(into: &mut BytesMut, expiry: Expiry) {
    match expiry {
        Expiry::Never => into.put_u8(0),
        Expiry::Keep => into.put_u8(1),
        Expiry::In(ms) => {
            into.put_u8(2);
            put_number(into, ms);
        }
        Expiry::At(time) => {
            into.put_u8(3);
            put_number(into, time.0);
        }
    }
}

fn put_set(into: &mut BytesMut, set: &Set) {
    let condition = match set.condition {
        SetCondition::Always => 0,
        SetCondition::Missing => 1,
        SetCondition::Exists => 2,
    };
    into.put_slice(&[condition, u8::from(set.gives_old)]);
    put_expiry(into, set.expiry);
    put_bytes(into, &set.value);
}

fn put_condition(into: &mut BytesMut, condition: ExpireCondition) {
    let ExpireCondition { only_if_none, only_if_some, only_later, only_earlier } = condition;
    let flags = [only_if_none, only_if_some, only_later, only_earlier];
    into.put_u8(flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag)));
}

pub(super) fn decode(reader: &mut Reader, may_be_batch: bool) -> Result<Command, WireError> {
    let kind = reader.byte("kind of command")?;
    if kind != IN_DATABASE {
        return decode_fields(kind, reader, may_be_batch);
    }
    let (database, kind) = (Database::take(reader)?, reader.byte("kind of command")?);
    let command = decode_fields(kind, reader, false)?;
    if database == Database::FIRST || !command.may_be_wrapped() {
        return Err(WireError::Unknown { field: "command in a database", value: kind.into() });
    }
    Ok(Command::InDatabase(database, Box::new(command)))
}

fn decode_fields(kind: u8, reader: &mut Reader, may_be_batch: bool) -> Result<Command, WireError> {
    let key = |reader: &mut Reader| reader.bytes("key");
    Ok(match kind {
        GET => Command::Get { key: key(reader)? },
        GET_MANY => Command::GetMany { keys: reader.keys()? },
        GET_AND_EXPIRE => Command::GetAndExpire { key: key(reader)?, expiry: expiry(reader)? },
        GET_AND_DELETE => Command::GetAndDelete { key: key(reader)? },
        GET_RANGE => Command::GetRange {
            key: key(reader)?,
            start: reader.signed("start")?,
            end: reader.signed("end")?,
        },
        LENGTH => Command::Length { key: key(reader)? },
        SET => Command::Set(set(reader)?),
        SET_MANY => {
            let only_if_none_exists = reader.flag("condition")?;
            let pair = |reader: &mut Reader| Ok((reader.bytes("key")?, reader.bytes("value")?));
            Command::SetMany { pairs: reader.list("pairs", pair)?, only_if_none_exists }
        }
        APPEND => Command::Append { key: key(reader)?, value: reader.bytes("value")? },
        SET_RANGE => Command::SetRange {
            key: key(reader)?,
            offset: reader.number("offset")?,
            value: reader.bytes("value")?,
        },
        INCREMENT => Command::Increment { key: key(reader)?, by: reader.signed("increment")? },
        INCREMENT_DECIMAL => Command::IncrementDecimal {
            key: key(reader)?,
            by: Decimal::from_le_bytes(reader.fixed("increment")?),
        },
        DELETE => Command::Delete { keys: reader.keys()? },
        EXISTS => Command::Exists { keys: reader.keys()? },
        TYPE => Command::Type { key: key(reader)? },
        EXPIRE => Command::Expire {
            key: key(reader)?,
            expiry: expiry(reader)?,
            condition: condition(reader)?,
        },
        TIME_LEFT => Command::TimeLeft { key: key(reader)? },
        EXPIRY_TIME => Command::ExpiryTime { key: key(reader)? },
        RENAME | COPY => {
            let flag = reader.flag("condition")?;
            let (from, to) = (key(reader)?, key(reader)?);
            match kind {
                RENAME => Command::Rename { from, to, only_if_missing: flag },
                _ => Command::Copy { from, to, replace: flag },
            }
        }
        MOVE => Command::Move { key: key(reader)?, database: Field::take(reader)? },
        COPY_TO => {
            let ((from, to), (database, replace)) = Field::take(reader)?;
            Command::CopyTo { from, to, database, replace }
        }
        SCAN => Command::Scan(scan(reader)?),
        COUNT => Command::Count { from: reader.slot()?, upto: reader.slot()? },
        CLEAR => Command::Clear {
            from: reader.position()?,
            upto: reader.slot()?,
            limit: reader.small("limit")?,
        },
        TICK => Command::Tick,
        COLLECTION => Command::Collection(Field::take(reader)?),
        EXTENDED => Command::Extended(Box::new(Field::take(reader)?)),
        DESCRIBE => Command::Describe { key: key(reader)? },
        VERSION => Command::Version { key: key(reader)? },
        WATCH => Command::Watch { key: key(reader)? },
        SET_EXPIRING => Command::SetExpiring {
            pairs: Field::take(reader)?,
            expiry: Field::take(reader)?,
            condition: Field::take(reader)?,
        },
        RAISE_LEVEL => Command::RaiseLevel(Field::take(reader)?),
        _ => decode_container(kind, reader, may_be_batch)?,
    })
}

/// Commands that hold other commands.
fn decode_container(
    kind: u8,
    reader: &mut Reader,
    may_be_batch: bool,
) -> Result<Command, WireError> {
    Ok(match kind {
        BATCH | TRANSACTION | GUARDED if !may_be_batch => return Err(WireError::TooDeep),
        GUARDED => Command::Guarded {
            versions: Field::take(reader)?,
            commands: reader.list("commands", |reader| decode(reader, false))?,
        },
        BATCH => Command::Batch(reader.list("commands", |reader| decode(reader, false))?),
        TRANSACTION => {
            Command::Transaction(reader.list("commands", |reader| decode(reader, false))?)
        }
        value => {
            return Err(WireError::Unknown { field: "kind of command", value: value.into() });
        }
    })
}

pub(super) fn expiry(reader: &mut Reader) -> Result<Expiry, WireError> {
    Ok(match reader.byte("expiry")? {
        0 => Expiry::Never,
        1 => Expiry::Keep,
        2 => Expiry::In(reader.number("expiry")?),
        3 => Expiry::At(UnixMillis(reader.number("expiry")?)),
        value => return Err(WireError::Unknown { field: "expiry", value: value.into() }),
    })
}

fn set(reader: &mut Reader) -> Result<Set, WireError> {
    let key = reader.bytes("key")?;
    let condition = match reader.byte("condition")? {
        0 => SetCondition::Always,
        1 => SetCondition::Missing,
        2 => SetCondition::Exists,
        value => return Err(WireError::Unknown { field: "condition", value: value.into() }),
    };
    let gives_old = reader.flag("form of the reply")?;
    let (expiry, value) = (expiry(reader)?, reader.bytes("value")?);
    Ok(Set { key, value, expiry, condition, gives_old })
}

fn condition(reader: &mut Reader) -> Result<ExpireCondition, WireError> {
    let bits = reader.byte("condition")?;
    if bits > 0b1111 {
        return Err(WireError::Unknown { field: "condition", value: bits.into() });
    }
    Ok(ExpireCondition {
        only_if_none: bits & 1 != 0,
        only_if_some: bits & 2 != 0,
        only_later: bits & 4 != 0,
        only_earlier: bits & 8 != 0,
    })
}

fn scan(reader: &mut Reader) -> Result<Scan, WireError> {
    let has_pattern = reader.flag("pattern")?;
    let kind = if reader.skip_zero() { None } else { Some(Kind::take(reader)?) };
    Ok(Scan {
        from: reader.position()?,
        upto: reader.slot()?,
        limit: reader.small("limit")?,
        pattern: has_pattern.then(|| reader.bytes("pattern")).transpose()?,
        kind,
    })
}
