//! `CLUSTERSCAN`: `SCAN` over all slots, or over one, at any node.
//!
//! A cursor is `mark-{tag}-number`, as in Valkey. A cluster client routes by the tag, which is in the slot where the scan goes
//! on. The number is a cursor of `SCAN`. It holds at every node, so a failover or a split restarts nothing.

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_redis::database::Database;
use quorate_redis::number::parse_integer;
use quorate_redis::slot::{Position, SLOTS};
use quorate_redis::{Slot, SlotRange};

use super::state::Session;
use crate::parse::walks::{ScanOptions, is_cursor};
use crate::parse::words::{Parsed, SYNTAX, quoted};
use crate::resp::value::Value;
use crate::walk;

/// The mark of a cursor whose number is one of this server. Any other cursor begins at its slot.
const MARK: &str = "q";
const INVALID_CURSOR: &str = "ERR Invalid cursor";

/// For each slot, the lowest number whose digits are in it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing) = (vec![0; usize::from(SLOTS)], SLOTS);
    let mut number = 0;
    while missing > 0 {
        number += 1;
        let slot = Slot::of(itoa::Buffer::new().format(number).as_bytes());
        let tag = &mut tags[usize::from(slot.number())];
        if *tag == 0 {
            (*tag, missing) = (number, missing - 1);
        }
    }
    tags
});

pub(super) async fn respond(session: &Session, request: &[Bytes]) -> Parsed<Value> {
    let (options, only) = parse_options(&request[2..])?;
    let of_pattern = options.pattern.as_deref().and_then(slot_of_pattern);
    let slots = only.or(of_pattern).map_or(SlotRange::ALL, |it| SlotRange { first: it, last: it });
    let cursor = (request[1] != "0").then(|| parse_cursor(&request[1]).ok_or(INVALID_CURSOR));
    let cursor = cursor.transpose()?;
    if only.zip(cursor).is_some_and(|(only, (slot, _))| only != slot) {
        return Err("ERR Cursor slot mismatch with SLOT argument".into());
    }
    let empty_page = |cursor: String| Value::Array(vec![Value::bulk(cursor), Value::Array(vec![])]);
    if of_pattern.is_some_and(|slot| slot != slots.first) {
        return Ok(empty_page("0".into()));
    }
    // The first call only tells the client where to begin.
    let Some((slot, number)) = cursor else {
        return Ok(empty_page(format!("0-{{{}}}-0", tag_of(slots.first))));
    };
    let (database, scan) = (session.selection.database(), options.from(number));
    let mut reply = match session.eventual_keys().filter(|_| database == Database::FIRST) {
        Some(keys) => keys.walk(&[slots], scan).await,
        None => walk::run(&*session.access, &[slots], database, scan).await,
    };
    if let Value::Array(page) = &mut reply
        && let [Value::Bulk(next), _] = &mut page[..]
        && let Some(number @ 1..) = parse_number(next)
    {
        // Any node serves the eventual keys, which come last.
        let slot = Position::from_number(number).map_or(slot, Position::slot);
        *next = format!("{MARK}-{{{}}}-{number}", tag_of(slot)).into();
    }
    Ok(reply)
}

/// The options of `SCAN`, and that of `SLOT`.
fn parse_options(words: &[Bytes]) -> Parsed<(ScanOptions, Option<Slot>)> {
    let (mut options, mut only) = (ScanOptions::default(), None);
    for pair in words.chunks(2) {
        let [option, argument] = pair else { return Err(SYNTAX) };
        if !option.eq_ignore_ascii_case(b"slot") {
            options.take(option, argument)?;
        } else if only.is_some() {
            return Err("ERR SLOT option can only be specified once".into());
        } else {
            let slot = parse_integer(argument).and_then(|it| Slot::new(u16::try_from(it).ok()?));
            only = Some(slot.ok_or("ERR Invalid or out of range slot")?);
        }
        if options.kind == Some(None) {
            return Err(format!("ERR unknown type name '{}'", quoted(argument)).into());
        }
    }
    Ok((options, only))
}

/// The slot of a cursor's tag, and the cursor of `SCAN` that it stands for.
fn parse_cursor(cursor: &[u8]) -> Option<(Slot, u64)> {
    let (mark, rest) = str::from_utf8(cursor).ok()?.split_once("-{")?;
    let (tag, number) = rest.split_once("}-")?;
    let (slot, number) = (Slot::of(tag.as_bytes()), parse_number(number.as_bytes())?);
    match mark {
        MARK => is_cursor(number).then_some((slot, number)),
        _ => Some((slot, Position::before_slot(slot).number())),
    }
}

fn parse_number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn tag_of(slot: Slot) -> u32 {
    TAGS[usize::from(slot.number())]
}

/// The slot of all keys that match a pattern, if the text before its first wildcard decides that.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let plain = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    let tag = plain.splitn(2, |byte| *byte == b'{').nth(1);
    let has_tag = tag.and_then(|tag| tag.iter().position(|byte| *byte == b'}')) > Some(0);
    (has_tag || plain.len() == pattern.len()).then(|| Slot::of(plain))
}
