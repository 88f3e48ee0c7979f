//! The bytes of the steps of a merge.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::merge::{Merge, MergeStep};

fields!(Merge { id, step });

variants!(MergeStep, "step of a merge" {
    1 => Begin { summary },
    2 => Store { restarted, records },
    3 => Freeze {},
    4 => Commit { summary },
    5 => Cancel {},
});
