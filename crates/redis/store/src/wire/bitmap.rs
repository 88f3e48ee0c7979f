//! The bytes of commands on strings as arrays of bits.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::bitmap::{Access, Action, BitRange, Bitmap, IntegerType, Operator, Overflow};

variants!(Bitmap, "kind of command on bits" {
    1 => Fields { key, accesses },
    2 => Count { key, range },
    3 => Find { key, bit, range },
    4 => Combine { operator, to, from },
    8 => Write { key, offset, value, length_max },
});

variants!(Operator, "operator" {
    1 => And {},
    2 => Or {},
    3 => Xor {},
    4 => Not {},
    5 => OnlyFirst {},
    6 => OnlyOthers {},
    7 => FirstAndAny {},
    8 => One {},
});

variants!(Action, "action" {
    1 => Get {},
    2 => Set { value, overflow },
    3 => Add { by, overflow },
});

variants!(Overflow, "overflow" {
    1 => Wrap {},
    2 => Saturate {},
    3 => Fail {},
});

fields!(BitRange { start, end, is_in_bits });
fields!(Access { offset, integer, action });

impl Field for IntegerType {
    fn put(&self, into: &mut BytesMut) {
        (self.bits(), self.is_signed()).put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (bits, is_signed) = Field::take(reader)?;
        let unknown = WireError::Unknown { field: "number of bits", value: u64::from(bits) };
        IntegerType::new(bits, is_signed).ok_or(unknown)
    }
}
