//! The kinds of histories, and how the `f` and `value` of their events become the requests and answers of a judge.

use std::collections::HashMap;
use std::fmt;
use std::io::BufRead;
use std::time::Duration;

use quorate_core::SortedMap;
use serde_json::Value;

use super::adds::{Counters, Sets};
use super::names::Names;
use super::{Event, Events, Level, Malformed, Options, Timing, expected, shortened};
use crate::judge::kafka::{KafkaAnswer, KafkaRequest};
use crate::judge::lin_kv::{KvAnswer, KvRequest};
use crate::judge::lock::LockRequest;
use crate::judge::queue::QueueRequest;
use crate::judge::watches::WatchAnswer;
use crate::judge::{
    Consistency, Findings, bank, causal, counter_reads, kafka, lin_kv, list_append, lock, queue,
    rw_register, sequential, set_reads, watches,
};
use crate::kv_model::Revision;
use crate::register::{RegisterInput, RegisterOutput};
use crate::watch::{Change, Response, Told};

/// What a history is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Registers with compare-and-set: `read`, `write`, `cas`.
    Register,
    /// Transactions of `append` and `r`.
    ListAppend,
    /// Transactions of `w` and `r`.
    RwRegister,
    /// `transfer`, and `read` of all accounts.
    Bank,
    /// `acquire`, `release`.
    Lock,
    /// `enqueue`, `dequeue`, `drain`.
    Queue,
    /// Partitions of a topic: `send`, `poll`.
    Log,
    /// `put`, `delete`, `watch`, `changes`.
    Watch,
    /// `add` of an element, and `read` of all elements.
    Set,
    /// `add` of an amount, and `read` of the sum.
    Counter,
    /// Transactions that `write` one key or `read` several, under snapshot isolation.
    LongFork,
}

/// How one kind is read. An error says what was expected.
pub(super) trait Reading {
    type Request;
    type Answer;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<Self::Request, String>;

    /// Reads a successful completion, which may say more about the request than the invocation did.
    fn answer(
        &self,
        request: &mut Self::Request,
        event: &Event,
        names: &mut Names,
    ) -> Result<Self::Answer, String>;
}

/// The line of each write, by key and value. The judges rely on each being written once.
#[derive(Default)]
struct Written(HashMap<(u64, u64), u64>);

