//! Commands on parts of sorted sets: `ZRANGE` in all its forms, and those that count or remove.

use bytes::Bytes;
use quorate_redis::collection::{Collection, Edge, Range, SortedAction, Span};
use quorate_redis::score::Score;

use super::hashes::collection;
use super::sorted_sets::sorted;
use super::words::{Parsed, Request, SYNTAX, integer};
use crate::answer::Form;
use crate::resp::value::ErrorText;

/// By what a part is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

pub(crate) fn zcount(request: &Request) -> Parsed {
    count(request, By::Score)
}

pub(crate) fn zlexcount(request: &Request) -> Parsed {
    count(request, By::Name)
}

pub(crate) fn zremrangebyrank(request: &Request) -> Parsed {
    remove(request, By::Rank)
}

pub(crate) fn zremrangebyscore(request: &Request) -> Parsed {
    remove(request, By::Score)
}

pub(crate) fn zremrangebylex(request: &Request) -> Parsed {
    remove(request, By::Name)
}

pub(crate) fn zrange(request: &Request) -> Parsed {
    read(request, None, false)
}

pub(crate) fn zrevrange(request: &Request) -> Parsed {
    read(request, Some(By::Rank), true)
}

pub(crate) fn zrangebyscore(request: &Request) -> Parsed {
    read(request, Some(By::Score), false)
}

pub(crate) fn zrevrangebyscore(request: &Request) -> Parsed {
    read(request, Some(By::Score), true)
}

pub(crate) fn zrangebylex(request: &Request) -> Parsed {
    read(request, Some(By::Name), false)
}

pub(crate) fn zrevrangebylex(request: &Request) -> Parsed {
    read(request, Some(By::Name), true)
}

fn count(request: &Request, by: By) -> Parsed {
    let span = span(by, &request[2], &request[3], false)?;
    Ok(sorted(request, SortedAction::Count { span }, Form::Plain))
}

fn remove(request: &Request, by: By) -> Parsed {
    let span = span(by, &request[2], &request[3], false)?;
    Ok(sorted(request, SortedAction::Remove { span }, Form::Plain))
}

fn read(request: &Request, by: Option<By>, reversed: bool) -> Parsed {
    let (range, form) = range(&request[2..], by, reversed, false)?;
    Ok(sorted(request, SortedAction::Range(range), form))
}

pub(crate) fn keep(request: &Request) -> Parsed {
    let (range, _) = range(&request[3..], None, false, true)?;
    let (from, to) = (request[2].clone(), request[1].clone());
    Ok(collection(Collection::KeepRange { from, to, range }, Form::Plain))
}

/// What follows the key: the ends of the range, and options. `by` is known if the name of the command says it; the options
/// that say the same are only for the others.
fn range(
    words: &[Bytes],
    known: Option<By>,
    reversed: bool,
    is_kept: bool,
) -> Result<(Range, Form), ErrorText> {
    let (mut by, mut reversed, mut limits) = (known.unwrap_or(By::Rank), reversed, None);
    let mut form = Form::Names;
    let mut rest = &words[2..];
    while let [option, others @ ..] = rest {
        rest = others;
        match option.to_ascii_lowercase().as_slice() {
            b"withscores" if !is_kept => form = Form::Pairs,
            b"limit" => {
                let [offset, count, others @ ..] = others else { return Err(SYNTAX) };
                limits = Some((integer(offset)?, integer(count)?));
                rest = others;
            }
            b"rev" if known.is_none() => reversed = true,
            b"byscore" if known.is_none() => by = By::Score,
            b"bylex" if known.is_none() => by = By::Name,
            _ => return Err(SYNTAX),
        }
    }
    if by == By::Rank {
        // As in Redis, a limit that is none is no error, and its offset does not count.
        limits = limits.filter(|(_, limit)| *limit != -1);
    }
    if limits.is_some() && by == By::Rank {
        let text =
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
        return Err(text.into());
    }
    if form == Form::Pairs && by == By::Name {
        let text = "ERR syntax error, WITHSCORES not supported in combination with BYLEX";
        return Err(text.into());
    }
    let (offset, limit) = match limits {
        None => (0, u64::MAX),
        // A negative offset leaves nothing, and a negative limit is none.
        Some((..0, _)) => (0, 0),
        Some((offset, limit)) => (offset as u64, u64::try_from(limit).unwrap_or(u64::MAX)),
    };
    let span = span(by, &words[0], &words[1], reversed)?;
    Ok((Range { span, reversed, offset, limit }, form))
}

/// The part between two ends. If `reversed`, the higher one comes first, unless they are ranks.
fn span(by: By, first: &Bytes, second: &Bytes, reversed: bool) -> Result<Span, ErrorText> {
    let (min, max) = if reversed { (second, first) } else { (first, second) };
    Ok(match by {
        By::Rank => Span::Ranks { start: integer(first)?, end: integer(second)? },
        By::Score => Span::Scores { min: score(min)?, max: score(max)? },
        By::Name => match (name(min)?, name(max)?) {
            (End::Name(min), End::Name(max)) => Span::Names { min: Some(min), max: Some(max) },
            (End::First, End::Name(max)) => Span::Names { min: None, max: Some(max) },
            (End::Name(min), End::Last) => Span::Names { min: Some(min), max: None },
            (End::First, End::Last) => Span::Names { min: None, max: None },
            // It ends before it begins.
            _ => Span::Ranks { start: 1, end: 0 },
        },
    })
}

fn score(text: &[u8]) -> Result<Edge<Score>, ErrorText> {
    let (number, is_excluded) = match text {
        [b'(', number @ ..] => (number, true),
        number => (number, false),
    };
    // No digits at all count as 0, as in Redis.
    let at = if number.is_empty() { Some(Score::ZERO) } else { Score::parse(number) };
    let at = at.ok_or("ERR min or max is not a float")?;
    Ok(Edge { at, is_excluded })
}

/// An end of a range by name.
enum End {
    First,
    Last,
    Name(Edge<Bytes>),
}

fn name(text: &Bytes) -> Result<End, ErrorText> {
    match text.first() {
        Some(b'-') if text.len() == 1 => Ok(End::First),
        Some(b'+') if text.len() == 1 => Ok(End::Last),
        Some(mark @ (b'[' | b'(')) => {
            Ok(End::Name(Edge { at: text.slice(1..), is_excluded: *mark == b'(' }))
        }
        _ => Err("ERR min or max not valid string range item".into()),
    }
}
