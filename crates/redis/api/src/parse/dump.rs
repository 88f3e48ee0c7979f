//! Commands on whole values, to export and import them.

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_redis::Command;
use quorate_redis::command::Expiry;
use quorate_redis::dump::{Dump, Existing};

use super::expiry::Unit;
use super::words::{Parsed, Request, SYNTAX, integer, positive};
use crate::answer::CROSS_SLOT;
use crate::operation::Keyed;

/// How far the number of an import may be ahead of this node's clock, in milliseconds. A higher one would keep later imports out.
const RUN_AHEAD_MS_MAX: u64 = 3_600_000;

/// Parses a command within `IMPORT`.
type ParseImported = fn(&[Bytes]) -> Parsed<Command>;

pub(crate) fn dump(request: &Request) -> Parsed {
    Ok(Keyed::plain(Dump::Whole { key: request.key() }.into()))
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ count]`. The last two are checked, and not kept.
pub(crate) fn restore(request: &Request) -> Parsed {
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
    let (key, payload) = (request.key(), request.word(3));
    Ok(Keyed::plain(Dump::Restore { key, payload, expiry, existing }.into()))
}

/// `IMPORT run before count word… [count word…]…`: each command is the count of its words, and these. `run` is a time in
/// microseconds. See [`Dump::Import`].
pub(crate) fn import(request: &Request, imported: ParseImported) -> Parsed {
    let (run, before) = (positive(&request[1])?, positive(&request[2])?);
    if run / 1000 > now().after(RUN_AHEAD_MS_MAX).0 {
        return Err("ERR the number of an import is the time at which it began".into());
    }
    let (mut rest, mut commands) = (&request[3..], Vec::new());
    while let Some(count) = rest.split_off_first() {
        commands.push(imported(rest.split_off(..positive(count)? as usize).ok_or(SYNTAX)?)?);
    }
    let import = Command::from(Dump::Import { run, before, commands });
    // An import counts its commands for each slot.
    if import.is_in_one_slot() { Ok(Keyed::plain(import)) } else { Err(CROSS_SLOT.into()) }
}
