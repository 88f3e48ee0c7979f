//! The bytes of commands on whole values, to export and import them.

use bytes::{BufMut, BytesMut};

use super::collection::Field;
use super::token::{Reader, put_number};
use super::{WireError, command};
use crate::dump::{Dump, Existing};

const WHOLE: u8 = 1;
const PART: u8 = 2;
const RESTORE: u8 = 3;
const IMPORT: u8 = 4;
const HAS_DEADLINES: u8 = 5;

impl Field for Dump {
    fn put(&self, into: &mut BytesMut) {
        match self {
            Dump::Whole { key } => {
                into.put_u8(WHOLE);
                key.put(into);
            }
            Dump::HasDeadlines { key } => {
                into.put_u8(HAS_DEADLINES);
                key.put(into);
            }
            Dump::Part { key, from } => {
                into.put_u8(PART);
                key.put(into);
                from.put(into);
            }
            Dump::Restore { key, payload, expiry, existing } => {
                into.put_u8(RESTORE);
                key.put(into);
                payload.put(into);
                command::put_expiry(into, *expiry);
                into.put_u8(match existing {
                    Existing::Refuse => 0,
                    Existing::Replace => 1,
                    Existing::Extend => 2,
                });
            }
            Dump::Import { run, before, commands } => {
                into.put_u8(IMPORT);
                for number in [*run, *before, commands.len() as u64] {
                    put_number(into, number);
                }
                commands.iter().for_each(|inner| command::encode(inner, into));
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let unknown = |field, value: u8| WireError::Unknown { field, value: value.into() };
        Ok(match reader.byte("kind of command")? {
            WHOLE => Dump::Whole { key: Field::take(reader)? },
            HAS_DEADLINES => Dump::HasDeadlines { key: Field::take(reader)? },
            PART => Dump::Part { key: Field::take(reader)?, from: Field::take(reader)? },
            RESTORE => Dump::Restore {
                key: Field::take(reader)?,
                payload: Field::take(reader)?,
                expiry: command::expiry(reader)?,
                existing: match reader.byte("condition")? {
                    0 => Existing::Refuse,
                    1 => Existing::Replace,
                    2 => Existing::Extend,
                    value => return Err(unknown("condition", value)),
                },
            },
            IMPORT => Dump::Import {
                run: Field::take(reader)?,
                before: Field::take(reader)?,
                commands: reader.nested(|reader| {
                    reader.list("commands", |reader| command::decode(reader, false))
                })?,
            },
            value => return Err(unknown("kind of command", value)),
        })
    }
}
