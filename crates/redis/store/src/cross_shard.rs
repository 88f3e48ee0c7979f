//! The messages and log records of transactions across shards. `docs/internals/redis-transactions.md` has the protocol.
//!
//! A shard is named by its first slot, which no split takes from it. After a merge, the lower shard
//! ends the transactions that name the upper one.

use bytes::Bytes;

use crate::blocking::Demand;
use crate::command::{Command, Expiry, UnixMillis};
use crate::extended::{Extended, Family};
use crate::footprint::Footprint;
use crate::reply::Reply;
use crate::slot::{Position, Slot, SlotRange};

/// Names one attempt at a transaction. The coordinator draws it at random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId(pub u64);

/// Names one uninterrupted tenure of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The leader's term.
    pub term: u64,
    /// A number within that term.
    pub number: u64,
}

/// A command of this family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrossShard {
    /// A request to a participant's leader. It never reaches the store.
    Step {
        /// The participant. An old directory leads to the shard that it was split off, which must not answer for it.
        shard: Slot,
        /// The transaction.
        id: TransactionId,
        /// The request.
        step: Step,
    },
    /// Has the leader kill the scripts that are [running](Step::Running), and answers their number.
    Kill,
    /// Asks the leader for how many milliseconds a script has had one of some keys. The reply is `Missing` if no script has one.
    ScriptAge {
        /// The keys of a request that has waited.
        keys: Footprint,
    },
    /// Writes one shard's part of a command whose other keys are elsewhere.
    Install(Install),
    /// Removes members of a sorted set without a keyspace notification. It is a step of a long removal, other than the last.
    RemoveRanks {
        /// The sorted set.
        key: Bytes,
        /// The rank of the first member.
        start: i64,
        /// The rank of the last member.
        end: i64,
    },
}

/// A request to a participant. It may arrive twice, or late.
///
/// [`Refusal::Locked`](crate::Refusal::Locked) means "in progress: repeat the request".
/// [`Refusal::LockLost`](crate::Refusal::LockLost) means that the leader has no such lock.
/// To a run or a decision, `Done` means that some writes are logged: the request is repeated, without its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Locks keys. The reply is [`Granted`], or `Moved` if the shard has lost some of them.
    Lock {
        /// The shard's slots, as the coordinator knows them.
        slots: SlotRange,
        /// The keys.
        footprint: Footprint,
        /// Whether it may wait for a transaction that may itself wait for a lock.
        waits: bool,
        /// Whether a script may add keys later.
        is_open: bool,
        /// Whether it is the attempt of a blocked client with an offer, which passes fences.
        has_offer: bool,
    },
    /// Evaluates commands under the lock.
    Run(Run),
    /// Asks for the next bytes of a run's encoded reply, from level 21 on. The reply is a `Value`.
    Page {
        /// The lock.
        grant: Grant,
        /// The [number](Run::number) of the last run.
        number: u64,
        /// How many bytes the coordinator has.
        offset: u64,
    },
    /// Commits the transaction, with this shard's writes. The reply is as for [`Step::Commit`].
    Decide {
        /// The lock.
        grant: Grant,
        /// The shards that have prepared.
        peers: Vec<Slot>,
    },
    /// Applies the next prepared writes of a committed transaction, and answers how many are left.
    Commit,
    /// Aborts the transaction, unless this shard has decided it. The reply is a [`Verdict`].
    Abort {
        /// The time of the transaction.
        at: UnixMillis,
    },
    /// Gives up the lock, and the writes under it. That needs a log entry only if they are prepared.
    Release,
    /// Renews the lease of the lock.
    Renew,
    /// Says that a script has been running for a while. The reply is `Done` unless it was killed.
    Running,
    /// Drops the decision, after all participants have applied their writes.
    Forget {
        /// Whether the coordinator knows the decision.
        is_acknowledged: bool,
    },
    /// Asks a standby's mirror whether it has the decision. The reply is 1 or 0.
    IsDecided,
}

