//! Commands on HyperLogLogs.

use bytes::Bytes;
use quorate_redis::cardinality::Cardinality;
use quorate_redis::extended::Extended;

use super::{ErrorText, Keyed};

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let command = match name {
        "pfadd" => Cardinality::Add { key: request[1].clone(), elements: request[2..].to_vec() },
        "pfcount" => Cardinality::Count { keys: request[1..].to_vec() },
        "pfmerge" => Cardinality::Merge { to: request[1].clone(), from: request[2..].to_vec() },
        _ => return None,
    };
    Some(Ok(Keyed::plain(Extended::Cardinality(command).into())))
}
