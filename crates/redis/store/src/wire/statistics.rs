//! The bytes of questions for monitoring.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::Reader;
use crate::statistics::Statistics;

variants!(Statistics, "kind of question for monitoring" {
    1 => Slots { from, upto },
    2 => Size { key, samples },
});
