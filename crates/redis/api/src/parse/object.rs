//! `OBJECT ENCODING`, `IDLETIME` and `FREQ`.

use quorate_redis::eviction::{Eviction, Measure, NOT_TRACKED, OTHER_MEASURE};
use quorate_redis::{Command, Reply};

use super::words::{Parsed, Request, wrong_arity};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::Value;

pub(crate) fn object(request: &Request) -> Parsed {
    let key = |name| match request.words {
        [_, _, key] => Ok(key.clone()),
        _ => Err(wrong_arity(name)),
    };
    let access = |key, measure| Eviction::Access { key, measure, known: None }.into();
    let (command, form) = match request[1].to_ascii_lowercase().as_slice() {
        b"encoding" => (Command::Describe { key: key("object|encoding")? }, Form::Encoding),
        b"idletime" => {
            (access(key("object|idletime")?, Measure::IdleSeconds), Form::Own(Teller(idle_time)))
        }
        b"freq" => (access(key("object|freq")?, Measure::Frequency), Form::Own(Teller(frequency))),
        _ => return Err("ERR only OBJECT ENCODING, FREQ and IDLETIME are covered".into()),
    };
    Ok(Keyed::told(command, form))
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
            Value::error("ERR the leader of the key has not told how it is used")
        }
        reply => answer::value(reply, Form::Plain),
    }
}
