//! Parsed requests: what the parsers produce, and what a session or a script executes.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::command::Kind;
use quorate_redis::message::TopicKind;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Slot};

use crate::answer::Form;
use crate::eventual::Plan;
use crate::resp::value::Value;

/// A parsed request.
#[derive(Debug)]
pub(crate) enum Operation {
    /// The reply follows from the request alone.
    Reply(Value),
    Keyed(Keyed),
    Blocking(Blocking),
    /// Only a session makes this, of a command that names an eventual key.
    Eventual(Box<Plan>),
    Walk(Walk),
    Local(Local),
    Transaction(Control),
}

/// A command for shards, and how its reply is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keyed {
    pub(crate) command: Command,
    pub(crate) form: Form,
    /// Whether each shard may do its part of it alone, while the cluster has no transactions across shards.
    pub(crate) is_split: bool,
}

/// A command that is repeated until it finds an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocking {
    pub(crate) attempt: Keyed,
    /// None if it is tried until the client goes.
    pub(crate) timeout: Option<Duration>,
    /// The form of its reply in a transaction or script, where it is tried once.
    pub(crate) single_form: Form,
}

/// A command on the keys of all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Walk {
    /// A page of keys, and where to go on.
    Scan {
        from: Position,
        limit: u32,
        pattern: Option<Bytes>,
        /// None within if no value can have the type.
        kind: Option<Option<Kind>>,
    },
    /// The same, once the keys of the shards are passed.
    ScanEventual {
        cursor: u64,
        limit: u32,
        pattern: Option<Bytes>,
        kind: Option<Option<Kind>>,
    },
    /// All keys that match.
    Keys(Bytes),
    /// All queues of tasks that match.
    Queues(Bytes),
    Random,
    Count,
    /// `FLUSHDB`
    Clear,
    /// `FLUSHALL`
    ClearAll,
    /// `CLUSTER COUNTKEYSINSLOT`
    CountIn(Slot),
    /// `CLUSTER GETKEYSINSLOT`
    KeysIn(Slot, u32),
}

/// A command that needs the state of the connection or the node. Its handler reads the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Local {
    Acl,
    Auth,
    /// `EVAL`, `EVALSHA` or `FCALL`. It becomes [`Keyed`] once the node has found the script.
    Call,
    ChangeEventual,
    Client,
    Cluster,
    ClusterScan,
    Command,
    /// `COMMANDLOG` or `SLOWLOG`.
    CommandLog,
    Config,
    Function,
    Hello,
    Info,
    LastSave,
    Latency,
    ListEventual,
    Monitor,
    PSync,
    PubSub,
    Quit,
    ReplConf,
    Reset,
    Role,
    Save,
    Script,
    Select,
    Sentinel,
    Shutdown,
    Subscribe(TopicKind),
    Sync,
    Time,
    Unsubscribe(TopicKind),
    Unwatch,
    Wait(Wait),
}

/// A command that controls a transaction, and is never queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    Discard,
    Exec,
    Multi,
    Watch,
}

/// A question about the copies of the connection's earlier writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// `WAIT`
    Replicated,
    /// `WAITAOF`
    Synced,
}

impl Wait {
    /// The reply if the writes are on one disk and on so many more.
    pub(crate) fn reply(self, replicas: usize) -> Value {
        let replicas = Value::Integer(replicas as i64);
        match self {
            Wait::Replicated => replicas,
            Wait::Synced => Value::Array(vec![Value::Integer(1), replicas]),
        }
    }
}

impl Operation {
    /// The operation as a transaction or script executes it: a blocking command does not wait.
    pub(crate) fn without_waiting(self) -> Self {
        match self {
            Operation::Blocking(Blocking { attempt, single_form, .. }) => {
                Operation::Keyed(Keyed { form: single_form, ..attempt })
            }
            other => other,
        }
    }
}

impl Blocking {
    pub(crate) fn new(attempt: Keyed, timeout: Option<Duration>) -> Self {
        Blocking { single_form: attempt.form, attempt, timeout }
    }
}

impl Keyed {
    pub(crate) fn plain(command: Command) -> Self {
        Keyed { command, form: Form::Plain, is_split: false }
    }

    pub(crate) fn told(command: Command, form: Form) -> Self {
        Keyed { command, form, is_split: false }
    }

    pub(crate) fn split(command: Command) -> Self {
        Keyed { command, form: Form::Plain, is_split: true }
    }

    /// Whether the commands before it in a pipeline must be done before it is sent. A message is not sent before the writes that
    /// it may announce, nor before earlier messages that go through another shard. So messages come first in a pipeline. A script
    /// may publish too, and waits for them.
    pub(crate) fn waits_for(&self, earlier: &[Keyed]) -> bool {
        let is_message = |keyed: &Keyed| keyed.command.as_message().is_some();
        let Some((first, last)) = earlier.first().zip(earlier.last()) else { return false };
        match is_message(self) {
            true => !is_message(last) || last.command.slot() != self.command.slot(),
            false => is_message(first) && self.command.has_call(),
        }
    }
}
