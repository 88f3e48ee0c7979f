//! From a shard's reply to what the client is sent.

use quorate_redis::command::{Kind, UnixMillis};
use quorate_redis::stream::StreamRefusal;
use quorate_redis::{Refusal, Reply};

use crate::error_code::MAY_HAVE_HAPPENED;
use crate::keyspace::Unavailable;
use crate::resp::value::Value;

/// The version of Redis whose commands are answered: clients ask for it to find out what they may send. redis-py has no
/// client-side cache below this one.
pub const REDIS_VERSION: &str = "7.4.0";

pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// How a shard's reply is told to the client, where that is not plain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    #[default]
    Plain,
    /// 1 if it is done, and 0 if not.
    Flag,
    /// Seconds instead of milliseconds, rounded. Negative numbers stay.
    Seconds,
    /// The name of a type, or `none`.
    Type,
    /// The sum of decimal numbers, which has errors of its own.
    Decimal,
    /// A sum in a field of a hash, which has errors of its own, too.
    Field,
    /// `OK`, whatever it is.
    Ok,
    /// The first of a list, or nothing.
    First,
    /// 1 if the first of a list is there, and else 0.
    FirstFlag,
    /// The length of the first of a list.
    FirstLength,
    /// 1 or 0 for each of a list.
    Flags,
    /// Names with their values.
    Map,
    /// Names in no order.
    Set,
    /// Names with their values or scores, in order.
    Pairs,
    /// The names alone of a list that has scores too.
    Names,
    /// A part of a value, and where to go on.
    Page,
    /// The same without values or scores.
    PageOfNames,
    /// The one element that was taken off, or nothing.
    Popped,
    /// The elements that were taken off.
    PoppedMany,
    /// The same with the key.
    PoppedFrom,
    /// The key and the one element that was taken off, with its score if it has one.
    PoppedFlat,
    /// The one member that was taken off, with its score.
    PoppedPair,
    /// The members that were taken off, with their scores.
    PoppedPairs,
    /// The same with the key.
    PoppedPairsFrom,
    /// How Redis would keep the value.
    Encoding,
    /// As a function of the command's family says. It gets every reply but `Moved`.
    Own(Teller),
}

/// Turns a reply into what the client is told. [`value`] does that for plain ones and refusals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Teller(pub(crate) fn(Reply) -> Value);

impl PartialEq for Teller {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::fn_addr_eq(self.0, other.0)
    }
}

impl Eq for Teller {}

/// What a client is told.
pub(crate) fn value(reply: Reply, form: Form) -> Value {
    match (reply, form) {
        (reply, Form::Own(teller)) if !matches!(reply, Reply::Moved(_)) => teller.0(reply),
        (Reply::Refused(refusal), form) => Value::error(refused(refusal, form)),
        (Reply::Done, Form::Flag) => Value::Integer(1),
        (Reply::Missing, Form::Flag) => Value::Integer(0),
        (Reply::Missing, Form::Type) => Value::Simple("none"),
        (Reply::Integer(ms), Form::Seconds) if ms >= 0 => {
            Value::Integer(ms.saturating_add(500) / 1000)
        }
        (Reply::Integer(_), Form::Ok) => Value::OK,
        (
            Reply::Missing,
            Form::PoppedMany | Form::PoppedFrom | Form::PoppedFlat | Form::PoppedPairsFrom,
        ) => Value::NullArray,
        (Reply::Missing, Form::PoppedPair | Form::PoppedPairs) => Value::Array(Vec::new()),
        (Reply::List(replies), form) => list(replies, form),
        (reply, _) => plain(reply),
    }
}

fn plain(reply: Reply) -> Value {
    match reply {
        Reply::Done => Value::OK,
        Reply::Missing => Value::Null,
        Reply::Integer(number) => Value::Integer(number),
        Reply::Value(value) => Value::Bulk(value),
        Reply::Score(score) => Value::Number(score),
        Reply::Kind(kind) => Value::Simple(kind.name()),
        Reply::List(replies) => Value::Array(replies.into_iter().map(plain).collect()),
        Reply::Keys { keys, .. } => Value::Array(keys.into_iter().map(Value::Bulk).collect()),
        Reply::Counted { keys, .. } => Value::Integer(i64::try_from(keys).unwrap_or(i64::MAX)),
        Reply::Refused(refusal) => Value::error(refused(refusal, Form::Plain)),
        Reply::Moved(slot) => {
            Value::error(format!("TRYAGAIN slot {slot} is moving; the command did not happen"))
        }
    }
}

