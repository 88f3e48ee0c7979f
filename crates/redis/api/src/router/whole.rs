//! The requests of `WATCH` and `EXEC`.

use bytes::Bytes;
use quorate_redis::{Command, Reply};

use super::{Outcome, Pipeline, told};
use crate::answer::{self, Form};
use crate::keyspace::{Keyspace, Unavailable};
use crate::operation::Keyed;
use crate::port::Port;
use crate::resp::value::Value;
use crate::service::Service;
use crate::transaction_size;

/// A key with the version of its value.
pub(crate) type Watched = (Bytes, Option<Bytes>);

/// Executes commands with nothing between them, and returns what the client is told of each. If a value has not
/// the version any more that was watched, nothing happens.
pub(crate) async fn run_whole(
    port: Port,
    keyspace: &dyn Keyspace,
    versions: Vec<Watched>,
    transaction: Vec<Keyed>,
    service: &Service,
) -> Value {
    let (commands, forms): (Vec<_>, Vec<_>) =
        transaction.into_iter().map(|keyed| (keyed.command, keyed.form)).unzip();

    let command = match (versions.is_empty(), commands.is_empty()) {
        (true, true) => return Value::Array(Vec::new()),

        (true, false) => unwatched(commands),
        (false, _) => Command::Guarded { versions, commands },
    };
    if let Err(error) = port
        .check_together(&command)
        .and_then(|()| transaction_size::check(&command, service.transaction_bytes_max()))
    {
        return Value::Error(error);
    }
    let mut pipeline = Pipeline::of_client(port, vec![Keyed::plain(command)]).within(service);
    match pipeline.next_outcome(keyspace).await.1 {
        Some(Outcome::Reply(Reply::Refused(refusal))) if refusal.is_limit() => {
            answer::aborted(refusal)
        }
        Some(Outcome::Reply(Reply::Missing)) => Value::NullArray,
        Some(Outcome::Reply(Reply::List(replies))) => {
            let replies = replies.into_iter().zip(forms);
            Value::Array(replies.map(|(reply, form)| answer::value(reply, form)).collect())
        }
        outcome => told(outcome, Form::Plain),
    }
}

/// A transaction without watched keys, in a form that no split can cut in two.
fn unwatched(commands: Vec<Command>) -> Command {
    let transaction = Command::Transaction(commands);
    let is_in_one_slot = transaction.is_in_one_slot();
    match transaction {
        Command::Transaction(commands) if !is_in_one_slot => {
            Command::Guarded { versions: Vec::new(), commands }
        }
        transaction => transaction,
    }
}

/// Registers watches, and returns an array of their versions, or the first error.
pub(crate) async fn watch(keyspace: &dyn Keyspace, watches: Vec<Keyed>) -> Value {
    let (mut pipeline, mut versions, mut may_repeat) =
        (Pipeline::new(watches.clone()), Vec::new(), true);
    while versions.len() < watches.len() {
        match pipeline.next_outcome(keyspace).await.1 {
            // A watch is a log entry, but it is as safe to repeat as a read.
            Some(Outcome::Failed(Unavailable::Unknown(_))) if std::mem::take(&mut may_repeat) => {
                pipeline = Pipeline::new(watches[versions.len()..].to_vec())
            }
            outcome => match told(outcome, Form::Plain) {
                error @ Value::Error(_) => {
                    // A transaction that has arrived behind the watch must not run without it.
                    if pipeline.has_failed_write {
                        keyspace.break_pipeline();
                    }
                    return error;
                }
                version => versions.push(version),
            },
        }
    }
    Value::Array(versions)
}
