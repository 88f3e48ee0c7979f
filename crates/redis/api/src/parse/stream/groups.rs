//! Commands on consumer groups and their pending entries.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::number::parse_integer;
use quorate_redis::stream::{Claim, ClaimOptions, GroupAction, GroupPosition, Id, Stream};

use super::arguments::{
    id, id_count, id_or_end, ids, not_negative, quoted, range_end, range_start, told,
    unknown_subcommand, wrong_options, wrong_subcommand_arity, zero_if_negative,
};
use super::replies;
use crate::operation::Keyed;
use crate::parse::words::{Parsed, Request, SYNTAX, integer};
use crate::resp::value::{ErrorText, Value};

/// How many entries `XAUTOCLAIM` claims at most, unless it has a `COUNT`.
const CLAIM_COUNT: u64 = 100;
/// The highest `COUNT` that Valkey takes there.
const CLAIM_COUNT_MAX: i64 = i64::MAX / 16;

fn on_group(key: &Bytes, group: &Bytes, action: GroupAction, teller: fn(Reply) -> Value) -> Keyed {
    told(Stream::Group { key: key.clone(), group: group.clone(), action }, teller)
}

pub(crate) fn xgroup(request: &Request) -> Parsed {
    let action = match (request[1].to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"create", [_, _, start, options @ ..]) => {
            let (is_ordered, options) = match options {
                [word, others @ ..] | [others @ .., word]
                    if word.eq_ignore_ascii_case(b"ordered") =>
                {
                    (true, others)
                }
                options => (false, options),
            };
            let (entries_read, creates_stream) = position_options(request, options, true)?;
            if options.len() > 3 {
                return Err(wrong_options(request));
            }
            let id = (start != "$").then(|| id(start)).transpose()?;
            let position = GroupPosition { id, entries_read };
            match is_ordered {
                true => GroupAction::CreateOrdered { position, creates_stream },
                false => GroupAction::Create { position, creates_stream },
            }
        }
        (b"setid", [_, _, start, options @ ..]) => {
            let (entries_read, _) = position_options(request, options, false)?;
            if options.len() > 2 {
                return Err(wrong_options(request));
            }
            let id = (start != "$").then(|| id_or_end(start, 0)).transpose()?;
            GroupAction::Move(GroupPosition { id, entries_read })
        }
        (b"destroy", [_, _]) => GroupAction::Destroy,
        (b"createconsumer", [_, _, name]) => GroupAction::AddConsumer(name.clone()),
        (b"delconsumer", [_, _, name]) => GroupAction::RemoveConsumer(name.clone()),
        (b"create" | b"setid" | b"destroy" | b"createconsumer" | b"delconsumer", _) => {
            return Err(wrong_subcommand_arity(request));
        }
        _ => return Err(unknown_subcommand(request)),
    };
    Ok(on_group(&request[2], &request[3], action, replies::managed))
}

/// `ENTRIESREAD`, and whether there is `MKSTREAM`.
fn position_options(
    request: &[Bytes],
    options: &[Bytes],
    may_create: bool,
) -> Result<(Option<u64>, bool), ErrorText> {
    let (mut entries_read, mut creates) = (None, false);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"mkstream" if may_create => creates = true,
            b"entriesread" => match integer(options.next().ok_or_else(|| wrong_options(request))?)?
            {
                ..-1 => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                number => entries_read = u64::try_from(number).ok(),
            },
            _ => return Err(wrong_options(request)),
        }
    }
    Ok((entries_read, creates))
}

/// `XINFO CONSUMERS`
pub(super) fn consumers(key: &Bytes, group: &Bytes) -> Keyed {
    on_group(key, group, GroupAction::Consumers, replies::consumers)
}

pub(crate) fn acknowledge(request: &Request) -> Parsed {
    let action = GroupAction::Acknowledge(ids(&request[3..])?);
    Ok(on_group(&request[1], &request[2], action, replies::of_group))
}

pub(crate) fn pending(request: &Request) -> Parsed {
    let (key, group) = (&request[1], &request[2]);
    let (idle_ms_min, words) = match &request[3..] {
        [] => return Ok(on_group(key, group, GroupAction::PendingSummary, replies::summary)),
        words if !(3..=6).contains(&words.len()) => return Err(SYNTAX),
        [option, ms, rest @ ..] if option.eq_ignore_ascii_case(b"idle") => {
            (zero_if_negative(integer(ms)?), rest)
        }
        words => (0, words),
    };
    let [from, to, count, rest @ ..] = words else { return Err(SYNTAX) };
    let count = zero_if_negative(integer(count)?);
    let (from, to, consumer) = (range_start(from)?, range_end(to)?, rest.first().cloned());
    let action = GroupAction::Pending { from, to, count, idle_ms_min, consumer };
    Ok(on_group(key, group, action, replies::of_group))
}

