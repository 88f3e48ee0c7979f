//! Commands on HyperLogLogs.

use quorate_redis::cardinality::Cardinality;
use quorate_redis::extended::Extended;

use super::words::{Parsed, Request};
use crate::operation::Keyed;

pub(crate) fn pfadd(request: &Request) -> Parsed {
    let command = Cardinality::Add { key: request[1].clone(), elements: request[2..].to_vec() };
    Ok(Keyed::plain(Extended::Cardinality(command).into()))
}

pub(crate) fn pfcount(request: &Request) -> Parsed {
    let command = Cardinality::Count { keys: request[1..].to_vec() };
    Ok(Keyed::plain(Extended::Cardinality(command).into()))
}

pub(crate) fn pfmerge(request: &Request) -> Parsed {
    let command = Cardinality::Merge { to: request[1].clone(), from: request[2..].to_vec() };
    Ok(Keyed::plain(Extended::Cardinality(command).into()))
}
