//! Scripts and functions: a call of one, what evaluates it, and the registry that keeps their sources.
//!
//! A [`Call`] never reaches the log. The shard's leader [evaluates](crate::Store::evaluate) it, and replicates the commands that
//! it has written. So a script may read a clock or draw random numbers, and replicas stay equal.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::command::{Command, UnixMillis, VALUE_BYTES_MAX};
use crate::database::Database;
use crate::extended::{Extended, Family};
use crate::level::StoreLevel;
use crate::publish_order::Stamp;
use crate::reply::{Refusal, Reply};

/// How long a script may run off the event loop, unless its call has [more time](Call::extra_ms).
pub const TIME_MAX: Duration = Duration::from_secs(30);

/// How many scripts the registry [remembers](Script::Remember). Valkey keeps as many.
pub const REMEMBERED_MAX: u64 = 500;

/// The most bytes of commands that a round writes: they fit into an entry of the log. Below level 21 no script writes more.
const WRITTEN_BYTES_MAX: usize = 24 << 20;

/// The key by which commands without a key are routed. It is in the first slot, where the registry is.
static NO_KEY: Bytes = Bytes::new();

/// A command on scripts and functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Script {
    /// Calls a script. Only [`Store::evaluate`](crate::Store::evaluate) carries it out.
    Call(Call),
    /// Puts a script into the registry. A registry that is full is emptied first.
    Keep {
        /// The name by which it is found.
        digest: Bytes,
        /// Its text.
        source: Bytes,
    },
    /// Puts a script that a client has only called into the registry, from feature level 19 on. It may replace the oldest such
    /// script, and never one that is [kept](Script::Keep).
    Remember {
        /// The name by which it is found.
        digest: Bytes,
        /// Its text.
        source: Bytes,
    },
    /// Answers the text of a script in the registry, or `Missing`.
    Fetch {
        /// Its name.
        digest: Bytes,
    },
    /// Removes all scripts from the registry.
    Flush,
    /// Answers a list of the catalog's version and the catalog of functions. Its first version is 0, and has no bytes.
    Catalog {
        /// The version that the sender has. If that is the present one, the reply is `Missing`.
        known: u64,
    },
    /// Replaces the catalog of functions, and adds 1 to its version.
    SetCatalog {
        /// The version to be replaced. If the catalog has another, the reply is `Missing`.
        replaces: u64,
        /// Bytes that the store does not look into.
        catalog: Bytes,
    },
}

/// A call of a script, or of a function in a library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// The text of the script or library.
    pub source: Bytes,
    /// A hash of the text, by which an evaluator finds what it has compiled before.
    pub digest: Bytes,
    /// The name of the function, if the text is a library.
    pub function: Option<Bytes>,
    /// The keys that the client has declared.
    pub keys: Vec<Bytes>,
    /// For a call without keys: a key that decides where it runs.
    pub anchor: Option<Bytes>,
    /// The other arguments.
    pub arguments: Vec<Bytes>,
    /// The stamp of the messages that it publishes.
    pub stamp: Option<Stamp>,
    /// Whether it may not write.
    pub is_read_only: bool,
    /// Whether it may add data beyond the memory limit: it has the flag `allow-oom`.
    pub allows_oom: bool,
    /// Whether the reply is to name the undeclared keys that it has read, for a client that caches the reply.
    pub reports_reads: bool,
    /// Whether the reply is to list the commands that it has called, for `MONITOR`.
    pub reports_commands: bool,
    /// For how many milliseconds it may run beyond [`TIME_MAX`].
    pub extra_ms: u32,
    /// The longest string that its commands may make, if its node has lowered that limit. It needs level 21.
    pub length_max: Option<u32>,
    /// The keys that it may use, declared or not.
    pub scope: Scope,
    /// The database in which it begins.
    pub database: Database,
    /// The ACL rules of its user, which the evaluator reads; none if the user may do everything. There are such users from
    /// level 11 on.
    pub rules: Option<Bytes>,
}

/// The keys that a script may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// Those in the slot of its [home](Call::home), as in Redis Cluster.
    #[default]
    Slot,
    /// Those of its shard. Any other key aborts the script with [`Refusal::OtherShard`](crate::Refusal::OtherShard).
    Shard,
}

/// Runs scripts of some language.
pub trait Evaluator: Debug + Sync {
    /// Runs a script, and stops it after `time_max`.
    fn evaluate(&self, call: &Call, data: &mut dyn Data, time_max: Duration) -> Evaluation;

    /// An empty reservation for the data of a large script. Without one, scripts have the limits of commands.
    fn memory(&self) -> Option<Box<dyn ScriptMemory>> {
        None
    }
}

/// Memory of this node for what a transaction with a script gets, writes or returns beyond the limits of a command.
/// Dropping it releases the memory. No replica repeats a script, so nodes may differ in this.
pub trait ScriptMemory: Send + Sync {
    /// The most bytes of one reply, and of all writes in one shard.
    fn bytes_max(&self) -> usize;

    /// Sets the reserved bytes. Returns false, and changes nothing, if the node has no room.
    fn resize(&mut self, bytes: usize) -> bool;
}

