//! What a shard replies.

use bytes::Bytes;
use thiserror::Error;

use crate::command::Kind;
use crate::score::Score;
use crate::slot::{Position, Slot};
use crate::stream::StreamRefusal;
use crate::task::TaskRefusal;

/// The reply to a [`Command`](crate::Command).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// It is done.
    Done,
    /// There is no such value, or a condition did not hold.
    Missing,
    /// A number.
    Integer(i64),
    /// A string.
    Value(Bytes),
    /// A score.
    Score(Score),
    /// The type of a value.
    Kind(Kind),
    /// A reply for each key, or for each command of a batch.
    List(Vec<Reply>),
    /// Keys that a walk has found.
    Keys {
        /// The keys.
        keys: Vec<Bytes>,
        /// Where to go on, perhaps at another shard. None behind the last slot.
        next: Option<Position>,
    },
    /// How many keys were counted or deleted.
    Counted {
        /// How many.
        keys: u64,
        /// Where to go on, perhaps at another shard. None behind the last slot.
        next: Option<Position>,
    },
    /// It was refused, and did not happen.
    Refused(Refusal),
    /// A key is in this slot, which is not this shard's. The command did not happen.
    Moved(Slot),
}

/// Why a command was refused. The client protocol has its own text for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The value has another type.
    #[error("the value has another type")]
    WrongType,
    /// The value is no integer of 64 bits.
    #[error("the value is not an integer")]
    NotAnInteger,
    /// The value is no decimal number.
    #[error("the value is not a number")]
    NotANumber,
    /// The string is not in the format of a HyperLogLog.
    #[error("the string is not a HyperLogLog")]
    NotAHyperLogLog,
    /// The string begins as a HyperLogLog, and its registers are damaged.
    #[error("the HyperLogLog is damaged")]
    DamagedHyperLogLog,
    /// An element is to be sorted by a string that is no number.
    #[error("a weight is not a number")]
    NotAWeight,
    /// A value that is to be compared is no string.
    #[error("a value is not a string")]
    NotStrings,
    /// The product of the lengths of two strings is too large to find their common subsequence.
    #[error("the strings are too long to be compared")]
    TooLongToCompare,
    /// The command would read more than [`STRINGS_BYTES_MAX`](crate::command::STRINGS_BYTES_MAX) of strings.
    #[error("the strings have too many bytes for this command")]
    TooManyBytes,
    /// The sum does not fit.
    #[error("the sum is too large")]
    Overflow,
    /// The string would be longer than [its limit](crate::large).
    #[error("the string would be too long")]
    ValueTooLong,
    /// A key is longer than [`KEY_BYTES_MAX`](crate::command::KEY_BYTES_MAX), below feature level 21.
    #[error("a key is too long")]
    KeyTooLong,
    /// There is no value to be moved.
    #[error("there is no such key")]
    NoSuchKey,
    /// The values to be read are longer than [their limit](crate::large).
    #[error("the answer would be too long")]
    AnswerTooLong,
    /// A name is longer than [`KEY_BYTES_MAX`](crate::command::KEY_BYTES_MAX), below feature level 21.
    #[error("the name of a field or member is too long")]
    NameTooLong,
    /// Below level 21: the command would visit more than [`ELEMENTS_MAX`](crate::collection::ELEMENTS_MAX) elements.
    #[error("a value has too many elements for this command")]
    TooManyElements,
    /// The string would be longer than [its command](crate::bitmap::Bitmap::Write) allows. Redis has this error too.
    #[error("the string would be longer than the command allows")]
    BeyondLength,
    /// A stream has more events than one command erases.
    #[error("the stream has too many events to be erased in one step")]
    TooLongToErase,
    /// Below level 21: the value has more bytes than one command copies.
    #[error("the value is too long to be copied")]
    TooLongToCopy,
    /// The memory limit is reached, and nothing can be evicted.
    #[error("the memory limit is reached")]
    OutOfMemory,
    /// There is a value already that is not to be replaced.
    #[error("the key exists")]
    KeyExists,
    /// A payload has an unknown version or a wrong checksum.
    #[error("the version or the checksum of the payload is wrong")]
    PayloadChecksum,
    /// A payload holds no value.
    #[error("the payload is not well formed")]
    PayloadFormat,
    /// A payload holds the value of a module.
    #[error("the payload is of a module")]
    PayloadOfModule,
    /// A payload has too many elements, or expands to more than [its limit](crate::large).
    #[error("the payload is too long")]
    PayloadTooLong,
    /// A later import has written to the slot.
    #[error("a later import has written to the slot")]
    ImportOvertaken,
    /// The list has no such element.
    #[error("the index is out of range")]
    NoSuchIndex,
    /// A command on a stream breaks one of its rules.
    #[error(transparent)]
    Stream(StreamRefusal),
    /// A command on a task breaks one of its rules.
    #[error(transparent)]
    Task(TaskRefusal),
    /// The sum of two scores is no number.
    #[error("the score is not a number")]
    NotAScore,
    /// A command that writes was sent as a read, or a batch is in another one.
    #[error("the command cannot be carried out in this way")]
    Unsupported,
    /// It would pass [`WRITTEN_BYTES_MAX`](crate::command::WRITTEN_BYTES_MAX) or
    /// [`WORK_BYTES_MAX`](crate::command::WORK_BYTES_MAX).
    #[error("the request would read or write too many bytes")]
    OverBudget,
    /// Below level 21: the commands of a transaction pass more than [`ELEMENTS_MAX`](crate::collection::ELEMENTS_MAX) elements.
    #[error("the transaction passes too many elements")]
    TransactionTooLong,
    /// A script in a transaction was stopped.
    #[error("a script in the transaction was stopped")]
    ScriptAborted,
    /// It needs keys of another shard, or a script has met a locked key. A transaction across shards can execute it.
    #[error("the keys are in several shards")]
    OtherShard,
    /// From level 21 on: the data of a script exceeds its [memory](crate::script::ScriptMemory).
    #[error("the script's data does not fit into the node's memory")]
    ScriptMemory,
    /// A script, a long write, or a read beside a write, would hold up the event loop. A transaction can execute it.
    #[error("the command is too long for the event loop")]
    Slow,
    /// A transaction has its keys. It can be sent again.
    #[error("a key is locked")]
    Locked,
    /// The leader does not have the transaction's lock.
    #[error("the lock is lost")]
    LockLost,
    /// A client has killed the script.
    #[error("the script was killed")]
    Killed,
    /// A key is under a [reserved](crate::reserved) prefix, or the command is on all keys and would leave those out.
    #[error("a key is eventual")]
    Eventual,
}

