//! Commands on fields of hashes that expire.

use bytes::Bytes;

use super::{ErrorText, Keyed};

pub(super) fn parse(_: &str, _: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    None
}
