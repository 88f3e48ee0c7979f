//! Commands on the entries of a stream, and `XINFO`.

use bytes::Bytes;
use quorate_redis::stream::{Action, Id, NewId, References, Stream, Trim};

use super::arguments::{
    all_if_zero, id, id_count, ids, not_negative, range_end, range_start, told, unknown_subcommand,
    wrong_options, wrong_subcommand_arity, zero_if_negative,
};
use super::{groups, replies};
use crate::operation::Keyed;
use crate::parse::words::{Parsed, Request, SYNTAX, integer, wrong_arity};
use crate::resp::value::ErrorText;

/// How many entries a trim with `~` removes at most, unless it has a `LIMIT`.
const APPROXIMATE_LIMIT: u64 = 10_000;
/// Up to how many items the lists of `XINFO STREAM FULL` have, unless it has a `COUNT`.
const FULL_COUNT: u64 = 10;

pub(crate) fn xadd(request: &Request) -> Parsed {
    Ok(on_entries(request, add(request)?))
}

pub(crate) fn xlen(request: &Request) -> Parsed {
    Ok(on_entries(request, Action::Length))
}

/// `XRANGE`, `XREVRANGE`
pub(crate) fn xrange(request: &Request) -> Parsed {
    range(request, request.name == "xrevrange")
}