struct Registers;
struct Lists(Written);
struct Values(Written);
struct Accounts;
struct Locks;
struct Elements(Written);
struct Logs(Written);
struct Watches;

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 11] = [
        Kind::Register,
        Kind::ListAppend,
        Kind::RwRegister,
        Kind::Bank,
        Kind::Lock,
        Kind::Queue,
        Kind::Log,
        Kind::Watch,
        Kind::Set,
        Kind::Counter,
        Kind::LongFork,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Register => "register",
            Kind::ListAppend => "list-append",
            Kind::RwRegister => "rw-register",
            Kind::Bank => "bank",
            Kind::Lock => "lock",
            Kind::Queue => "queue",
            Kind::Log => "log",
            Kind::Watch => "watch",
            Kind::Set => "set",
            Kind::Counter => "counter",
            Kind::LongFork => "long-fork",
        }
    }

    /// The only kind that has such an event.
    pub(super) fn told_by(event: &Event) -> Option<Kind> {
        let has_step = |name| event.value.as_array().into_iter().flatten().any(|it| it[0] == name);
        let is_transaction =
            matches!(items(&event.value[0]), Some([name, _, _]) if name == "r" || name == "w");
        Some(match event.function.as_str() {
            "read" | "write" if is_transaction => Kind::LongFork,
            "write" | "cas" => Kind::Register,
            "txn" if has_step("append") => Kind::ListAppend,
            "txn" if has_step("w") => Kind::RwRegister,
            "transfer" => Kind::Bank,
            // A register that was never written holds no map.
            "read" if event.value.is_object() => Kind::Bank,
            "acquire" | "release" => Kind::Lock,
            "enqueue" | "dequeue" | "drain" => Kind::Queue,
            "send" | "poll" => Kind::Log,
            "put" | "delete" | "watch" | "changes" => Kind::Watch,
            _ => return None,
        })
    }

    pub(super) fn judge(
        self,
        events: &mut Events<impl BufRead>,
        options: &Options<'_>,
    ) -> Result<(Findings, Vec<Timing>), Malformed> {
        let (bar, written) = (options.consistency.isolation(), Written::default());
        match self {
            Kind::Register => events.judge(Registers, |ops| match options.consistency {
                Level::Sequential => sequential::judge_within(ops, &options.limits),
                Level::Causal(variant) => causal::judge_within(ops, variant, &options.limits),
                Level::Linearizable | Level::Transactions(_) => {
                    lin_kv::judge_within(ops, &options.limits)
                }
            }),
            Kind::ListAppend => {
                events.judge(Lists(written), |ops| with_elle_names(list_append::judge(ops, bar)))
            }
            Kind::RwRegister | Kind::LongFork => events.judge(Values(written), |ops| match self {
                Kind::LongFork => long_forks(ops),
                _ => rw_register::judge(ops, bar),
            }),
            Kind::Bank => events.judge(Accounts, bank::judge),
            Kind::Lock => events.judge(Locks, lock::judge),
            Kind::Queue => events.judge(Elements(written), queue::judge),
            Kind::Log => events.judge(Logs(written), kafka::judge_if_read_to_the_end),
            Kind::Watch => events.judge(Watches, watches::judge),
            Kind::Set => events.judge(Sets::default(), set_reads::judge),
            Kind::Counter => events.judge(Counters::default(), counter_reads::judge),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Written {
    fn once(&mut self, (key, number): (u64, u64), value: &Value, line: u64) -> Result<(), String> {
        self.0.insert((key, number), line).map_or(Ok(()), |first| {
            let value = shortened(value);
            Err(format!("expected each value to be written once, but line {first} has {value} too"))
        })
    }
}

impl Reading for Registers {
    type Request = KvRequest;
    type Answer = KvAnswer;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<KvRequest, String> {
        let is_cas = event.function == "cas";
        let (key, value) = match items(&event.value) {
            Some([key, value]) if !is_cas || value.is_array() => (names.number(key), value),
            _ => (0, &event.value),
        };
        let mut present = |value: &Value| (!value.is_null()).then(|| names.number(value));
        let input = match (event.function.as_str(), items(value)) {
            ("read", _) => Some(RegisterInput::Read),
            ("write", _) => present(value).map(RegisterInput::Write),
            ("cas", Some([old, new])) => present(new)
                .map(|new| RegisterInput::CompareAndSwap { expected: present(old), new }),
            ("cas", None) => return Err(expected("[old, new], or [key, [old, new]]", value)),
            _ => return Err(function("read, write or cas", event)),
        };
        Ok((key, input.ok_or("expected a value to write, found nothing")?))
    }

    fn answer(
        &self,
        request: &mut KvRequest,
        event: &Event,
        names: &mut Names,
    ) -> Result<KvAnswer, String> {
        Ok(KvAnswer::Register(match request.1 {
            RegisterInput::Write(_) => RegisterOutput::Written,
            RegisterInput::CompareAndSwap { .. } => RegisterOutput::Swapped(true),
            RegisterInput::Read => {
                let mut value = &event.value;
                if let Some([key, read]) = items(value) {
                    (request.0, value) = (names.number(key), read);
                }
                RegisterOutput::Value((!value.is_null()).then(|| names.number(value)))
            }
        }))
    }
}

impl Reading for Lists {
    type Request = Vec<list_append::Micro>;
    type Answer = Vec<list_append::Micro>;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<Self::Request, String> {
        let micro = |(key, element)| match element {
            Some(element) => list_append::Micro::Append(key, element),
            None => list_append::Micro::Read(key, Vec::new()),
        };
        Ok(asked_steps(event, "append", &mut self.0, names)?.into_iter().map(micro).collect())
    }

    fn answer(
        &self,
        request: &mut Self::Request,
        event: &Event,
        names: &mut Names,
    ) -> Result<Self::Answer, String> {
        let asked = request.iter().map(|micro| match micro {
            list_append::Micro::Append(key, element) => (*key, Some(*element)),
            list_append::Micro::Read(key, _) => (*key, None),
        });
        let values = answered_steps(asked, event, "append", names)?;
        let mut answer = request.clone();
        for (micro, value) in answer.iter_mut().zip(values) {
            if let (list_append::Micro::Read(_, elements), false) = (micro, value.is_null()) {
                *elements = list(value)?.iter().map(|it| names.number(it)).collect();
            }
        }
        Ok(answer)
    }
}

impl Reading for Values {
    type Request = Vec<rw_register::Micro>;
    type Answer = Vec<rw_register::Micro>;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<Self::Request, String> {
        let micro = |(key, value)| match value {
            Some(value) => rw_register::Micro::Write(key, value),
            None => rw_register::Micro::Read(key, None),
        };
        Ok(asked_steps(event, "w", &mut self.0, names)?.into_iter().map(micro).collect())
    }

    fn answer(
        &self,
        request: &mut Self::Request,
        event: &Event,
        names: &mut Names,
    ) -> Result<Self::Answer, String> {
        let asked = request.iter().map(|micro| match micro {
            rw_register::Micro::Write(key, value) => (*key, Some(*value)),
            rw_register::Micro::Read(key, _) => (*key, None),
        });
        let values = answered_steps(asked, event, "w", names)?;
        let mut answer = request.clone();
        for (micro, value) in answer.iter_mut().zip(values) {
            if let (rw_register::Micro::Read(_, read), false) = (micro, value.is_null()) {
                *read = Some(names.number(value));
            }
        }
        Ok(answer)
    }
}

impl Reading for Accounts {
    type Request = ();
    type Answer = Option<Vec<(u64, i64)>>;

    fn request(&mut self, event: &Event, _: &mut Names) -> Result<(), String> {
        match event.function.as_str() {
            "read" | "transfer" => Ok(()),
            _ => Err(function("read or transfer", event)),
        }
    }

    fn answer(
        &self,
        (): &mut (),
        event: &Event,
        names: &mut Names,
    ) -> Result<Self::Answer, String> {
        if event.function == "transfer" {
            return Ok(None);
        }
        let accounts = event.value.as_object();
        let accounts = accounts.ok_or_else(|| expected("a map of balances", &event.value))?;
        let balances = accounts.iter().map(|(name, balance)| {
            let account = name.parse::<u64>().map_or_else(|_| name.as_str().into(), Value::from);
            let balance = balance.as_i64().ok_or_else(|| expected("a whole balance", balance))?;
            Ok((names.number(&account), balance))
        });
        balances.collect::<Result<_, _>>().map(Some)
    }
}

impl Reading for Locks {
    type Request = LockRequest;
    type Answer = Option<u64>;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<LockRequest, String> {
        let name = if event.value.is_object() { &event.value["lock"] } else { &event.value };
        let lock = if name.is_null() { 0 } else { names.number(name) };
        match event.function.as_str() {
            "acquire" => Ok(LockRequest::Acquire(lock, time_to_live(event)?)),
            "release" => Ok(LockRequest::Release(lock)),
            _ => Err(function("acquire or release", event)),
        }
    }

    fn answer(
        &self,
        request: &mut LockRequest,
        event: &Event,
        _: &mut Names,
    ) -> Result<Option<u64>, String> {
        if let LockRequest::Acquire(_, ttl) = request {
            *ttl = time_to_live(event)?.or(*ttl);
        }
        event.value.get("token").map(natural).transpose()
    }
}

impl Reading for Elements {
    type Request = QueueRequest;
    type Answer = Vec<u64>;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<QueueRequest, String> {
        match event.function.as_str() {
            "enqueue" => {
                let element = names.number(&event.value);
                self.0.once((0, element), &event.value, event.line)?;
                Ok(QueueRequest::Enqueue(element))
            }
            "dequeue" => Ok(QueueRequest::Dequeue),
            "drain" => Ok(QueueRequest::Drain),
            _ => Err(function("enqueue, dequeue or drain", event)),
        }
    }

    fn answer(
        &self,
        request: &mut QueueRequest,
        event: &Event,
        names: &mut Names,
    ) -> Result<Vec<u64>, String> {
        Ok(match request {
            QueueRequest::Dequeue if !event.value.is_null() => vec![names.number(&event.value)],
            QueueRequest::Drain => list(&event.value)?.iter().map(|it| names.number(it)).collect(),
            _ => Vec::new(),
        })
    }
}

impl Reading for Logs {
    type Request = KafkaRequest;
    type Answer = KafkaAnswer;

    fn request(&mut self, event: &Event, names: &mut Names) -> Result<KafkaRequest, String> {
        let log = names.number(&event.value["log"]);
        match event.function.as_str() {
            "send" if event.value["message"].is_null() => {
                Err(expected("a map with log and message", &event.value))
            }
            "send" => {
                let message = names.number(&event.value["message"]);
                self.0.once((log, message), &event.value["message"], event.line)?;
                Ok(KafkaRequest::Send { key: log.to_string(), message })
            }
            "poll" => {
                Ok(KafkaRequest::Poll([(log.to_string(), natural(&event.value["from"])?)].into()))
            }
            _ => Err(function("send or poll", event)),
        }
    }

    fn answer(
        &self,
        request: &mut KafkaRequest,
        event: &Event,
        names: &mut Names,
    ) -> Result<KafkaAnswer, String> {
        let KafkaRequest::Poll(asked) = request else {
            return natural(&event.value["offset"]).map(KafkaAnswer::Sent);
        };
        let records = list(&event.value["records"])?.iter().map(|record| match items(record) {
            Some([offset, message]) => Ok((natural(offset)?, names.number(message))),
            None => Err(expected("[offset, message]", record)),
        });
        let records = records.collect::<Result<_, _>>()?;
        Ok(KafkaAnswer::Polled(SortedMap::from_iter(asked.keys().cloned().zip([records]))))
    }
}

impl Reading for Watches {
    type Request = ();
    type Answer = WatchAnswer;

    fn request(&mut self, event: &Event, _: &mut Names) -> Result<(), String> {
        match event.function.as_str() {
            "put" | "delete" | "watch" | "changes" => Ok(()),
            _ => Err(function("put, delete, watch or changes", event)),
        }
    }

    fn answer(&self, (): &mut (), event: &Event, _: &mut Names) -> Result<WatchAnswer, String> {
        let value = &event.value;
        let all_told = |changes| list(changes)?.iter().map(told).collect::<Result<Vec<_>, _>>();
        Ok(match event.function.as_str() {
            "put" => {
                let keys = list(&value["keys"])?.iter();
                let pairs = keys.map(|key| (bytes(key), bytes(&value["value"])));
                WatchAnswer::Written(revision(&value["revision"])?, pairs.collect())
            }
            "watch" => {
                let responses = list(&value["responses"])?.iter();
                let responses = responses.map(|it| all_told(it).map(Response::Changes));
                WatchAnswer::Watched(
                    revision(&value["from"])?,
                    responses.collect::<Result<_, _>>()?,
                )
            }
            "changes" => {
                let changes = Vec::from_iter(all_told(value)?.into_iter().map(|it| it.change));
                if !changes.is_sorted_by_key(|change| change.revision) {
                    return Err("expected the changes in the order of their revisions".into());
                }
                WatchAnswer::Changes(changes)
            }
            _ => WatchAnswer::Other,
        })
    }
}

/// `quorate lab maelstrom` has another name for one anomaly.
fn with_elle_names(findings: Findings) -> Findings {
    findings.renamed("repeated", "duplicate-elements")
}

/// Reads that see writes in opposite orders form the cycle that Elle calls `G-nonadjacent`.
fn long_forks(ops: &[rw_register::RegisterOp]) -> Findings {
    rw_register::judge(ops, Consistency::SnapshotIsolation).renamed("G-nonadjacent", "long-fork")
}

/// A step of a transaction: its key, and the value if it writes.
type Step = (u64, Option<u64>);

/// The steps of a transaction, each with its third element. `writes` is the name of a step that writes.
fn steps<'e>(
    event: &'e Event,
    writes: &str,
    names: &mut Names,
) -> Result<Vec<(Step, &'e Value)>, String> {
    // Jepsen's long-fork test names its transactions `read` and `write`.
    if !matches!((event.function.as_str(), writes), ("txn", _) | ("read" | "write", "w")) {
        return Err(function("txn", event));
    }
    let step = |step: &'e Value| match items(step) {
        Some([name, key, value]) if name == "r" => Ok(((names.number(key), None), value)),
        Some([name, key, value]) if name == writes && !value.is_null() => {
            Ok(((names.number(key), Some(names.number(value))), value))
        }
        _ => Err(expected(&format!("a step [r, key, value] or [{writes}, key, value]"), step)),
    };
    list(&event.value)?.iter().map(step).collect()
}

