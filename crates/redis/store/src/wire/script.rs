//! The bytes of commands on scripts and functions.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::script::{Call, Script};

variants!(Script, "kind of command on scripts" {
    1 => Keep { digest, source },
    2 => Fetch { digest },
    3 => Flush {},
    4 => Catalog { known },
    5 => SetCatalog { replaces, catalog },
    = 6 => Call(call),
});

fields!(Call { source, digest, function, keys, anchor, arguments, is_read_only });
