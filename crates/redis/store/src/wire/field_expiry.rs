//! The bytes of commands on fields of hashes that expire.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::command::{expiry, put_expiry};
use super::token::Reader;
use crate::command::{ExpireCondition, Expiry, SetCondition};
use crate::field_expiry::FieldExpiry;

impl Field for Expiry {
    fn put(&self, into: &mut BytesMut) {
        put_expiry(into, *self);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        expiry(reader)
    }
}

variants!(FieldExpiry, "kind of command on fields" {
    1 => Times { key, names, is_relative },
    2 => Expire { key, names, expiry, condition },
    3 => Get { key, names, expiry },
    4 => Set { key, fields, expiry, if_key, if_fields },
});

variants!(SetCondition, "condition" {
    0 => Always {},
    1 => Missing {},
    2 => Exists {},
});

fields!(ExpireCondition { only_if_none, only_if_some, only_later, only_earlier });
