//! The bytes of commands on HyperLogLogs.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::Reader;
use crate::cardinality::Cardinality;

variants!(Cardinality, "kind of command on a HyperLogLog" {
    1 => Add { key, elements },
    2 => Count { keys },
    3 => Merge { to, from },
});
