//! The bytes of commands on rate limits.

use std::num::NonZeroU32;

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::rate_limit::{Algorithm, RateLimit};

impl Field for NonZeroU32 {
    fn put(&self, into: &mut BytesMut) {
        self.get().put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        NonZeroU32::new(u32::take(reader)?).ok_or(WireError::Unknown { field: "rate", value: 0 })
    }
}

fields!(RateLimit { key, limit, cost, algorithm });

variants!(Algorithm, "kind of rate limit" {
    1 => Bucket { refill, period_ms },
    2 => Window { window_ms },
});
