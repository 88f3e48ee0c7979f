//! The bytes of commands that order and compare values.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::sort::{Common, Lookup, Sort, Sorting};

variants!(Sort, "kind of command that orders values" {
    1 => Subsequence { keys, told },
    3 => Rank { key, member, reversed },
    = 2 => Elements(sorting),
});

variants!(Common, "part of a subsequence" {
    1 => Bytes {},
    2 => Length {},
    3 => Runs { length_min, with_lengths },
});

fields!(Sorting { key, by, is_alphabetic, is_descending, offset, limit, get, to });

variants!(Lookup, "lookup" {
    1 => Element {},
    2 => Nothing {},
    3 => Key { prefix, suffix, field },
});
