//! The flag `--step` of `quorate task add`.

use quorate_client::tasks::{Start, StepRules};
use quorate_command::numbers::unix_ms;
use quorate_command::units::time;
use std::time::{Duration, UNIX_EPOCH};

/// Reads the name of a step and its rules, as in `charge,tries=10,queue=payments`.
pub(super) fn parse(text: &str) -> Result<(String, StepRules), String> {
    let (mut parts, mut rules) = (text.split(','), StepRules::default());
    let name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('=') {
            Some(("tries", tries)) => rules.tries = Some(tries.parse().map_err(|_| "tries takes a number")?),
            Some(("queue", queue)) => rules.queue = Some(queue.to_owned().into()),
            Some(("wait", delay)) if rules.wait.is_none() => rules.wait = Some(Start::In(time(delay)?)),
            Some(("until", end)) if rules.wait.is_none() => {
                rules.wait = Some(Start::At(UNIX_EPOCH + Duration::from_millis(unix_ms(end)?.unsigned_abs())));
            }
            None if part == "signal" => rules.takes_signal = true,
            None if part == "optional" => rules.is_optional = true,
            _ => return Err("behind its name, a step takes tries=COUNT, queue=NAME, one of wait=TIME and until=TIME, signal and optional".into()),
        }
    }
    Ok((name, rules))
}
