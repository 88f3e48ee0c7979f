//! Scripts in the judged histories. They read a text and write all of it back, so an append is lost if a script's writes are
//! applied to another state than the one that it saw.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::script::{Call, Data, Evaluation, Evaluator, Script};
use quorate_redis::{Command, Reply};

use super::texts::TextInput;
use super::transactions::script;
use super::{KEYS, LISTS, command};

/// Stands for Lua. Beside the scripts of transactions, it has one that reads a key, and appends its argument if it has one.
#[derive(Debug)]
pub(super) struct Interpreter;

/// Every second operation on a string as a script, if there is one for it.
pub(super) fn sometimes(number: u32, key: &'static str, input: &TextInput) -> Option<Command> {
    let arguments = match input {
        _ if LISTS.contains(&key) || number.is_multiple_of(2) => return None,
        TextInput::Read => Vec::new(),
        TextInput::Append(more) => vec![Bytes::copy_from_slice(more)],
        TextInput::Push(_) | TextInput::Set(_) => return None,
    };
    let is_read_only = arguments.is_empty();
    let call = Call { keys: vec![key.into()], arguments, is_read_only, ..Call::default() };
    Some(Script::Call(call).into())
}

impl Evaluator for Interpreter {
    fn evaluate(&self, call: &Call, data: &mut dyn Data, time_max: Duration) -> Evaluation {
        if call.source == script::SOURCE {
            return script::evaluate(call, data, time_max);
        }
        // The script is within the limits, so there is no reply only while the engine fails.
        let reply = run(call, data);
        let is_aborted = reply.as_ref().is_none_or(Reply::is_redirect);
        // Long enough for rounds to end early, and for event loops to pause.
        Evaluation { reply: reply.unwrap_or(Reply::Missing), is_aborted, spent: time_max / 20 }
    }
}

/// As in Lua, a redirect ends the script. A command gets one if it meets a lock, such as that of a backup.
fn run(call: &Call, data: &mut dyn Data) -> Option<Reply> {
    let key = KEYS.into_iter().find(|key| call.keys == [*key])?;
    let read = data.carry_out(command(key, &TextInput::Read))?;
    let Some(more) = call.arguments.first().filter(|_| !read.is_redirect()) else {
        return Some(read);
    };
    let text = match read {
        Reply::Value(text) => [text, more.clone()].concat(),
        _ => more.to_vec(),
    };
    let length = text.len() as i64;
    let written = data.carry_out(command(key, &TextInput::Set(text)))?;
    Some(if written.is_redirect() { written } else { Reply::Integer(length) })
}