/// The most bytes of values in a reply that every feature level and memory budget allows: see [`large`](crate::large).
pub const ANSWER_BYTES_MAX: usize = 32 << 20;

impl Refusal {
    /// Whether the cause is a limit of Quorate. Programs written for Redis do not expect such an error in the middle of a
    /// transaction or script, so it aborts all of it.
    pub fn is_limit(self) -> bool {
        match self {
            Refusal::TooLongToCompare
            | Refusal::TooManyBytes
            | Refusal::ValueTooLong
            | Refusal::KeyTooLong
            | Refusal::AnswerTooLong
            | Refusal::NameTooLong
            | Refusal::TooManyElements
            | Refusal::TooLongToCopy
            | Refusal::TooLongToErase
            | Refusal::PayloadTooLong
            | Refusal::PayloadOfModule
            | Refusal::OverBudget
            | Refusal::ScriptMemory
            | Refusal::TransactionTooLong
            | Refusal::OtherShard
            | Refusal::Slow
            | Refusal::Eventual
            | Refusal::ScriptAborted => true,
            Refusal::Stream(refusal) => StreamRefusal::LIMITS.contains(&refusal),
            // No program for Redis uses tasks, and a script may handle each of these.
            Refusal::Task(_) => false,
            Refusal::WrongType
            | Refusal::NotAnInteger
            | Refusal::NotANumber
            | Refusal::NotAHyperLogLog
            | Refusal::DamagedHyperLogLog
            | Refusal::NotAWeight
            | Refusal::BeyondLength
            | Refusal::NotStrings
            | Refusal::Overflow
            | Refusal::NoSuchKey
            | Refusal::OutOfMemory
            | Refusal::KeyExists
            | Refusal::PayloadChecksum
            | Refusal::PayloadFormat
            | Refusal::ImportOvertaken
            | Refusal::NoSuchIndex
            | Refusal::NotAScore
            | Refusal::Locked
            | Refusal::LockLost
            | Refusal::Killed
            | Refusal::Unsupported => false,
        }
    }
}

impl Reply {
    /// Whether it is a refusal for a [limit](Refusal::is_limit).
    pub fn is_beyond_limit(&self) -> bool {
        matches!(self, Reply::Refused(refusal) if refusal.is_limit())
    }

    /// Whether the command must be sent again in another way.
    pub fn is_redirect(&self) -> bool {
        matches!(self, Reply::Moved(_) | Reply::Refused(Refusal::OtherShard | Refusal::Slow))
    }

    /// As [`Reply::bytes`], with the memory that the elements of lists take themselves.
    pub fn memory(&self) -> usize {
        match self {
            Reply::List(replies) => replies.iter().map(|it| size_of::<Reply>() + it.memory()).sum(),
            other => other.bytes(),
        }
    }

    /// How many elements its lists have, at any depth.
    pub(crate) fn elements(&self) -> u64 {
        match self {
            Reply::List(replies) => replies.iter().map(|it| 1 + it.elements()).sum(),
            Reply::Keys { keys, .. } => keys.len() as u64,
            _ => 0,
        }
    }

    /// The bytes of all values and keys in it.
    pub fn bytes(&self) -> usize {
        match self {
            Reply::Value(value) => value.len(),
            Reply::List(replies) => replies.iter().map(Reply::bytes).sum(),
            Reply::Keys { keys, .. } => keys.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }
}