/// What a client is told of a list.
fn list(mut replies: Vec<Reply>, form: Form) -> Value {
    let flag = |reply: &Reply| Value::Integer(i64::from(*reply != Reply::Missing));
    match form {
        Form::First => replies.into_iter().next().map_or(Value::Null, plain),
        Form::FirstFlag => replies.first().map_or(Value::Integer(0), flag),
        Form::FirstLength => Value::Integer(replies.first().map_or(0, Reply::bytes) as i64),
        Form::Flags => Value::Array(replies.iter().map(flag).collect()),
        Form::Map => Value::Map(pairs(replies)),
        Form::Pairs => Value::Pairs(pairs(replies)),
        Form::Set => Value::Set(replies.into_iter().map(plain).collect()),
        Form::Names => Value::Array(replies.into_iter().step_by(2).map(plain).collect()),
        Form::Encoding => Value::bulk(encoding(&replies)),
        Form::Page => Value::Array(replies.into_iter().map(text).collect()),
        Form::PageOfNames => {
            Value::Array(replies.into_iter().map(|part| value(part, Form::Names)).collect())
        }
        Form::Popped
        | Form::PoppedMany
        | Form::PoppedFrom
        | Form::PoppedFlat
        | Form::PoppedPair
        | Form::PoppedPairs
        | Form::PoppedPairsFrom => match (replies.pop(), replies.pop()) {
            (Some(Reply::List(elements)), Some(key)) => popped(plain(key), elements, form),
            _ => Value::Null,
        },
        _ => plain(Reply::List(replies)),
    }
}

/// Elements that were taken off the value of a key.
fn popped(key: Value, elements: Vec<Reply>, form: Form) -> Value {
    match form {
        Form::Popped => elements.into_iter().next().map_or(Value::Null, plain),
        Form::PoppedPairs => Value::Pairs(pairs(elements)),
        Form::PoppedFrom => Value::Array(vec![key, plain(Reply::List(elements))]),
        Form::PoppedFlat => {
            Value::Array([key].into_iter().chain(elements.into_iter().map(plain)).collect())
        }
        Form::PoppedPairsFrom => {
            let pairs = pairs(elements).into_iter().map(|(name, score)| vec![name, score]);
            Value::Array(vec![key, Value::Array(pairs.map(Value::Array).collect())])
        }
        _ => plain(Reply::List(elements)),
    }
}

/// Each name with what follows it.
fn pairs(replies: Vec<Reply>) -> Vec<(Value, Value)> {
    let mut replies = replies.into_iter().map(plain);
    std::iter::from_fn(|| Some((replies.next()?, replies.next()?))).collect()
}

/// As [`plain`], but scores are texts in each version of the protocol.
fn text(reply: Reply) -> Value {
    match reply {
        Reply::Score(score) => Value::bulk(score.to_string()),
        Reply::List(replies) => Value::Array(replies.into_iter().map(text).collect()),
        reply => plain(reply),
    }
}

/// How Redis 7.0 keeps a value of this type and size, with its own settings.
fn encoding(described: &[Reply]) -> &'static str {
    let [Reply::Kind(kind), Reply::Integer(length), parts @ ..] = described else { return "raw" };
    let (longest, are_integers) = match parts {
        [Reply::Integer(longest), Reply::Integer(are_integers)] => (*longest, *are_integers == 1),
        _ => (i64::MAX, false),
    };
    match kind {
        Kind::String if are_integers => "int",
        Kind::String if *length <= 44 => "embstr",
        Kind::String => "raw",
        Kind::List => "quicklist",
        Kind::Set if are_integers && *length <= 512 => "intset",
        Kind::Hash if longest <= 64 && *length <= 512 => "listpack",
        Kind::Set | Kind::Hash => "hashtable",
        Kind::SortedSet if longest <= 64 && *length <= 128 => "listpack",
        Kind::SortedSet => "skiplist",
        Kind::Stream => "stream",
        Kind::Tasks => "tasks",
    }
}

