//! Executes the commands of a [`Plan`], and puts their replies together.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_redis::collection::Part;
use quorate_redis::command::Kind;
use quorate_redis::{Refusal, Reply, pattern};
use quorate_redis_eventual::machine::{Command as OnKey, Error, Reply as KeyReply, Response, Type};
use quorate_redis_eventual::{self as eventual, EventualClient};

use super::plan::{Plan, Shape};
use crate::access::Access;
use crate::answer::{self, Form};
use crate::keyspace::{DISK_FULL, OVER_QUOTA, Unavailable};
use crate::resp::value::Value;

/// How many keys of one command are in flight.
const KEYS_TOGETHER: usize = 32;

/// The eventual keys as one connection may use them.
#[derive(Clone)]
pub(crate) struct EventualKeys {
    pub(crate) client: Arc<EventualClient>,
    pub(crate) access: Arc<Access>,
    /// The most bytes of values that one command reads from several keys.
    pub(crate) reply_bytes_max: usize,
}

/// Why a command on a key has no reply.
pub(super) enum EventualError {
    /// It breaks a rule that linearizable keys have too.
    Refused(Refusal),
    /// It passes a limit, which the text names.
    TooLarge(String),
    Unavailable(Unavailable),
}

impl EventualKeys {
    /// The reply to a plan. `others` is the reply to what it does with other keys, which is no error.
    pub(crate) async fn run(
        &self,
        Plan { parts, shape, form, .. }: &Plan,
        others: Option<Value>,
    ) -> Value {
        let has_written =
            others.is_some() && parts.first().is_some_and(|(_, part)| part.is_write());
        let mut replies =
            match self.execute_all(parts, has_written, matches!(shape, Shape::Strings(_))).await {
                Ok(replies) => replies,
                Err(failure) => return failure.told(*form),
            };
        match shape {
            Shape::Count => {
                let count = |reply: &&KeyReply| {
                    matches!(reply, KeyReply::Integer(1..) | KeyReply::Type(Some(_)))
                };
                let others = if let Some(Value::Integer(count)) = others { count } else { 0 };
                Value::Integer(others + replies.iter().filter(count).count() as i64)
            }
            Shape::Strings(places) => {
                let mut own = replies
                    .into_iter()
                    .map(|reply| answer::value(shaped(reply, &Shape::Plain), Form::Plain));
                let mut others =
                    if let Some(Value::Array(values)) = others { values } else { Vec::new() }
                        .into_iter();
                let next =
                    |is_own| if is_own { own.next() } else { others.next() }.unwrap_or(Value::Null);
                Value::Array(places.iter().copied().map(next).collect())
            }
            shape => answer::value(shaped(replies.pop().unwrap_or(KeyReply::Done), shape), *form),
        }
    }

    /// Executes commands on different keys, and stops after a failure. With `takes_any_type`, a key of another type is missing.
    pub(super) async fn execute_all(
        &self,
        parts: &[(Bytes, OnKey)],
        mut has_written: bool,
        takes_any_type: bool,
    ) -> Result<Vec<KeyReply>, EventualError> {
        let (mut replies, mut bytes) = (Vec::with_capacity(parts.len()), 0);
        for some in parts.chunks(KEYS_TOGETHER) {
            let executions: Vec<_> =
                some.iter().map(|(key, part)| self.execute(key.clone(), part.clone())).collect();
            let mut failed = None;
            for ((_, part), outcome) in some.iter().zip(join_all(executions).await) {
                match outcome {
                    Ok(reply) => {
                        has_written |= part.is_write();
                        bytes +=
                            if let KeyReply::Value(Some(value)) = &reply { value.len() } else { 0 };
                        replies.push(reply);
                    }
                    Err(EventualError::Refused(Refusal::WrongType)) if takes_any_type => {
                        replies.push(KeyReply::Value(None))
                    }
                    Err(failure) => {
                        has_written |= parts.len() > 1
                            && matches!(
                                failure,
                                EventualError::Unavailable(Unavailable::Unknown(_))
                            );
                        failed = Some(failure);
                    }
                }
            }
            match failed {
                Some(failure) if has_written => return Err(failure.of_a_part()),
                Some(failure) => return Err(failure),
                None if bytes > self.reply_bytes_max => {
                    return Err(EventualError::Refused(Refusal::AnswerTooLong));
                }
                None => {}
            }
        }
        Ok(replies)
    }

