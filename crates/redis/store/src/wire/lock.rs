//! The bytes of commands on locks and leases.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::lock::{Comparison, Lock};

variants!(Lock, "kind of command on a lock" {
    1 => Acquire { key, owner, ms },
    2 => Extend { key, token, ms },
    3 => Release { key, token },
    4 => Holder { key },
    5 => SetFenced { lock, token, key, value, expiry },
    6 => Peek { key },
    7 => Lease { key, ms },
    8 => Fill { key, token, value, expiry },
    9 => SetIfEqual { key, expected, value, expiry, gives_old },
    10 => DeleteIfEqual { key, expected },
    11 => SetIf { key, comparison, value, expiry, gives_old },
    12 => DeleteIf { key, comparison },
    13 => Digest { key },
});

fields!(Comparison { expected, is_digest, is_negated });
