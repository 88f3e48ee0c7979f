//! Commands on whole values, to export and import them.

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_redis::command::Expiry;
use quorate_redis::dump::{Dump, Existing, may_be_imported};
use quorate_redis::{Command, Slot};

use super::expiry::Unit;
use super::{CROSS_SLOT, ErrorText, Keyed, SYNTAX, integer, parse_keyed, positive, wrong_arity};
use crate::table;

/// How far the number of an import may be ahead of this node's clock, in milliseconds. A higher one would keep later imports out.
const RUN_AHEAD_MS_MAX: u64 = 3_600_000;

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let command = match name {
        "dump" => Ok(Dump::Whole { key: request[1].clone() }),
        "restore" | "restore-asking" => restore(request),
        "import" => import(request),
        _ => return None,
    };
    Some(command.map(|command| Keyed::plain(command.into())))
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ count]`. The last two are checked, and not kept.
fn restore(request: &[Bytes]) -> Result<Dump, ErrorText> {
    let (mut existing, mut is_time) = (Existing::Refuse, false);
    let (mut has_idle_time, mut has_frequency) = (false, false);
    let mut options = request[4..].iter();
    while let Some(option) = options.next() {
        match &option.to_ascii_lowercase()[..] {
            b"replace" => existing = Existing::Replace,
            b"absttl" => is_time = true,
            b"idletime" if !has_frequency => {
                if integer(options.next().ok_or(SYNTAX)?)? < 0 {
                    return Err("ERR Invalid IDLETIME value, must be >= 0".into());
                }
                has_idle_time = true;
            }
            b"freq" if !has_idle_time => {
                if !(0..=255).contains(&integer(options.next().ok_or(SYNTAX)?)?) {
                    return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into());
                }
                has_frequency = true;
            }
            _ => return Err(SYNTAX),
        }
    }
    let expiry = match integer(&request[2])? {
        ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
        0 => Expiry::Never,
        _ => Unit { is_seconds: false, is_time }.expiry(&request[2], "restore")?,
    };
    Ok(Dump::Restore { key: request[1].clone(), payload: request[3].clone(), expiry, existing })
}

/// `IMPORT run before count word… [count word…]…`: each command is the count of its words, and these. `run` is a time in
/// microseconds. See [`Dump::Import`].
fn import(request: &[Bytes]) -> Result<Dump, ErrorText> {
    let (run, before) = (positive(&request[1])?, positive(&request[2])?);
    if run / 1000 > now().after(RUN_AHEAD_MS_MAX).0 {
        return Err("ERR the number of an import is the time at which it began".into());
    }
    let (mut rest, mut commands) = (&request[3..], Vec::new());
    while let Some(count) = rest.split_off_first() {
        commands.push(imported(rest.split_off(..positive(count)? as usize).ok_or(SYNTAX)?)?);
    }
    Ok(Dump::Import { run, before, commands })
}

/// A command within `IMPORT`. Only there, `EXTEND key payload` adds the next part to a large value.
fn imported(request: &[Bytes]) -> Result<Command, ErrorText> {
    let name = request.first().ok_or(SYNTAX)?;
    if let [_, key, payload] = request
        && name.eq_ignore_ascii_case(b"extend")
    {
        let (key, payload, existing) = (key.clone(), payload.clone(), Existing::Extend);
        return Ok(Dump::Restore { key, payload, expiry: Expiry::Keep, existing }.into());
    }
    let refused = || ErrorText::from("ERR the command can't be a part of an import");
    let spec = table::find(name).filter(|spec| spec.coverage.is_ok() && spec.name != "import");
    let spec = spec.ok_or_else(refused)?;
    if !spec.takes(request.len()) {
        return Err(wrong_arity(spec.name));
    }
    let command = parse_keyed(spec.name, request).ok_or_else(refused)??.command;
    if may_be_imported(&command) { Ok(command) } else { Err(refused()) }
}

/// The slot of a command that is to be sent within `IMPORT`.
///
/// # Errors
/// The error with which a node would refuse it, whatever the data.
pub fn slot_of_imported(request: &[Bytes]) -> Result<Slot, String> {
    let command = imported(request)?;
    let (first, mut is_one) = (command.slot(), true);
    command.for_each_slot(&mut |slot| is_one &= Some(slot) == first);
    first.filter(|_| is_one).ok_or_else(|| CROSS_SLOT.into())
}
