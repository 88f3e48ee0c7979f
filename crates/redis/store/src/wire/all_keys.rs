//! The bytes of commands on all keys.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::Reader;
use crate::all_keys::AllKeys;

variants!(AllKeys, "kind of command on all keys" {
    1 => Count {},
    2 => List { cursor, limit, pattern, kind },
    3 => Random { seed },
    4 => Clear {},
    5 => ClearAll {},
    6 => Swap { a, b },
    28 => Reserve { version, prefixes },
    29 => ClearUnreserved { in_all_databases },
});
