//! The bytes of commands on rate limits.

use bytes::BytesMut;

use super::WireError;
use super::collection::Field;
use super::token::Reader;
use crate::rate_limit::RateLimit;

impl Field for RateLimit {
    fn put(&self, _: &mut BytesMut) {}

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::Unknown { field: "kind of command", value: reader.byte("kind")?.into() })
    }
}
