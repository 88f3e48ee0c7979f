//! The byte that says of which family a command is.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::extended::Extended;
use crate::script::{Call, Script};

const BITMAP: u8 = 1;
const CARDINALITY: u8 = 2;
const DUMP: u8 = 3;
const EVICTION: u8 = 4;
const FIELD_EXPIRY: u8 = 5;
const GEO: u8 = 6;
const LOCK: u8 = 7;
const MESSAGE: u8 = 8;
const RATE_LIMIT: u8 = 9;
const SCRIPT: u8 = 10;
const SORT: u8 = 11;
const STREAM: u8 = 12;
const ALL_KEYS: u8 = 13;
const CROSS_SHARD: u8 = 14;
const BLOCK: u8 = 15;
const TASK: u8 = 16;
const STATISTICS: u8 = 17;
/// The call of a script, behind its [limit on strings](Call::length_max).
const LIMITED_CALL: u8 = 21;
const CAPTURE: u8 = 32;
const MERGE: u8 = 35;

fn put_in_family(family: u8, command: &impl Field, into: &mut BytesMut) {
    into.put_u8(family);
    command.put(into);
}

impl Field for Extended {
    fn put(&self, into: &mut BytesMut) {
        match self {
            Extended::AllKeys(command) => put_in_family(ALL_KEYS, command, into),
            Extended::Bitmap(command) => put_in_family(BITMAP, command, into),
            Extended::Block(command) => put_in_family(BLOCK, &**command, into),
            Extended::Capture(command) => put_in_family(CAPTURE, command, into),
            Extended::Cardinality(command) => put_in_family(CARDINALITY, command, into),
            Extended::CrossShard(command) => put_in_family(CROSS_SHARD, command, into),
            Extended::Dump(command) => put_in_family(DUMP, command, into),
            Extended::Eviction(command) => put_in_family(EVICTION, command, into),
            Extended::FieldExpiry(command) => put_in_family(FIELD_EXPIRY, command, into),
            Extended::Geo(command) => put_in_family(GEO, command, into),
            Extended::Lock(command) => put_in_family(LOCK, command, into),
            Extended::Merge(command) => put_in_family(MERGE, command, into),
            Extended::Message(command) => put_in_family(MESSAGE, command, into),
            Extended::RateLimit(command) => put_in_family(RATE_LIMIT, command, into),
            Extended::Script(Script::Call(call @ Call { length_max: Some(length_max), .. })) => {
                put_in_family(LIMITED_CALL, length_max, into);
                call.put(into);
            }
            Extended::Script(command) => put_in_family(SCRIPT, command, into),
            Extended::Sort(command) => put_in_family(SORT, command, into),
            Extended::Statistics(command) => put_in_family(STATISTICS, command, into),
            Extended::Stream(command) => put_in_family(STREAM, command, into),
            Extended::Task(command) => put_in_family(TASK, command, into),
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        match reader.byte("family of commands")? {
            ALL_KEYS => Field::take(reader).map(Extended::AllKeys),
            BITMAP => Field::take(reader).map(Extended::Bitmap),
            BLOCK => Field::take(reader).map(Box::new).map(Extended::Block),
            CAPTURE => Field::take(reader).map(Extended::Capture),
            CARDINALITY => Field::take(reader).map(Extended::Cardinality),
            CROSS_SHARD => Field::take(reader).map(Extended::CrossShard),
            DUMP => Field::take(reader).map(Extended::Dump),
            EVICTION => Field::take(reader).map(Extended::Eviction),
            FIELD_EXPIRY => Field::take(reader).map(Extended::FieldExpiry),
            GEO => Field::take(reader).map(Extended::Geo),
            LIMITED_CALL => {
                let length_max = Some(Field::take(reader)?);
                Ok(Extended::Script(Script::Call(Call { length_max, ..Field::take(reader)? })))
            }
            LOCK => Field::take(reader).map(Extended::Lock),
            MERGE => Field::take(reader).map(Extended::Merge),
            MESSAGE => Field::take(reader).map(Extended::Message),
            RATE_LIMIT => Field::take(reader).map(Extended::RateLimit),
            SCRIPT => Field::take(reader).map(Extended::Script),
            SORT => Field::take(reader).map(Extended::Sort),
            STATISTICS => Field::take(reader).map(Extended::Statistics),
            STREAM => Field::take(reader).map(Extended::Stream),
            TASK => Field::take(reader).map(Extended::Task),
            value => Err(WireError::Unknown { field: "family of commands", value: value.into() }),
        }
    }
}
