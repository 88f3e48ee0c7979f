//! The bytes of commands on strings as arrays of bits.

use bytes::BytesMut;

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::bitmap::Bitmap;

impl Field for Bitmap {
    fn put(&self, _: &mut BytesMut) {}

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::Unknown { field: "kind of command", value: reader.byte("kind")?.into() })
    }
}
