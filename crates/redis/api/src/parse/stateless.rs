//! Commands whose reply depends on no state.
//!
//! Monitoring tools get the answers of a primary that logs every write and has no modules.

use super::words::{Parsed, Request, wrong_arity};
use crate::resp::value::Value;

const EMPTY: Value = Value::Array(Vec::new());

pub(crate) fn ping(request: &Request) -> Parsed<Value> {
    match request.words {
        [_] => Ok(Value::Simple("PONG")),
        [_, text] => Ok(Value::Bulk(text.clone())),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(crate) fn accept(_: &Request) -> Parsed<Value> {
    Ok(Value::OK)
}

pub(crate) fn module(request: &Request) -> Parsed<Value> {
    match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"list", []) => Ok(EMPTY),
        _ => Err("ERR only MODULE LIST is covered; there are no modules".into()),
    }
}
