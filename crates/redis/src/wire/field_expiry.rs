//! The bytes of commands on fields of hashes that expire.

use bytes::BytesMut;

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::field_expiry::FieldExpiry;

impl Field for FieldExpiry {
    fn put(&self, _: &mut BytesMut) {}

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::Unknown { field: "kind of command", value: reader.byte("kind")?.into() })
    }
}
