//! Commands on all keys.

use bytes::Bytes;
use quorate_redis::command::Kind;
use quorate_redis::slot::Position;

use super::words::{Parsed, Request, SYNTAX, are_flush_options, integer};
use crate::eventual::CURSORS_FROM;
use crate::operation::Walk;

/// The options of `SCAN`.
#[derive(Default)]
pub(crate) struct ScanOptions {
    limit: Option<u32>,
    pub(crate) pattern: Option<Bytes>,
    /// None within if no value can have the type.
    pub(crate) kind: Option<Option<Kind>>,
}

impl ScanOptions {
    pub(crate) fn take(&mut self, option: &[u8], argument: &Bytes) -> Parsed<()> {
        match option.to_ascii_lowercase().as_slice() {
            b"count" => match integer(argument)? {
                ..1 => return Err(SYNTAX),
                count => self.limit = Some(u32::try_from(count).unwrap_or(u32::MAX)),
            },
            b"match" => self.pattern = Some(argument.clone()).filter(|pattern| pattern != "*"),
            b"type" => self.kind = Some(kind_of(argument)),
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    /// The scan from a [cursor](is_cursor) on.
    pub(crate) fn from(self, cursor: u64) -> Walk {
        let (limit, pattern, kind) = (self.limit.unwrap_or(10), self.pattern, self.kind);
        match Position::from_number(cursor) {
            Some(from) => Walk::Scan { from, limit, pattern, kind },
            None => Walk::ScanEventual { cursor, limit, pattern, kind },
        }
    }
}

pub(crate) fn keys(request: &Request) -> Parsed<Walk> {
    Ok(Walk::Keys(request.word(1)))
}

pub(crate) fn randomkey(_: &Request) -> Parsed<Walk> {
    Ok(Walk::Random)
}

pub(crate) fn dbsize(_: &Request) -> Parsed<Walk> {
    Ok(Walk::Count)
}

pub(crate) fn flush(request: &Request) -> Parsed<Walk> {
    let walk = if request.name == "flushall" { Walk::ClearAll } else { Walk::Clear };
    if are_flush_options(&request[1..]) { Ok(walk) } else { Err(SYNTAX) }
}

pub(crate) fn scan(request: &Request) -> Parsed<Walk> {
    let cursor = str::from_utf8(&request[1]).ok().and_then(|text| text.parse::<u64>().ok());
    let cursor = cursor.filter(|it| is_cursor(*it)).ok_or("ERR invalid cursor")?;
    let mut options = ScanOptions::default();
    for pair in request[2..].chunks(2) {
        let [option, argument] = pair else { return Err(SYNTAX) };
        options.take(option, argument)?;
    }
    Ok(options.from(cursor))
}

/// Whether `SCAN` takes a number as its cursor.
pub(crate) fn is_cursor(number: u64) -> bool {
    Position::from_number(number).is_some() || (CURSORS_FROM..2 * CURSORS_FROM).contains(&number)
}

/// The type that a name stands for, if a value can have it.
fn kind_of(name: &[u8]) -> Option<Kind> {
    match name.to_ascii_lowercase().as_slice() {
        b"string" => Some(Kind::String),
        b"hash" => Some(Kind::Hash),
        b"list" => Some(Kind::List),
        b"set" => Some(Kind::Set),
        b"zset" => Some(Kind::SortedSet),
        b"stream" => Some(Kind::Stream),
        b"tasks" => Some(Kind::Tasks),
        _ => None,
    }
}
