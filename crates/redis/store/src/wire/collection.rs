//! The bytes of commands on collections. Each type says once in which order its fields are written, for both directions.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::token::{Reader, put_bytes, put_number, put_signed};
use crate::collection::{
    AddCondition, Aggregate, Collection, Combine, Edge, End, HashAction, How, ListAction, Named,
    Part, Range, SortedAction, Span, Then,
};
use crate::command::Kind;
use crate::number::Decimal;
use crate::score::Score;

/// Something that is a part of a command.
pub(super) trait Field: Sized {
    fn put(&self, into: &mut BytesMut);
    fn take(reader: &mut Reader) -> Result<Self, WireError>;
}

impl Field for u64 {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, *self);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.number("number")
    }
}

impl Field for u32 {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, u64::from(*self));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.small("number")
    }
}

impl Field for i64 {
    fn put(&self, into: &mut BytesMut) {
        put_signed(into, *self);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.signed("number")
    }
}

impl Field for bool {
    fn put(&self, into: &mut BytesMut) {
        into.put_u8(u8::from(*self));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.flag("flag")
    }
}

impl Field for Bytes {
    fn put(&self, into: &mut BytesMut) {
        put_bytes(into, self);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.bytes("string")
    }
}

impl Field for Decimal {
    fn put(&self, into: &mut BytesMut) {
        into.put_slice(&self.to_le_bytes());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.fixed("decimal number").map(Decimal::from_le_bytes)
    }
}

impl Field for Score {
    fn put(&self, into: &mut BytesMut) {
        into.put_slice(&self.to_be_bytes());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let bytes = reader.fixed("score")?;
        let value = u64::from_be_bytes(bytes);
        Score::from_be_bytes(bytes).ok_or(WireError::Unknown { field: "score", value })
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, self.len() as u64);
        self.iter().for_each(|part| part.put(into));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.list("list", T::take)
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, into: &mut BytesMut) {
        self.is_some().put(into);
        if let Some(value) = self {
            value.put(into);
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, into: &mut BytesMut) {
        self.0.put(into);
        self.1.put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

impl<T: Field> Field for Edge<T> {
    fn put(&self, into: &mut BytesMut) {
        self.at.put(into);
        self.is_excluded.put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Edge { at: T::take(reader)?, is_excluded: bool::take(reader)? })
    }
}

/// The fields of a struct in their order.
macro_rules! fields {
    ($type:ident { $($field:tt),* }) => {
        impl Field for $type {
            fn put(&self, into: &mut BytesMut) {
                $(self.$field.put(into);)*
            }

            fn take(reader: &mut Reader) -> Result<Self, WireError> {
                Ok($type { $($field: Field::take(reader)?),* })
            }
        }
    };
}

/// The variants of an enum with their numbers, which never change, and their fields in order. Those with one field that has no
/// name come last.
macro_rules! variants {
    (
        $type:ident, $what:literal {
            $($number:literal => $variant:ident { $($field:ident),* },)*
            $(= $inner_number:literal => $inner_variant:ident($inner:ident),)*
        }
    ) => {
        impl Field for $type {
            fn put(&self, into: &mut BytesMut) {
                match self {
                    $($type::$variant { $($field),* } => {
                        into.put_u8($number);
                        $($field.put(into);)*
                    })*
                    $($type::$inner_variant($inner) => {
                        into.put_u8($inner_number);
                        $inner.put(into);
                    })*
                }
            }

            fn take(reader: &mut Reader) -> Result<Self, WireError> {
                Ok(match reader.byte($what)? {
                    $($number => $type::$variant { $($field: Field::take(reader)?),* },)*
                    $($inner_number => $type::$inner_variant(Field::take(reader)?),)*
                    value => {
                        return Err(WireError::Unknown { field: $what, value: value.into() });
                    }
                })
            }
        }
    };
}

pub(super) use {fields, variants};

variants!(Kind, "type" {
    1 => String {},
    2 => Hash {},
    3 => List {},
    4 => Set {},
    5 => SortedSet {},
    6 => Stream {},
    7 => Tasks {},
});

variants!(Collection, "kind of command on a collection" {
    1 => Named { kind, key, action },
    2 => Hash { key, action },
    3 => Add { key, members },
    4 => Draw { key, count, seed },
    5 => MoveMember { from, to, member },
    6 => Sorted { key, action },
    7 => KeepRange { from, to, range },
    8 => List { key, action },
    9 => MoveItem { from, to, taken, put },
    10 => Pop { kind, keys, from, count },
    12 => Await { kind, keys, since },
    = 11 => Combine(combine),
});

variants!(Named, "action" {
    1 => Length {},
    2 => Get { names },
    3 => Remove { names },
    4 => All { part },
    5 => Page { from, limit, pattern },
    6 => Sample { count, seed, part },
});

variants!(Part, "part" {
    1 => Names {},
    2 => Values {},
    3 => Both {},
});

variants!(HashAction, "action on a hash" {
    1 => Set { fields, only_if_missing },
    2 => Increment { field, by },
    3 => IncrementDecimal { field, by },
});

variants!(SortedAction, "action on a sorted set" {
    1 => Add { members, condition, counts_changed },
    2 => Increment { member, by, condition },
    3 => Rank { member, reversed },
    4 => Count { span },
    5 => Remove { span },
    = 6 => Range(range),
});

variants!(ListAction, "action on a list" {
    1 => Length {},
    2 => Push { values, to, only_if_exists },
    3 => Get { index },
    4 => Range { start, end },
    5 => Set { index, value },
    6 => Insert { pivot, value, is_behind },
    7 => Remove { count, value },
    8 => Trim { start, end },
    9 => Find { value, rank, count, limit },
});

variants!(Span, "span" {
    1 => Ranks { start, end },
    2 => Scores { min, max },
    3 => Names { min, max },
});

variants!(How, "combination" {
    1 => Intersection {},
    2 => Union {},
    3 => Difference {},
});

variants!(Aggregate, "aggregate" {
    1 => Sum {},
    2 => Lowest {},
    3 => Highest {},
    4 => Count {},
});

variants!(Then, "use of a combination" {
    1 => Tell {},
    2 => Count { limit },
    3 => Keep { to },
});

variants!(End, "end" {
    1 => First {},
    2 => Last {},
});

fields!(AddCondition { only_new, only_existing, only_higher, only_lower });
fields!(Range { span, reversed, offset, limit });
fields!(Combine { kind, how, keys, weights, aggregate, then });