/// Commands to be evaluated after those of the transaction's earlier runs.
///
/// The reply is a list with one reply for each, or the length of that list's encoding if it must be fetched in
/// [pages](Step::Page). Any other reply aborts the attempt: `Missing` if a watched key has changed, `Keys` with the keys that
/// could not be added to the lock, a refusal, or the error of a script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The lock.
    pub grant: Grant,
    /// Counts the runs at this shard, from 1.
    pub number: u64,
    /// The time of the transaction.
    pub at: UnixMillis,
    /// See [`Message::Sign`](crate::message::Message::Sign); 0 for none.
    pub author: u64,
    /// See [`Command::Guarded`].
    pub versions: Vec<(Bytes, Option<Bytes>)>,
    /// The commands.
    pub commands: Vec<Command>,
    /// Whether the transaction has written before. Then the memory limit does not stop it.
    pub has_written: bool,
    /// Whether the transaction may feed several keys that have blocked clients.
    pub feeds_several: bool,
    /// Whether the transaction is a batch that is sent again in smaller parts if it is refused.
    pub is_divisible: bool,
    /// What follows the evaluation.
    pub then: AfterRun,
}

/// What a participant does before it answers a [`Run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterRun {
    /// Nothing.
    #[default]
    Stay,
    /// It releases the lock, and confirms with a read index that it has led all the time.
    Release,
    /// It logs the lock and the writes.
    Prepare {
        /// The shard that will log the decision.
        decider: Slot,
    },
}

/// The reply to [`Step::Lock`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The lock.
    pub grant: Grant,
    /// Cluster time at the leader.
    pub now: UnixMillis,
    /// Whether a node listens for the shard's messages or changes.
    pub has_listeners: bool,
    /// The keys of an exclusive lock that have blocked clients.
    pub awaited: Vec<(Position, Demand)>,
    /// How many elements those clients take at most, by their encoded [question](crate::blocking::question).
    pub shares: Vec<(Bytes, u64)>,
}

/// The reply to [`Step::Abort`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The transaction has no effect, and never will.
    Aborted,
    /// It is committed.
    Committed,
    /// It is aborted, or all participants have applied it long ago.
    Forgotten,
}

/// Sets or deletes a value, with the keyspace notification of the command that it is a part of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The key.
    pub key: Bytes,
    /// A [part](crate::dump::Dump::Part) of the value; none to delete it.
    pub payload: Option<Bytes>,
    /// Whether it follows another part.
    pub extends: bool,
    /// When the value expires.
    pub expiry: Expiry,
    /// The letter of the notification's class, and then its name; empty for none.
    pub event: Bytes,
}

/// One shard's writes in a transaction, or the next of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteSet {
    /// The transaction.
    pub id: TransactionId,
    /// The shard that logs the decision.
    pub decider: Slot,
    /// The time at which the writes were evaluated, and are applied.
    pub at: UnixMillis,
    /// The store's counter before their evaluation. It fixes their fencing tokens.
    pub numbers: u64,
    /// See [`Run::author`].
    pub author: u64,
    /// The locked keys.
    pub footprint: Footprint,
    /// The commands.
    pub writes: Vec<Command>,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Stores writes, after those that the transaction has here already.
    Prepare(WriteSet),
    /// See [`Step::Decide`].
    Decide {
        /// The last of this shard's writes.
        last: WriteSet,
        /// The other shards with writes.
        peers: Vec<Slot>,
    },
    /// See [`Step::Commit`].
    Commit(TransactionId),
    /// See [`Step::Abort`].
    Abort {
        /// The transaction.
        id: TransactionId,
        /// Its time.
        at: UnixMillis,
    },
    /// See [`Step::Forget`]: transactions, and whether each is acknowledged.
    Forget(Vec<(TransactionId, bool)>),
}

