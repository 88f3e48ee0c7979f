//! `OBJECT IDLETIME` and `OBJECT FREQ`.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::eviction::{Eviction, Measure, NOT_TRACKED, OTHER_MEASURE};

use super::{ErrorText, Form, Keyed, Teller, wrong_arity};
use crate::answer;
use crate::resp::value::Value;

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let subcommand = request.get(1).filter(|_| name == "object")?;
    let (name, measure, teller) = match subcommand.to_ascii_lowercase().as_slice() {
        b"idletime" => ("object|idletime", Measure::IdleSeconds, Teller(idle_time)),
        b"freq" => ("object|freq", Measure::Frequency, Teller(frequency)),
        _ => return None,
    };
    let [_, _, key] = request else { return Some(Err(wrong_arity(name))) };
    let command = Eviction::Access { key: key.clone(), measure, known: None };
    Some(Ok(Keyed::told(command.into(), Form::Own(teller))))
}

fn idle_time(reply: Reply) -> Value {
    access(reply, "is selected, idle time")
}

fn frequency(reply: Reply) -> Value {
    access(reply, "is not selected, access frequency")
}

fn access(reply: Reply, why_not: &str) -> Value {
    match reply {
        Reply::Integer(OTHER_MEASURE) => Value::error(format!(
            "ERR An LFU maxmemory policy {why_not} not tracked. Please note that when switching between policies at \
             runtime LRU and LFU data will take some time to adjust."
        )),
        Reply::Integer(NOT_TRACKED) => {
            Value::error("ERR accesses are tracked only while maxmemory is set, and not in scripts")
        }
        reply => answer::value(reply, Form::Plain),
    }
}