pub(crate) fn claim(request: &Request) -> Parsed {
    let mut claim = claimant(request, "XCLAIM")?;
    let ids: Vec<Id> = request[5..].iter().map_while(|word| Id::parse(word, 0)).collect();
    let mut options = ClaimOptions::default();
    let mut words = request[5 + ids.len()..].iter();
    while let Some(word) = words.next() {
        let unknown = || format!("ERR Unrecognized XCLAIM option {}", quoted(word));
        // A negative number is as good as none.
        let mut number = |name| -> Result<Option<u64>, ErrorText> {
            let number = parse_integer(words.next().ok_or_else(unknown)?);
            let invalid = || format!("ERR Invalid {name} option argument for XCLAIM");
            Ok(u64::try_from(number.ok_or_else(invalid)?).ok())
        };
        match word.to_ascii_lowercase().as_slice() {
            b"force" => options.is_forced = true,
            b"justid" => claim.only_ids = true,
            b"idle" => {
                (options.idle_ms, options.delivered_at) = (number("IDLE")?.unwrap_or(0), None)
            }
            b"time" => (options.idle_ms, options.delivered_at) = (0, number("TIME")?),
            b"retrycount" => options.deliveries = number("RETRYCOUNT")?,
            b"lastid" => options.last_id = id(words.next().ok_or_else(unknown)?)?,
            _ => return Err(unknown().into()),
        }
    }
    let action = GroupAction::Claim { claim, ids, options };
    Ok(on_group(&request[1], &request[2], action, replies::of_group))
}

pub(crate) fn auto_claim(request: &Request) -> Parsed {
    let mut claim = claimant(request, "XAUTOCLAIM")?;
    let (from, mut count) = (range_start(&request[5])?, CLAIM_COUNT);
    let mut words = request[6..].iter();
    while let Some(word) = words.next() {
        match word.to_ascii_lowercase().as_slice() {
            b"justid" => claim.only_ids = true,
            b"count" => match parse_integer(words.next().ok_or(SYNTAX)?) {
                Some(number @ 1..=CLAIM_COUNT_MAX) => count = number.unsigned_abs(),
                _ => return Err("ERR COUNT must be > 0".into()),
            },
            _ => return Err(SYNTAX),
        }
    }
    let action = GroupAction::AutoClaim { claim, from, count };
    Ok(on_group(&request[1], &request[2], action, replies::of_group))
}

/// `XNACK key group SILENT | FAIL | FATAL IDS count id … [RETRYCOUNT count] [FORCE]`
pub(crate) fn give_back(request: &Request) -> Parsed {
    let (undoes_delivery, mut deliveries) = match request[3].to_ascii_lowercase().as_slice() {
        b"silent" => (true, None),
        b"fail" => (false, None),
        b"fatal" => (false, Some(i64::MAX.unsigned_abs())),
        _ => return Err("ERR mode must be SILENT, FAIL, or FATAL".into()),
    };
    let (mut named, mut is_forced, mut words) = (None, false, &request[4..]);
    while let [option, rest @ ..] = words {
        words = match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"ids", [count, rest @ ..]) => {
                let count = id_count(count).ok_or("ERR numids must be a positive integer")?;
                let (ids, rest) =
                    rest.split_at_checked(count).ok_or("ERR number of IDs doesn't match numids")?;
                named = Some(ids);
                rest
            }
            (b"retrycount", [count, rest @ ..]) => {
                deliveries =
                    Some(not_negative(count, "ERR Invalid RETRYCOUNT value, must be >= 0")?);
                rest
            }
            (b"force", _) => {
                is_forced = true;
                rest
            }
            _ => return Err(format!("ERR Unrecognized XNACK option {}", quoted(option)).into()),
        };
    }
    let ids = ids(named.ok_or("ERR syntax error, expected IDS keyword")?)?;
    let action = GroupAction::GiveBack { ids, deliveries, undoes_delivery, is_forced };
    Ok(on_group(&request[1], &request[2], action, replies::of_group))
}

/// The consumer and the idle time of a claim.
fn claimant(request: &[Bytes], name: &str) -> Result<Claim, ErrorText> {
    let invalid = || format!("ERR Invalid min-idle-time argument for {name}");
    let idle_ms_min = zero_if_negative(parse_integer(&request[4]).ok_or_else(invalid)?);
    Ok(Claim { consumer: request[3].clone(), idle_ms_min, only_ids: false })
}
