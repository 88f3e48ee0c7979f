//! The bytes of commands on streams.

use bytes::BytesMut;

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::stream::Stream;

impl Field for Stream {
    fn put(&self, _: &mut BytesMut) {}

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::Unknown { field: "kind of command", value: reader.byte("kind")?.into() })
    }
}
