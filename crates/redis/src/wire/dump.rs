//! The bytes of commands on whole values, to export and import them.

use bytes::BytesMut;

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::dump::Dump;

impl Field for Dump {
    fn put(&self, _: &mut BytesMut) {}

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::Unknown { field: "kind of command", value: reader.byte("kind")?.into() })
    }
}