pub(crate) fn xdel(request: &Request) -> Parsed {
    ids(&request[2..]).map(|ids| on_entries(request, Action::Delete { ids }))
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS count id …`, and `XACKDEL`, which has a group after its key.
pub(crate) fn xdelex(request: &Request) -> Parsed {
    let group = (request.name == "xackdel").then(|| request.word(2));
    let mut words = &request[2 + usize::from(group.is_some())..];
    let (mut references, mut named) = (None, None);
    while let [option, rest @ ..] = words {
        words = match (references_named(option), rest) {
            (Some(named), _) if references.replace(named).is_none() => rest,
            (None, [count, rest @ ..]) if option.eq_ignore_ascii_case(b"ids") => {
                let count =
                    id_count(count).ok_or("ERR Number of IDs must be a positive integer")?;
                let mismatch = "ERR The `numids` parameter must match the number of arguments";
                let (ids, rest) = rest.split_at_checked(count).ok_or(mismatch)?;
                named = Some(ids);
                rest
            }
            _ => return Err(SYNTAX),
        };
    }
    let ids = ids(named.ok_or("ERR IDS option is required")?)?;
    Ok(on_entries(
        request,
        Action::Remove { ids, references: references.unwrap_or_default(), group },
    ))
}

pub(crate) fn xtrim(request: &Request) -> Parsed {
    Ok(on_entries(request, trim(request)?))
}

pub(crate) fn xsetid(request: &Request) -> Parsed {
    Ok(on_entries(request, set_id(request)?))
}

pub(crate) fn xinfo(request: &Request) -> Parsed {
    info(request)
}

fn on_entries(request: &Request, action: Action) -> Keyed {
    Keyed::plain(Stream::Entries { key: request.key(), action }.into())
}

fn references_named(word: &[u8]) -> Option<References> {
    let names = [
        ("keepref", References::Keep),
        ("delref", References::Delete),
        ("acked", References::Respect),
    ];
    names.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, it)| it)
}

/// The options of `XADD` and `XTRIM` that say what is removed.
#[derive(Default)]
struct TrimOptions {
    trim: Option<Trim>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl TrimOptions {
    /// Takes the option that some words begin with, and returns the words behind it. None if it is no such option.
    fn take<'a>(&mut self, words: &'a [Bytes]) -> Result<Option<&'a [Bytes]>, ErrorText> {
        if let [option, rest @ ..] = words
            && let (None, Some(references)) = (self.references, references_named(option))
        {
            self.references = Some(references);
            return Ok(Some(rest));
        }
        let [option, argument, rest @ ..] = words else { return Ok(None) };
        let option = option.to_ascii_lowercase();
        if option == b"limit" {
            self.limit = Some(not_negative(argument, "ERR The LIMIT argument must be >= 0.")?);
            return Ok(Some(rest));
        }
        if option != b"maxlen" && option != b"minid" {
            return Ok(None);
        }
        if self.trim.is_some() {
            let text =
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
            return Err(text.into());
        }
        let (threshold, rest) = match (&argument[..], rest) {
            (b"~" | b"=", [threshold, rest @ ..]) => (threshold, rest),
            _ => (argument, rest),
        };
        self.is_approximate = argument == "~";
        let (length, min_id) = match option == b"maxlen" {
            true => (not_negative(threshold, "ERR The MAXLEN argument must be >= 0.")?, None),
            false => (0, Some(id(threshold)?)),
        };
        self.trim = Some(Trim { length, min_id, limit: u64::MAX });
        Ok(Some(rest))
    }

    fn finish(&self, is_needed: bool) -> Result<Option<Trim>, ErrorText> {
        let wrong = match (self.trim, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if is_needed => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            (Some(trim), limit) if self.is_approximate => {
                let limit = all_if_zero(limit.unwrap_or(APPROXIMATE_LIMIT));
                return Ok(Some(Trim { limit, ..trim }));
            }
            (trim, _) => return Ok(trim),
        };
        Err(format!("ERR syntax error, {wrong}").into())
    }
}

fn add(request: &[Bytes]) -> Result<Action, ErrorText> {
    let (mut options, mut creates) = (TrimOptions::default(), true);
    let mut words = &request[2..];
    let (id, strings) = loop {
        words = match (options.take(words)?, words) {
            (Some(rest), _) => rest,
            (None, [option, rest @ ..]) if option.eq_ignore_ascii_case(b"nomkstream") => {
                creates = false;
                rest
            }
            (None, [option, ..])
                if matches!(&option.to_ascii_lowercase()[..], b"idmp" | b"idmpauto") =>
            {
                return Err(
                    "ERR IDMP and IDMPAUTO are refused: EVENT.APPEND adds each event once".into()
                );
            }
            (None, [id, strings @ ..]) => break (new_id(id)?, strings),
            (None, []) => break (NewId::Next, words),
        };
    };
    let trim = options.finish(false)?;
    let (pairs @ [_, ..], []) = strings.as_chunks() else { return Err(wrong_arity("xadd")) };
    if id == NewId::Exactly(Id::ZERO) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    let fields = pairs.iter().map(|[name, value]| (name.clone(), value.clone())).collect();
    Ok(match (trim, options.references.unwrap_or_default()) {
        (None, _) | (_, References::Keep) => Action::Add { id, fields, trim, creates },
        (Some(trim), references) => Action::AddAndTrim { id, fields, trim, references, creates },
    })
}

fn new_id(text: &[u8]) -> Result<NewId, ErrorText> {
    match text.strip_suffix(b"-*") {
        _ if text == b"*" => Ok(NewId::Next),
        Some(ms) if !ms.contains(&b'-') => Ok(NewId::NextIn(id(ms)?.ms)),
        _ => id(text).map(NewId::Exactly),
    }
}

fn trim(request: &[Bytes]) -> Result<Action, ErrorText> {
    let mut options = TrimOptions::default();
    let mut words = &request[2..];
    while !words.is_empty() {
        words = options.take(words)?.ok_or(SYNTAX)?;
    }
    let trim = options.finish(true)?.ok_or(SYNTAX)?;
    Ok(match options.references.unwrap_or_default() {
        References::Keep => Action::Trim(trim),
        references => Action::TrimReferenced { trim, references },
    })
}

fn range(request: &[Bytes], reversed: bool) -> Result<Keyed, ErrorText> {
    let (from, to) = if reversed { (&request[3], &request[2]) } else { (&request[2], &request[3]) };
    let (from, to) = (range_start(from)?, range_end(to)?);
    let mut count = u64::MAX;
    for option in request[4..].chunks(2) {
        match option {
            [name, number] if name.eq_ignore_ascii_case(b"count") => {
                count = zero_if_negative(integer(number)?);
            }
            _ => return Err(SYNTAX),
        }
    }
    let action = Action::Range { from, to, count, reversed };
    Ok(told(Stream::Entries { key: request[1].clone(), action }, replies::range))
}

fn set_id(request: &[Bytes]) -> Result<Action, ErrorText> {
    let last_id = id(&request[2])?;
    let (mut entries_added, mut max_deleted_id) = (None, None);
    for option in request[3..].chunks(2) {
        match option {
            [name, number] if name.eq_ignore_ascii_case(b"entriesadded") => {
                entries_added = Some(not_negative(number, "ERR entries_added must be positive")?);
            }
            [name, deleted] if name.eq_ignore_ascii_case(b"maxdeletedid") => {
                max_deleted_id = Some(id(deleted)?).filter(|id| *id != Id::ZERO);
                if max_deleted_id > Some(last_id) {
                    let text = "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
                    return Err(text.into());
                }
            }
            _ => return Err(SYNTAX),
        }
    }
    Ok(Action::SetId { last_id, entries_added, max_deleted_id })
}

fn info(request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let of_stream =
        |action, teller| Ok(told(Stream::Entries { key: request[2].clone(), action }, teller));
    let full = |count| of_stream(Action::FullInfo { count }, replies::full_stream);
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"stream", [_]) => of_stream(Action::Info, replies::stream),
        (b"stream", [_, option]) if is(option, "full") => full(FULL_COUNT),
        (b"stream", [_, option, name, count]) if is(option, "full") && is(name, "count") => {
            full(u64::try_from(integer(count)?).map_or(FULL_COUNT, all_if_zero))
        }
        (b"stream", [_, ..]) => Err(wrong_options(request)),
        (b"groups", [_]) => of_stream(Action::Groups, replies::groups),
        (b"consumers", [key, group]) => Ok(groups::consumers(key, group)),
        (b"stream" | b"groups" | b"consumers", _) => Err(wrong_subcommand_arity(request)),
        _ => Err(unknown_subcommand(request)),
    }
}