/// A shard as a script sees it.
pub trait Data {
    /// The time. It stands still during a script.
    fn now(&self) -> UnixMillis;

    /// The highest level of the commands that the script may use.
    fn level(&self) -> StoreLevel;

    /// Takes back all writes of the script, so that it can start again.
    fn restart(&mut self);

    /// Whether an earlier evaluation has ended at [`Data::restart`], so that this is the second start.
    fn has_restarted(&self) -> bool {
        false
    }

    /// What may stop the script from another thread.
    fn cancellation(&self) -> Option<Cancellation> {
        None
    }

    /// Carries out a single command. None if the script has read or written too much, or the store has failed: then the script
    /// must be aborted. It must also be aborted after `Moved` or [`Refusal::OtherShard`](crate::Refusal::OtherShard).
    fn carry_out(&mut self, command: Command) -> Option<Reply>;

    /// The [limit](Refusal::is_limit) for which the last command got no reply, if a refusal names it.
    fn passed_limit(&self) -> Option<Refusal> {
        None
    }
}

/// A request to stop a script or a wait, which all clones share.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    /// Makes the request.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether it was made.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl PartialEq for Cancellation {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Cancellation {}

/// What came of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluation {
    /// The reply to the call.
    pub reply: Reply,
    /// Whether its writes are taken back.
    pub is_aborted: bool,
    /// How long it ran.
    pub spent: Duration,
}

/// What came of some requests with scripts that were evaluated one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The time that they saw.
    pub at: UnixMillis,
    /// The replies to the first requests. The others are left for another round.
    pub replies: Vec<Reply>,
    /// What they wrote, to be applied as one [`Command::Transaction`] at that time, to the state that they saw.
    pub writes: Vec<Command>,
    /// The reply to each write. None for a message: how many receive it does not depend on the state.
    pub written: Vec<Option<Reply>>,
    /// How long the scripts ran.
    pub spent: Duration,
}

impl Call {
    /// [`Call::extra_ms`] as a duration.
    pub fn extra_time(&self) -> Duration {
        Duration::from_millis(self.extra_ms.into())
    }

    /// The key that decides where it runs, if that is known.
    pub fn home(&self) -> Option<&Bytes> {
        self.keys.first().or(self.anchor.as_ref())
    }
}

/// [`WRITTEN_BYTES_MAX`], or more if the longest write has a [large](crate::large) value.
pub(crate) fn written_bytes_max(level: StoreLevel, longest_bytes: usize) -> usize {
    if longest_bytes > VALUE_BYTES_MAX {
        level.total_bytes_max(WRITTEN_BYTES_MAX)
    } else {
        WRITTEN_BYTES_MAX
    }
}

impl From<Script> for Command {
    fn from(command: Script) -> Self {
        Extended::Script(command).into()
    }
}

impl Command {
    /// The call of a script that it is, if it is one.
    pub fn as_call(&self) -> Option<&Call> {
        let Command::Extended(extended) = self else { return None };
        match &**extended {
            Extended::Script(Script::Call(call)) => Some(call),
            _ => None,
        }
    }

    /// Whether it is a [`Script::Remember`].
    pub fn remembers_script(&self) -> bool {
        matches!(self, Command::Extended(it) if matches!(**it, Extended::Script(Script::Remember { .. })))
    }

    /// Whether it is a command on the registry of scripts and functions.
    pub(crate) fn is_for_registry(&self) -> bool {
        let Command::Extended(extended) = self else { return false };
        matches!(**extended, Extended::Script(_)) && self.as_call().is_none()
    }

    /// Whether it is or holds a call of a script.
    pub fn has_call(&self) -> bool {
        match self {
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => commands.iter().any(Command::has_call),
            _ => self.as_call().is_some(),
        }
    }
}

impl Family for Script {
    fn is_read(&self) -> bool {
        match self {
            Script::Call(call) => call.is_read_only,
            Script::Fetch { .. } | Script::Catalog { .. } => true,
            Script::Remember { .. }
            | Script::Keep { .. }
            | Script::Flush
            | Script::SetCatalog { .. } => false,
        }
    }

    fn gives_values(&self) -> bool {
        matches!(self, Script::Call(_) | Script::Fetch { .. } | Script::Catalog { .. })
    }

    fn takes_room(&self) -> bool {
        // Whether a call does is known only from its writes.
        matches!(self, Script::Keep { .. } | Script::Remember { .. } | Script::SetCatalog { .. })
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Script::Call(call) if !call.keys.is_empty() => call.keys.iter().for_each(visit),
            Script::Call(Call { anchor: Some(anchor), .. }) => visit(anchor),
            _ => visit(&NO_KEY),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Script::Call(call) => {
                call.source.len()
                    + call.rules.as_ref().map_or(0, Bytes::len)
                    + call.arguments.iter().map(Bytes::len).sum::<usize>()
            }
            Script::Keep { source: bytes, .. }
            | Script::Remember { source: bytes, .. }
            | Script::SetCatalog { catalog: bytes, .. } => bytes.len(),
            Script::Fetch { .. } | Script::Flush | Script::Catalog { .. } => 0,
        }
    }
}