/// A transaction whose coordinator has been silent for too long.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Orphan {
    /// The transaction.
    pub id: TransactionId,
    /// The shard that has its decision, if there is one.
    pub decider: Slot,
    /// Shards that may have prepared writes of it.
    pub participants: Vec<Slot>,
    /// Whether the decider reports it. Then it is committed, and `participants` is complete.
    pub is_decided: bool,
}

impl Step {
    /// The command with this request for a participant of a transaction.
    pub fn to(self, shard: Slot, id: TransactionId) -> Command {
        CrossShard::Step { shard, id, step: self }.into()
    }
}

impl Granted {
    /// Its form as a reply.
    pub fn to_reply(&self) -> Reply {
        let numbers = [self.grant.term, self.grant.number, self.now.0, self.has_listeners.into()];
        let awaited = self.awaited.iter().flat_map(|(key, demand)| [key.number(), demand.0.into()]);
        let numbers = numbers.into_iter().chain(awaited);
        let integer = |number: u64| Reply::Integer(number.cast_signed());
        let shares = self
            .shares
            .iter()
            .flat_map(|(question, count)| [Reply::Value(question.clone()), integer(*count)]);
        Reply::List(numbers.map(integer).chain(shares).collect())
    }

    /// Reads such a reply.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        use Reply::Integer;
        let Reply::List(numbers) = reply else { return None };
        let [Integer(term), Integer(number), Integer(now), Integer(listeners), ref pairs @ ..] =
            numbers[..]
        else {
            return None;
        };
        let [term, number, now] = [term, number, now].map(i64::cast_unsigned);
        let (mut awaited, mut shares) = (Vec::new(), Vec::new());
        for pair in pairs.chunks(2) {
            match *pair {
                [Integer(key), Integer(demand)] => awaited.push((
                    Position::from_number(key.cast_unsigned())?,
                    Demand(demand.try_into().ok()?),
                )),
                [Reply::Value(ref question), Integer(count)] => {
                    shares.push((question.clone(), count.cast_unsigned()))
                }
                _ => return None,
            }
        }
        Some(Granted {
            grant: Grant { term, number },
            now: UnixMillis(now),
            has_listeners: listeners != 0,
            awaited,
            shares,
        })
    }
}

impl Verdict {
    /// Its form as a reply.
    pub fn to_reply(self) -> Reply {
        Reply::Integer(self as i64)
    }

    /// Reads such a reply.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        [Verdict::Aborted, Verdict::Committed, Verdict::Forgotten]
            .into_iter()
            .find(|it| it.to_reply() == *reply)
    }
}

impl From<CrossShard> for Command {
    fn from(command: CrossShard) -> Self {
        Extended::CrossShard(command).into()
    }
}

impl Command {
    /// The command of this family that it is, if it is one.
    pub fn as_cross_shard(&self) -> Option<&CrossShard> {
        let Command::Extended(extended) = self else { return None };
        if let Extended::CrossShard(command) = &**extended { Some(command) } else { None }
    }
}

impl Family for CrossShard {
    /// A step may be sent any number of times, to any leader. So it is routed as a read.
    fn is_read(&self) -> bool {
        !matches!(self, CrossShard::Install(_) | CrossShard::RemoveRanks { .. })
    }

    fn gives_values(&self) -> bool {
        matches!(self, CrossShard::Step { step: Step::Run(_), .. })
    }

    fn takes_room(&self) -> bool {
        match self {
            CrossShard::Install(install) => install.payload.is_some(),
            CrossShard::Step { step: Step::Run(run), .. } => {
                run.commands.iter().any(Command::takes_room)
            }
            _ => false,
        }
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        if let CrossShard::Install(Install { key, .. }) | CrossShard::RemoveRanks { key, .. } = self
        {
            visit(key);
        }
    }

    fn bytes(&self) -> usize {
        match self {
            CrossShard::Install(install) => install.payload.as_ref().map_or(0, Bytes::len),
            CrossShard::Step { step: Step::Run(run), .. } => {
                run.commands.iter().map(Command::bytes).sum()
            }
            _ => 0,
        }
    }
}