fn refused(refusal: Refusal, form: Form) -> &'static str {
    match refusal {
        Refusal::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
        Refusal::NotAnInteger if form == Form::Field => "ERR hash value is not an integer",
        Refusal::NotAnInteger => "ERR value is not an integer or out of range",
        Refusal::NotANumber if form == Form::Field => "ERR hash value is not a float",
        Refusal::NotANumber => "ERR value is not a valid float",
        Refusal::NotAHyperLogLog => "WRONGTYPE Key is not a valid HyperLogLog string value.",
        Refusal::DamagedHyperLogLog => "INVALIDOBJ Corrupted HLL object detected",
        Refusal::NotAWeight => "ERR One or more scores can't be converted into double",
        Refusal::NotStrings => "ERR The specified keys must contain string values",
        Refusal::TooLongToCompare => {
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
        }
        Refusal::TooManyBytes => {
            "ERR the command would read more than 256 MiB of strings; ask for less at a time"
        }
        Refusal::Overflow if form == Form::Decimal => "ERR increment would produce NaN or Infinity",
        Refusal::Overflow => "ERR increment or decrement would overflow",
        Refusal::ValueTooLong | Refusal::BeyondLength => {
            "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
        }
        Refusal::KeyTooLong => {
            "ERR a key has at most 32768 bytes until the cluster has finished its upgrade"
        }
        Refusal::NameTooLong => {
            "ERR a field or member has at most 32768 bytes until the cluster has finished its upgrade"
        }
        Refusal::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
        Refusal::NoSuchKey => "ERR no such key",
        Refusal::KeyExists => "BUSYKEY Target key name already exists.",
        Refusal::PayloadChecksum => "ERR DUMP payload version or checksum are wrong",
        Refusal::PayloadFormat => "ERR Bad data format",
        Refusal::PayloadOfModule => {
            "ERR the payload has the value of a module, and there are no modules"
        }
        Refusal::PayloadTooLong => {
            "ERR a payload has at most 144 MiB when it is expanded, with 32 bytes added for each element beyond 1048576"
        }
        Refusal::ImportOvertaken => "ERR a later import has written to this slot",
        Refusal::NoSuchIndex => "ERR index out of range",
        Refusal::Stream(refusal) => stream_refused(refusal),
        Refusal::Task(refusal) => crate::parse::task::refused(refusal),
        Refusal::NotAScore => "ERR resulting score is not a number (NaN)",
        Refusal::TooManyElements => {
            "ERR the value has too many elements for this command, which takes up to 1048576"
        }
        Refusal::TooLongToCopy => "ERR the value has more than 128 MiB, and can't be copied",
        Refusal::TooLongToErase => {
            "ERR nothing was erased: the stream has more than 10000 events or 64 MiB; \
             repeat the command with COUNT until no event is left"
        }
        Refusal::AnswerTooLong => {
            "ERR the answer would have more than 144 MiB, or than this node allows; ask for less at a time"
        }
        Refusal::OverBudget => {
            "ERR the request would write or hold more than 256 MiB, or read and write more than 2 GiB; split it"
        }
        Refusal::ScriptMemory => {
            "ERR the script would get, write or return more than an eighth of --memory, or other large scripts have that memory"
        }
        Refusal::TransactionTooLong => {
            "ERR the commands of a transaction pass at most 1048576 elements; split it"
        }
        Refusal::ScriptAborted => {
            "ERR a script passed its limit of time (30 s or lua-time-limit), memory (96 MiB), argument or reply (16 MiB), \
             which grow with what it gets as far as --memory allows, or needs a declared key to find its shard"
        }
        Refusal::OtherShard => CROSS_SLOT,
        Refusal::Slow | Refusal::Locked | Refusal::LockLost => {
            "TRYAGAIN a transaction has the keys; the command did not happen"
        }
        Refusal::Killed => "ERR Script killed by user with SCRIPT KILL; it had no effect",
        Refusal::Eventual => {
            "ERR the request needs agreement between the replicas, and has keys that are eventual or being declared so"
        }
        Refusal::Unsupported => "ERR the command can't be carried out in this way",
    }
}

