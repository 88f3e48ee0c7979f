//! Commands and replies as bytes, for the log and for other nodes.
//!
//! The first byte says what it is, and its fields follow in a fixed order: numbers as varints, strings with their length before
//! them. Decoding shares keys and values with the bytes instead of copying them.
//!
//! Decoding refuses what it does not fully understand, since a replica that guessed would no longer be the same store as the
//! others. A later version that needs another field gives the command another first byte, and does not propose it before every
//! member knows it.

mod all_keys;
mod bitmap;
mod blocking;
mod capture;
mod cardinality;
mod collection;
mod command;
mod cross_shard;
mod dump;
mod eviction;
mod extended;
mod field_expiry;
mod geo;
mod lock;
mod merge;
mod message;
mod rate_limit;
mod replication;
mod reply;
mod script;
mod sort;
mod statistics;
mod stream;
#[cfg(test)]
mod tags;
mod task;
mod token;

use bytes::{Bytes, BytesMut};
use thiserror::Error;

use crate::command::Command;
use crate::cross_shard::Record;
use crate::reply::Reply;
use collection::Field;
pub(crate) use task::Stored;
use token::Reader;

/// Why bytes are no command or reply. They were damaged, or written by a later version.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// The bytes end too early.
    #[error("it is cut short in its {0}")]
    Truncated(&'static str),
    /// A field has a content that this version does not know.
    #[error("it has {value} as its {field}; if a later version wrote it, upgrade this node")]
    Unknown {
        /// The field.
        field: &'static str,
        /// Its content.
        value: u64,
    },
    /// There is more than this version knows.
    #[error("it has {0} bytes that this version does not know; upgrade this node")]
    UnknownBytes(usize),
    /// Batches or lists lie in each other deeper than any node nests them.
    #[error("it is nested deeper than any node writes it")]
    TooDeep,
}

/// The bytes of a command.
pub fn encode_command(command: &Command) -> Bytes {
    encode_command_after(&[], command)
}

/// Some bytes, and those of a command behind them.
pub fn encode_command_after(head: &[u8], command: &Command) -> Bytes {
    /// Room for what a simple command has beside its keys and values.
    const OVERHEAD_BYTES: usize = 24;
    let room = |command: &Command| command.bytes() + OVERHEAD_BYTES;
    let mut bytes =
        BytesMut::with_capacity(head.len() + command.parts().iter().map(room).sum::<usize>());
    bytes.extend_from_slice(head);
    command::encode(command, &mut bytes);
    bytes.freeze()
}

/// The command in some bytes. Its keys and values share them, and keep them in memory.
///
/// # Errors
/// See [`WireError`]. No input makes it panic.
pub fn decode_command(bytes: Bytes) -> Result<Command, WireError> {
    let mut reader = Reader::new(bytes);
    let command = command::decode(&mut reader, true)?;
    reader.end()?;
    Ok(command)
}

/// The bytes of a transaction's record.
pub fn encode_record(record: &Record) -> Bytes {
    let mut bytes = BytesMut::new();
    record.put(&mut bytes);
    bytes.freeze()
}

/// The record in some bytes.
///
/// # Errors
/// See [`WireError`]. No input makes it panic.
pub fn decode_record(bytes: Bytes) -> Result<Record, WireError> {
    let mut reader = Reader::new(bytes);
    let record = Record::take(&mut reader)?;
    reader.end()?;
    Ok(record)
}

/// The bytes of a reply.
pub fn encode_reply(reply: &Reply) -> Bytes {
    // A growing buffer would copy a long reply several times.
    let memory = reply.memory();
    let mut bytes = BytesMut::with_capacity(if memory > 1 << 20 { memory + 16 } else { 0 });
    reply::encode(reply, &mut bytes);
    bytes.freeze()
}

/// The reply in some bytes. Its values share them.
///
/// # Errors
/// See [`WireError`]. No input makes it panic.
pub fn decode_reply(bytes: Bytes) -> Result<Reply, WireError> {
    let mut reader = Reader::new(bytes);
    let reply = reply::decode(&mut reader, reply::DEPTH_MAX)?;
    reader.end()?;
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Expiry, Kind, Scan, Set, UnixMillis};
    use crate::reply::Refusal;
    use crate::slot::{Position, Slot};

    fn key() -> Bytes {
        Bytes::from_static(b"key")
    }

    #[test]
    fn a_command_that_is_not_fully_known_is_refused() {
        let set = Command::Set(Set {
            key: key(),
            value: Bytes::from_static(b"value"),
            expiry: Expiry::At(UnixMillis(1 << 40)),
            condition: Default::default(),
            gives_old: true,
        });
        let bytes = encode_command(&set);
        assert_eq!(decode_command(bytes.clone()), Ok(set.clone()));
        for length in 0..bytes.len() {
            let cut = decode_command(bytes.slice(..length));
            assert!(matches!(cut, Err(WireError::Truncated(_))), "{length}: {cut:?}");
        }
        let longer = [&bytes[..], b"more"].concat();
        assert_eq!(decode_command(longer.into()), Err(WireError::UnknownBytes(4)));
        let other = decode_command(Bytes::from_static(&[250]));
        assert!(matches!(other, Err(WireError::Unknown { value: 250, .. })), "{other:?}");
        let nested = Command::Batch(vec![Command::Batch(vec![set])]);
        assert_eq!(decode_command(encode_command(&nested)), Err(WireError::TooDeep));
    }

    #[test]
    fn scans_and_replies_come_back() {
        let next = Some(Position::before_slot(Slot::LAST));
        let scan = Command::Scan(Scan {
            from: Position::before_key(b"a"),
            upto: Slot::LAST,
            limit: 10,
            pattern: Some(Bytes::new()),
            kind: Some(Kind::String),
        });
        assert_eq!(decode_command(encode_command(&scan)), Ok(scan));
        let reply = Reply::List(vec![
            Reply::Done,
            Reply::Missing,
            Reply::Integer(-2),
            Reply::Value(key()),
            Reply::Kind(Kind::String),
            Reply::List(vec![Reply::Value(key())]),
            Reply::Keys { keys: vec![key()], next },
            Reply::Counted { keys: 7, next: None },
            Reply::Refused(Refusal::NotAnInteger),
            Reply::Moved(Slot::LAST),
        ]);
        assert_eq!(decode_reply(encode_reply(&reply)), Ok(reply));
    }
}