    pub(super) async fn execute(
        &self,
        key: Bytes,
        command: OnKey,
    ) -> Result<KeyReply, EventualError> {
        let is_write = command.is_write();
        self.access.admit_eventual(is_write).map_err(EventualError::Unavailable)?;
        self.outcome(self.client.execute(key, command).await, is_write)
    }

    pub(super) fn outcome(
        &self,
        answer: Result<Response, eventual::Error>,
        is_write: bool,
    ) -> Result<KeyReply, EventualError> {
        let not_done = |why: String| EventualError::Unavailable(Unavailable::NotDone(why));
        let unknown = |why: String| EventualError::Unavailable(Unavailable::Unknown(why));
        let error = match answer {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => error,
            Err(fenced @ eventual::Error::Fenced) => return Err(not_done(fenced.to_string())),
            Err(stopped) if is_write => return Err(unknown(stopped.to_string())),
            Err(stopped) => return Err(not_done(stopped.to_string())),
        };
        // The outcome is worded here, as for all other commands.
        let cause = error.to_string().split("; ").next().unwrap_or_default().to_owned();
        Err(match error {
            Error::WrongType => EventualError::Refused(Refusal::WrongType),
            Error::NotInteger => EventualError::Refused(Refusal::NotAnInteger),
            Error::Overflow => EventualError::Refused(Refusal::Overflow),
            Error::TooLarge { .. } => EventualError::TooLarge(cause),
            Error::Full if self.client.is_disk_full() => {
                not_done(format!("{DISK_FULL}, and only reads and deletions are accepted"))
            }
            Error::Full => not_done(format!(
                "{OVER_QUOTA}, or disks are full, and only reads and deletions are accepted"
            )),
            Error::Unknown { .. } => unknown(cause),
            _ => not_done(cause),
        })
    }
}

impl EventualError {
    /// What the client is told.
    pub(super) fn told(self, form: Form) -> Value {
        match self {
            EventualError::Refused(refusal) => answer::value(Reply::Refused(refusal), form),
            EventualError::TooLarge(why) => Value::error(format!("ERR {why}")),
            EventualError::Unavailable(error) => answer::unavailable(&error),
        }
    }

    /// The same for a command whose other parts have happened.
    pub(super) fn of_a_part(self) -> EventualError {
        let why = match self {
            EventualError::Refused(refusal) => refusal.to_string(),
            EventualError::TooLarge(why) => why,
            EventualError::Unavailable(error) => error.to_string(),
        };
        EventualError::Unavailable(Unavailable::Unknown(format!("only some keys are done: {why}")))
    }
}

pub(super) fn kind_of(found: Type) -> Kind {
    match found {
        Type::String => Kind::String,
        Type::Set => Kind::Set,
        Type::Hash => Kind::Hash,
    }
}

/// The reply that a shard would give.
fn shaped(reply: KeyReply, shape: &Shape) -> Reply {
    let value = |value: Option<Bytes>| value.map_or(Reply::Missing, Reply::Value);
    let is_wanted = |name: &Bytes| !matches!(shape, Shape::Page(_, Some(wanted)) if !pattern::matches(wanted, name));
    let elements: Vec<Bytes> = match (reply, shape) {
        (KeyReply::Value(found), Shape::Length) => {
            return Reply::Integer(found.map_or(0, |it| it.len() as i64));
        }
        (KeyReply::Done | KeyReply::Keys { .. }, _) => return Reply::Done,
        (KeyReply::Integer(number), _) => return Reply::Integer(number),
        (KeyReply::Type(found), _) => {
            return found.map_or(Reply::Missing, |it| Reply::Kind(kind_of(it)));
        }
        (KeyReply::Value(found), _) => return value(found),
        (KeyReply::Values(found), _) => return Reply::List(found.into_iter().map(value).collect()),
        (KeyReply::Members(members), _) => members,
        (KeyReply::Fields(fields), Shape::Fields(Part::Values)) => {
            fields.into_iter().map(|(_, value)| value).collect()
        }
        (KeyReply::Fields(fields), _) => fields.into_iter().flat_map(<[Bytes; 2]>::from).collect(),
        (KeyReply::Page { fields, cursor, .. }, _) => {
            let width = if matches!(shape, Shape::Page(Type::Set, _)) { 1 } else { 2 };
            let mut page = Vec::new();
            for (name, value) in fields.into_iter().filter(|(name, _)| is_wanted(name)) {
                page.extend([name, value].into_iter().take(width).map(Reply::Value));
            }
            return Reply::List(vec![Reply::Value(cursor.to_string().into()), Reply::List(page)]);
        }
    };
    Reply::List(elements.into_iter().map(Reply::Value).collect())
}
