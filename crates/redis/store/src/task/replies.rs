//! The replies to commands on tasks, as types. Each is a list of its fields in their order.

use bytes::Bytes;

use super::history::Try;
use super::life::Life;
use super::{Action, Awaited, Limits, State};
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::reply::Reply;

/// The reply to [`Task::Claim`](super::Task::Claim).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    /// The task.
    pub id: Bytes,
    /// The name of the step; empty for a plain task.
    pub step: Bytes,
    /// What is to be done with it.
    pub action: Action,
    /// The task's payload.
    pub payload: Bytes,
    /// The names and results of the steps that are done in this run, in order.
    pub results: Vec<(Bytes, Bytes)>,
    /// The fencing token of the lease.
    pub token: u64,
    /// Which try of this step and action it is, from 1.
    pub tries: u32,
    /// When the task was due, or the period that this run stands for.
    pub due: UnixMillis,
}

/// What an operator is told of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    /// The task.
    pub id: Bytes,
    /// Its state.
    pub state: State,
    /// The name of its present or last step.
    pub step: Bytes,
    /// What is or was to be done with that step.
    pub action: Action,
    /// How many tries of this step and action have begun.
    pub tries: u32,
    /// See [`Claimed::due`].
    pub due: UnixMillis,
    /// When a waiting task can be claimed, a wait or a lease ends, or a finished task is forgotten. None if it needs an operator.
    pub until: Option<UnixMillis>,
    /// How many periods have ended.
    pub runs: u64,
    /// How many of them have failed.
    pub failed_runs: u64,
    /// The reason of the latest failed try.
    pub reason: Option<Bytes>,
    /// None in a list of tasks.
    pub contents: Option<Contents>,
}

/// The long parts of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// See [`Claimed::payload`].
    pub payload: Bytes,
    /// See [`Claimed::results`].
    pub results: Vec<(Bytes, Bytes)>,
    /// The result of the last step, in the latest run that has succeeded.
    pub result: Option<Bytes>,
}

/// The reply to [`Task::Figures`](super::Task::Figures), and the source of a queue's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFigures {
    /// The number of tasks in each of [`State::ALL`].
    pub counts: [u64; State::ALL.len()],
    /// The queue's limits.
    pub limits: Limits,
    /// The longest time for which a task has been due without a claim.
    pub delay_ms: u64,
    /// How many tries have succeeded since the queue's key was created.
    pub tries_done: u64,
    /// How many have failed, or have lost their leases.
    pub tries_failed: u64,
    /// How many sagas have an undo that has failed for long, and is still being tried.
    pub failing_undos: u64,
}

impl QueueFigures {
    pub(crate) fn to_reply(&self, rules: StoreLevel) -> Reply {
        let Limits { is_paused, concurrency, rate } = self.limits;
        let limits =
            [u32::from(is_paused), concurrency, rate.claims, rate.window_ms].map(u64::from);
        let failing = (rules >= StoreLevel::Unbounded).then_some(self.failing_undos);
        let others = [self.delay_ms, self.tries_done, self.tries_failed].into_iter().chain(failing);
        Reply::List(self.counts.into_iter().chain(limits).chain(others).map(integer).collect())
    }
}

impl Life {
    /// The fields that follow an [`Info`] from feature level 19 on: priority, schedule, time zone, next run, the reason for an
    /// undo, and perhaps the history.
    pub(crate) fn detail_replies(&self, now: UnixMillis, has_history: bool) -> Vec<Reply> {
        let details = &self.details;
        let optional = |text: Option<Bytes>| text.map_or(Reply::Missing, Reply::Value);
        let mut fields = vec![
            integer(details.priority.into()),
            optional(self.plan.schedule.map(|schedule| schedule.text().into())),
            optional(Some(details.zone.name.clone()).filter(|name| !name.is_empty())),
            self.next_run(now).map_or(Reply::Missing, |time| integer(time.0)),
            optional(details.undo_reason.clone()),
        ];
        if has_history {
            fields.push(Reply::List(details.history.tries.iter().map(try_reply).collect()));
        }
        fields
    }

