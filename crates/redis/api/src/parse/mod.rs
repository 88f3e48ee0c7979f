//! From the words of a request to what the shards are asked.

mod bitmap;
pub(crate) mod blocking;
mod cardinality;
mod dump;
mod eviction;
mod expiry;
mod field_expiry;
mod geo;
mod hashes;
mod keys;
mod lists;
mod lock;
pub(crate) mod message;
mod ranges;
mod rate_limit;
mod sets;
mod sort;
mod sorted_sets;
pub(crate) mod stream;
mod strings;

use std::borrow::Cow;

use bytes::Bytes;
use quorate_redis::number::parse_integer;
use quorate_redis::{Command, Reply};

use crate::resp::value::Value;
use crate::scripting::SOURCE_TOO_LONG;

pub use dump::slot_of_imported;
pub(crate) use keys::{Walk, parse_walk};

/// The text of an error, with its code.
pub(crate) type ErrorText = Cow<'static, str>;

pub(crate) const SYNTAX: ErrorText = Cow::Borrowed("ERR syntax error");
pub(crate) const NOT_AN_INTEGER: ErrorText =
    Cow::Borrowed("ERR value is not an integer or out of range");
pub(crate) const CROSS_SLOT: ErrorText =
    Cow::Borrowed("CROSSSLOT Keys in request don't hash to the same slot");

/// A command for shards, and how its reply is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keyed {
    pub(crate) command: Command,
    pub(crate) form: Form,
    /// Whether each shard may do its part of it.
    pub(crate) is_split: bool,
}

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

/// Turns a reply into what the client is told. [`answer::value`](crate::answer::value) does that for plain ones and refusals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Teller(pub(crate) fn(Reply) -> Value);

impl PartialEq for Teller {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::fn_addr_eq(self.0, other.0)
    }
}

impl Eq for Teller {}

impl Keyed {
    pub(crate) fn plain(command: Command) -> Self {
        Keyed { command, form: Form::Plain, is_split: false }
    }

    pub(crate) fn told(command: Command, form: Form) -> Self {
        Keyed { command, form, is_split: false }
    }

    fn split(command: Command) -> Self {
        Keyed { command, form: Form::Plain, is_split: true }
    }
}

/// What a request asks of the shards of its keys; none if it is another kind of request. `name` is in lower case, and the request
/// has as many words as the command takes.
pub(crate) fn parse_keyed(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    type Parse = fn(&str, &[Bytes]) -> Option<Result<Keyed, ErrorText>>;
    const FAMILIES: [Parse; 19] = [
        strings::parse,
        keys::parse,
        hashes::parse,
        lists::parse,
        sets::parse,
        sorted_sets::parse,
        ranges::parse,
        bitmap::parse,
        cardinality::parse,
        dump::parse,
        eviction::parse,
        field_expiry::parse,
        geo::parse,
        lock::parse,
        message::parse,
        rate_limit::parse,
        sort::parse,
        stream::parse,
        |name, request| Some(blocking::parse(name, request)?.map(|blocking| blocking.attempt)),
    ];
    FAMILIES.iter().find_map(|parse| parse(name, request))
}

pub(crate) fn integer(text: &[u8]) -> Result<i64, ErrorText> {
    parse_integer(text).ok_or(NOT_AN_INTEGER)
}

/// A number of elements, which is not below zero.
pub(crate) fn positive(text: &[u8]) -> Result<u64, ErrorText> {
    let number = integer(text).ok().and_then(|number| u64::try_from(number).ok());
    number.ok_or("ERR value is out of range, must be positive".into())
}

/// The error of a request with too few or too many words.
pub(crate) fn wrong_arity(name: &str) -> ErrorText {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// Whether a request could not be parsed because of a [limit](quorate_redis::Refusal::is_limit) of Quorate.
pub(crate) fn is_limit(error: &str, request: &[Bytes]) -> bool {
    [message::CHANNEL_TOO_LONG, SOURCE_TOO_LONG].contains(&error)
        || bitmap::is_too_far(error, request)
}
