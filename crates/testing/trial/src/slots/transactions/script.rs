//! A script whose arguments are encoded commands. It turns an increment into a read and a write, so a stale read loses money.

use std::time::Duration;

use quorate_redis::command::Expiry;
use quorate_redis::script::{self, Call, Data, Evaluation, Scope};
use quorate_redis::{Command, Refusal, Reply, wire};
use quorate_redis_transaction::{Predictor, Script, ScriptEvent};

use super::model::balance;
use super::requests::{numbers, set};

pub(in crate::slots) const SOURCE: &str = "transaction";

/// The script as a coroutine. Each time it runs from its start, on the replies so far.
pub(in crate::slots) struct Replayed {
    pub(super) call: Call,
    pub(super) replies: Vec<Option<Reply>>,
}

impl Script for Replayed {
    async fn next(&mut self, predictor: &mut Predictor) -> ScriptEvent {
        let (mut replies, mut next) = (self.replies.clone().into_iter(), None);
        let evaluation = run(&self.call, &mut |command| {
            replies.next().unwrap_or_else(|| {
                let reply = predictor.predict(&command);
                match reply {
                    Some(_) => self.replies.push(reply.clone()),
                    None => next = Some(command),
                }
                reply
            })
        });
        next.map_or(ScriptEvent::Done(evaluation), ScriptEvent::Command)
    }

    fn reply(&mut self, reply: Reply) {
        self.replies.push(Some(reply).filter(|it| !it.is_beyond_limit()));
    }
}

/// A call that declares the keys of the first so many commands. A slow one does not fit into a round.
pub(super) fn call(commands: &[Command], declared: usize, is_slow: bool) -> Command {
    let mut call = Call {
        source: SOURCE.into(),
        function: is_slow.then(|| "slow".into()),
        arguments: commands.iter().map(wire::encode_command).collect(),
        is_read_only: commands.iter().all(Command::is_read),
        scope: Scope::Shard,
        ..Call::default()
    };
    for command in &commands[..declared] {
        command.for_each_key(&mut |key| call.keys.push(key.clone()));
    }
    script::Script::Call(call).into()
}

/// Runs the script at a leader.
pub(in crate::slots) fn evaluate(
    call: &Call,
    data: &mut dyn Data,
    time_max: Duration,
) -> Evaluation {
    let evaluation = run(call, &mut |command| data.carry_out(command));
    if call.function.is_some() && time_max < script::TIME_MAX {
        return Evaluation {
            reply: Reply::Refused(Refusal::ScriptAborted),
            is_aborted: true,
            spent: time_max,
        };
    }
    evaluation
}

fn run(call: &Call, execute: &mut dyn FnMut(Command) -> Option<Reply>) -> Evaluation {
    let mut execute = |command| match execute(command) {
        Some(reply) if reply.is_redirect() => Err(Refusal::OtherShard),
        None | Some(Reply::Refused(Refusal::Unsupported)) => Err(Refusal::ScriptAborted),
        Some(reply) => Ok(reply),
    };
    let replies = call.arguments.iter().map(|argument| {
        let command = wire::decode_command(argument.clone()).expect("the client has encoded it");
        let (database, Command::Increment { key, by }) = command.unwrapped() else {
            return execute(command);
        };
        let old = execute(Command::Get { key: key.clone() }.in_database(database))?;
        let new = balance(&numbers(&old).expect("an account holds a number")) + by;
        execute(set(key.clone(), new, Expiry::Never).in_database(database))?;
        Ok(Reply::Integer(new))
    });
    let replies: Result<Vec<Reply>, Refusal> = replies.collect();
    Evaluation {
        is_aborted: replies.is_err(),
        reply: replies.map_or_else(Reply::Refused, Reply::List),
        spent: Duration::ZERO,
    }
}