/// Whether an error says that a value or a part of it is too large for Quorate, whatever the state of the cluster.
pub fn is_about_size(error: &str) -> bool {
    let refusals = [
        Refusal::ValueTooLong,
        Refusal::NameTooLong,
        Refusal::TooManyBytes,
        Refusal::TooManyElements,
        Refusal::TooLongToCopy,
        Refusal::OverBudget,
        Refusal::AnswerTooLong,
        Refusal::Stream(StreamRefusal::EntryTooLong),
    ];
    // A node of an earlier version does not mention the upgrade.
    let upgrade = " until the cluster has finished its upgrade";
    let text = |refusal| refused(refusal, Form::Plain).trim_end_matches(upgrade);
    refusals.into_iter().any(|refusal| error.starts_with(text(refusal)))
}

/// What a client is told of a transaction that a limit has aborted.
pub(crate) fn aborted(refusal: Refusal) -> Value {
    if refusal == Refusal::OtherShard {
        return Value::error(CROSS_SLOT);
    }
    let why = refused(refusal, Form::Plain).trim_start_matches("ERR ");
    Value::error(format!("EXECABORT Transaction discarded because of: {why}"))
}

/// The same of a script.
pub(crate) fn aborted_script(refusal: Refusal) -> Value {
    let why = refused(refusal, Form::Plain).trim_start_matches("ERR ");
    Value::error(format!("ERR the script passed a limit: {why}; it had no effect"))
}

/// What a client is told if there is no reply.
pub(crate) fn unavailable(error: &Unavailable) -> Value {
    Value::Error(unavailable_text(error))
}

/// The same as a text.
pub(crate) fn unavailable_text(error: &Unavailable) -> std::borrow::Cow<'static, str> {
    match error {
        Unavailable::NotDone(why) => {
            format!("{} {why}; the command did not happen", error.code()).into()
        }
        Unavailable::Unknown(why) => format!("ERR {why}; {MAY_HAVE_HAPPENED}").into(),
    }
}

pub(crate) fn stream_refused(refusal: StreamRefusal) -> &'static str {
    match refusal {
        StreamRefusal::IdTooLow => {
            "ERR The ID specified in XADD is equal or smaller than the target stream top item"
        }
        StreamRefusal::NoIdLeft => {
            "ERR The stream has exhausted the last possible ID, unable to add more items"
        }
        StreamRefusal::EntryTooLong => {
            "ERR an entry of a stream has at most 128 MiB and 524288 fields"
        }
        StreamRefusal::BelowEntry => {
            "ERR The ID specified in XSETID is smaller than the target stream top item"
        }
        StreamRefusal::BelowDeleted => {
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
        }
        StreamRefusal::BelowLength => {
            "ERR The entries_added specified in XSETID is smaller than the target stream length"
        }
        StreamRefusal::NoStream => {
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
             to create an empty stream automatically."
        }
        StreamRefusal::NoGroup => "NOGROUP No such consumer group",
        StreamRefusal::GroupExists => "BUSYGROUP Consumer Group name already exists",
        StreamRefusal::Inconsistent => "ERR Bad data format",
        StreamRefusal::AppendOnly => {
            "WRONGTYPE the stream is an event log: only EVENT.APPEND adds to it, and only EVENT.DELETE removes"
        }
        StreamRefusal::NotALog => {
            "WRONGTYPE the stream is not an event log: it has had entries that EVENT.APPEND did not add"
        }
        StreamRefusal::WrongVersion => "WRONGVERSION the stream is at another version",
        StreamRefusal::PartialRepeat => {
            "EVENTCONFLICT some of these ids are in the stream already; repeat an append with the same events in the same order"
        }
        StreamRefusal::IdReused => {
            "EVENTCONFLICT an event with this id is in the stream already, with another type or other data"
        }
        StreamRefusal::IdRepeated => "ERR two events of the append have the same id",
        StreamRefusal::EventTooLong => "ERR the data of an event has at most 1 MiB",
        StreamRefusal::TooManyEvents => "ERR an append has at most 4096 events",
        StreamRefusal::MetadataTooLong => "ERR the metadata of an event has at most 64 KiB",
        StreamRefusal::OrderedGroup => {
            "ERR an ordered group takes no NOACK, FORCE, LASTID or SETID"
        }
        StreamRefusal::EventName => {
            "ERR the name of a stream, and the id and the type of an event, have 1 to 1024 bytes"
        }
    }
}

/// The reply to `TIME`.
pub(crate) fn time(UnixMillis(ms): UnixMillis) -> Value {
    let parts = [ms / 1000, ms % 1000 * 1000];
    Value::Array(parts.map(|part| Value::bulk(part.to_string())).into())
}
