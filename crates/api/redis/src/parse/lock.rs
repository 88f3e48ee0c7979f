//! Commands on locks and leases.

use bytes::Bytes;

use super::{ErrorText, Keyed};

pub(super) fn parse(_: &str, _: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    None
}