    /// The fields that follow those from feature level 21 on: what the step waits for, its step queue, and since when its undo
    /// has been failing.
    pub(crate) fn flow_replies(&self) -> [Reply; 3] {
        let awaited = self.present_wait().map(|wait| match wait.awaited {
            Awaited::Time => "time".into(),
            Awaited::Signal | Awaited::OptionalSignal => "signal".into(),
        });
        let step_queue = Some(self.step_queue()).filter(|name| !name.is_empty());
        let [awaited, step_queue] =
            [awaited, step_queue].map(|it| it.map_or(Reply::Missing, Reply::Value));
        [awaited, step_queue, self.failing_since().map_or(Reply::Missing, |time| integer(time.0))]
    }
}

impl State {
    /// The state in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<State> {
        State::named(&text(reply)?)
    }

    pub(crate) fn to_reply(self) -> Reply {
        Reply::Value(self.name().into())
    }
}

impl Claimed {
    /// The claim in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Claimed> {
        let Reply::List(fields) = reply else { return None };
        let [id, step, action, payload, results, token, tries, due] = &fields[..] else {
            return None;
        };
        Some(Claimed {
            id: text(id)?,
            step: text(step)?,
            action: action_in(action)?,
            payload: text(payload)?,
            results: results_in(results)?,
            token: number(token)?,
            tries: number(tries)?,
            due: UnixMillis(number(due)?),
        })
    }

    pub(crate) fn into_reply(self) -> Reply {
        Reply::List(vec![
            Reply::Value(self.id),
            Reply::Value(self.step),
            Reply::Value(self.action.name().into()),
            Reply::Value(self.payload),
            results_reply(self.results),
            integer(self.token),
            integer(self.tries.into()),
            integer(self.due.0),
        ])
    }
}

impl Info {
    /// The description in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Info> {
        let Reply::List(fields) = reply else { return None };
        let ([id, state, step, action, tries, due, until, runs, failed_runs, reason], rest) =
            fields.split_first_chunk()?;
        let contents = match rest {
            [payload, results @ Reply::List(_), result, ..] => Some(Contents {
                payload: text(payload)?,
                results: results_in(results)?,
                result: text(result),
            }),
            _ => None,
        };
        Some(Info {
            id: text(id)?,
            state: State::from_reply(state)?,
            step: text(step)?,
            action: action_in(action)?,
            tries: number(tries)?,
            due: UnixMillis(number(due)?),
            until: number(until).map(UnixMillis),
            runs: number(runs)?,
            failed_runs: number(failed_runs)?,
            reason: text(reason),
            contents,
        })
    }

    pub(crate) fn into_reply(self, details: Vec<Reply>) -> Reply {
        let mut fields = vec![
            Reply::Value(self.id),
            self.state.to_reply(),
            Reply::Value(self.step),
            Reply::Value(self.action.name().into()),
            integer(self.tries.into()),
            integer(self.due.0),
            self.until.map_or(Reply::Missing, |until| integer(until.0)),
            integer(self.runs),
            integer(self.failed_runs),
            self.reason.map_or(Reply::Missing, Reply::Value),
        ];
        if let Some(Contents { payload, results, result }) = self.contents {
            let result = result.map_or(Reply::Missing, Reply::Value);
            fields.extend([Reply::Value(payload), results_reply(results), result]);
        }
        fields.extend(details);
        Reply::List(fields)
    }
}

fn try_reply(ended: &Try) -> Reply {
    Reply::List(vec![
        Reply::Value(ended.step.clone()),
        Reply::Value(ended.action.name().into()),
        integer(ended.number.into()),
        integer(ended.began.0),
        integer(ended.ended.0),
        Reply::Value(ended.ending.name().into()),
        Reply::Value(ended.reason.clone()),
    ])
}

fn integer(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn results_reply(results: Vec<(Bytes, Bytes)>) -> Reply {
    let texts = results.into_iter().flat_map(|(step, result)| [step, result]);
    Reply::List(texts.map(Reply::Value).collect())
}

fn text(reply: &Reply) -> Option<Bytes> {
    if let Reply::Value(text) = reply { Some(text.clone()) } else { None }
}

fn number<T: TryFrom<i64>>(reply: &Reply) -> Option<T> {
    if let Reply::Integer(number) = reply { T::try_from(*number).ok() } else { None }
}

fn action_in(reply: &Reply) -> Option<Action> {
    let name = text(reply)?;
    [Action::Do, Action::Undo].into_iter().find(|action| name == action.name())
}

fn results_in(reply: &Reply) -> Option<Vec<(Bytes, Bytes)>> {
    let Reply::List(texts) = reply else { return None };
    texts.as_chunks().0.iter().map(|[step, result]| text(step).zip(text(result))).collect()
}