fn asked_steps(
    event: &Event,
    writes: &str,
    written: &mut Written,
    names: &mut Names,
) -> Result<Vec<Step>, String> {
    let step = |(step, value): (Step, &Value)| {
        step.1.map_or(Ok(()), |number| written.once((step.0, number), value, event.line))?;
        Ok(step)
    };
    steps(event, writes, names)?.into_iter().map(step).collect()
}

/// The third element of each step of a completion, which must have the steps of its invocation.
fn answered_steps<'e>(
    asked: impl Iterator<Item = Step>,
    event: &'e Event,
    writes: &str,
    names: &mut Names,
) -> Result<Vec<&'e Value>, String> {
    let (answered, values): (Vec<Step>, _) = steps(event, writes, names)?.into_iter().unzip();
    match asked.eq(answered) {
        true => Ok(values),
        false => Err(expected("the steps of the invocation", &event.value)),
    }
}

/// Without times no lock would expire, and its next holder would be called wrong.
fn time_to_live(event: &Event) -> Result<Option<Duration>, String> {
    match event.value.get("ttl_ms").map(natural).transpose()? {
        Some(_) if !event.has_time => Err("expected a time, since the lock has ttl_ms".into()),
        ttl_ms => Ok(ttl_ms.map(Duration::from_millis)),
    }
}

fn told(change: &Value) -> Result<Told, String> {
    let Some([at, key, value, created, previous]) = items(change) else {
        return Err(expected(
            "[revision, key, value, revision of creation, previous value]",
            change,
        ));
    };
    let present = |value: &Value| (!value.is_null()).then(|| bytes(value));
    let (key, value) = (bytes(key), present(value));
    let change = Change { revision: revision(at)?, key, value, created: revision(created)? };
    Ok(Told { change, previous: present(previous) })
}

pub(super) fn function(known: &str, event: &Event) -> String {
    expected(&format!("the function {known}"), &event.function.as_str().into())
}

pub(super) fn items<const N: usize>(value: &Value) -> Option<&[Value; N]> {
    value.as_array()?.as_slice().try_into().ok()
}

pub(super) fn list(value: &Value) -> Result<&Vec<Value>, String> {
    value.as_array().ok_or_else(|| expected("a list", value))
}

fn natural(value: &Value) -> Result<u64, String> {
    value.as_u64().ok_or_else(|| expected("a natural number", value))
}

fn revision(value: &Value) -> Result<Revision, String> {
    value.as_u64().map(Revision).ok_or_else(|| expected("a revision", value))
}

fn bytes(value: &Value) -> Vec<u8> {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned).into()
}
